"""The sides of a comparison: clusters in memory, real clusters, PostgreSQL.

Each side has its own data, and a method `run` that takes a `Statement` and returns an `Answer`. A cluster uses the
executor that it was created with, unless `run` names another. The executor `shuffles` is DataFusion with
`picodata.shuffle = always`.
"""

import datetime
import decimal
import itertools
import pathlib
import re
import select
import struct
import subprocess
import sys
import uuid

import msgpack
import psycopg.adapt
import tarantool
from psycopg.types.string import TextLoader
from tarantool.msgpack_ext import packer

from answers import Answer

ROOT = pathlib.Path(__file__).resolve().parents[2]
sys.path.insert(0, str(ROOT / "test" / "cluster"))
import harness  # noqa: E402
from harness import light, placement, postgres  # noqa: E402
from harness.errors import CODES  # noqa: E402

# Seconds after which a statement on a few rows counts as hung.
HUNG_S = 30
CODE_NAMES = {number: name for name, number in CODES.items()}
DATETIME_EXTENSION = 4


class Refused(Exception):
    """The statement failed. The text of a cluster's error is its code, a colon and the message."""

    @property
    def code(self):
        return str(self).partition(":")[0]


class NotLight(Exception):
    """The light executor does not run the statement, and has changed nothing."""


class Crashed(Exception):
    """The process died or hung in a statement, and its tables are gone."""

    def __init__(self, side, statement, what):
        super().__init__(what)
        self.side, self.statement = side, statement


def _decimal(payload):
    """MessagePack's extension for decimals: a scale, then packed digits and a sign."""
    unpacker = msgpack.Unpacker()
    unpacker.feed(payload)
    scale = unpacker.unpack()
    digits = payload[unpacker.tell() :].hex()
    sign = "-" if digits[-1] in "bd" else ""
    return decimal.Decimal(f"{sign}{digits[:-1]}e{-scale}")


def _extension(code, payload):
    return _decimal(payload) if code == 1 else uuid.UUID(bytes=payload)


def _parameter(value):
    """A value that the connector can encode."""
    if isinstance(value, datetime.datetime):
        fields = int(value.replace(microsecond=0).timestamp()), value.microsecond * 1000, 0, 0
        return msgpack.ExtType(DATETIME_EXTENSION, struct.pack("<qihh", *fields))
    return [_parameter(item) for item in value] if isinstance(value, (list, tuple)) else value


def _answer(result):
    columns = [(column["name"], column["type"]) for column in result.get("metadata", [])]
    return Answer(result["rows"], None, columns) if "rows" in result else Answer([], result["row_count"], columns)


def _error(code, message, executor):
    if executor == "light" and light.is_refusal(CODES.get(code), message):
        return NotLight(message)
    return Refused(f"{code}: {message}")


def _real_executor(name):
    return "datafusion" if name == "shuffles" else name


class Memory:
    """A cluster in a process of its own, without Tarantool: see `src/sql/examples/memory_cluster.rs`."""

    def __init__(self, program, replicasets, executor, statistics="true"):
        self.name, self.replicasets = f"memory-{replicasets}-{executor}-{statistics}", replicasets
        self.executor, self.command = _real_executor(executor), [program, str(replicasets), executor, statistics]
        self.process = None

    def run(self, statement, executor=None):
        if self.process is None or self.process.poll() is not None:
            self.process = subprocess.Popen(self.command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        request = [statement.text, _parameter(statement.params), *([executor] if executor else [])]
        request = msgpack.packb(request, default=packer.default)
        self.process.stdin.write(struct.pack(">I", len(request)) + request)
        self.process.stdin.flush()
        is_hung = not select.select([self.process.stdout], [], [], HUNG_S)[0]
        head = b"" if is_hung else self.process.stdout.read(4)
        if len(head) < 4:
            self.process.kill()
            self.process.wait()
            raise Crashed(self.name, statement, f"no answer in {HUNG_S} s" if is_hung else "the process died")
        response = self.process.stdout.read(struct.unpack(">I", head)[0])
        response = msgpack.unpackb(response, ext_hook=_extension, strict_map_key=False)
        if not response[0]:
            raise _error(response[1], response[2], executor or self.executor)
        return _answer(response[1])

    def stop(self):
        if self.process:
            self.process.stdin.close()
            self.process.wait(10)


class Cluster:
    """Real instances, which receive the statements in turn."""

    def __init__(self, folder, replicasets, executor="auto"):
        self.name, self.replicasets = f"cluster-{replicasets}-{executor}", replicasets
        self.executor = _real_executor(executor)
        self.cluster = harness.Cluster(folder, replicasets, replication_factor=1).start()
        self.cluster.wait_balanced()
        if executor == "shuffles":
            self.cluster[0].call("sql", "ALTER ROLE ALL SET picodata.shuffle = always")
        self.number = 0

    def run(self, statement, executor=None):
        self.number += 1
        instance, executor = self.cluster[self.number % len(self.cluster)], executor or self.executor
        try:
            result = instance.call("sql", statement.text, _parameter(statement.params), {"executor": executor})
        except tarantool.error.DatabaseError as error:
            raise _error(CODE_NAMES.get(error.args[0], error.args[0]), error.args[-1], executor) from None
        if statement.target:
            self.cluster.wait_global_writes(instance)
        return _answer(result)

    def stop(self):
        self.cluster.kill()


class TieredCluster(Cluster):
    """A cluster with a second tier. New sharded tables take turns: one stays, one moves there, and one gets a rule."""

    def __init__(self, folder, replicasets, executor):
        super().__init__(folder, replicasets, executor)
        self.cluster[0].sql("CREATE TIER cold WITH (bucket_count = 70)")
        for _ in range(2):
            placement.join(self.cluster, tier="cold")
        placement.wait_settled(self.cluster[0])
        self.turns = itertools.cycle(["stay", "move", "rule"])

    def run(self, statement, executor=None):
        answer = super().run(statement, executor)
        text = statement.text
        if text.startswith("CREATE TABLE") and "GLOBALLY" not in text and (turn := next(self.turns)) != "stay":
            key = re.search(r"DISTRIBUTED BY \((\w+)", text) or re.search(r"(\w+) \w+ PRIMARY KEY", text)
            has_rule = turn == "rule" and key and re.search(rf"\b{key[1]} (SMALL|BIG)?INT", text)
            change = f"ADD RULE low WHERE {key[1]} < 4 IN" if has_rule else "SET"
            self.cluster[0].sql(f"ALTER TABLE {text.split()[2]} {change} TIER cold WAIT APPLIED GLOBALLY")
        return answer


class Postgres:
    def __init__(self):
        class Real(psycopg.adapt.Loader):
            """Four bytes as they are, which others print with the fewest digits that tell them apart."""

            def load(self, data):
                return struct.unpack("f", struct.pack("f", float(bytes(data))))[0]

        self.name = "postgresql"
        self.server = postgres.Server().start()
        self.connection = self.server.connect("differential")
        self.connection.adapters.register_loader("float4", Real)
        self.connection.adapters.register_loader("inet", TextLoader)
        # Few texts are sent twice, so preparing them would only cost time.
        self.connection.prepare_threshold = None
        self.connection.execute("SET statement_timeout = '20s'")
        self.connection.execute("CREATE DOMAIN unsigned AS BIGINT CHECK (VALUE >= 0)")

    def run(self, statement):
        try:
            result = postgres.run(self.connection, statement.reference_text or statement.text)
        except psycopg.Error as error:
            raise Refused(str(error).split("\n")[0]) from None
        return Answer(result) if isinstance(result, list) else Answer([], result)

    def stop(self):
        self.server.stop()
