"""What statements are asked of: clusters in memory, real clusters, PostgreSQL. All have `rows(sql)`."""

import decimal
import pathlib
import select
import struct
import subprocess
import sys
import uuid

import msgpack

ROOT = pathlib.Path(__file__).resolve().parents[2]
sys.path.insert(0, str(ROOT / "test" / "cluster"))

# Seconds after which a statement on a few rows counts as hung.
HUNG_S = 30


class Refused(Exception):
    """The statement was refused; the text says why."""


class Crashed(Exception):
    """The process died or hung in a statement, and its tables are gone."""

    def __init__(self, side, sql, what):
        super().__init__(what)
        self.side, self.sql = side, sql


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


class Memory:
    """A cluster in a process of its own, without Tarantool."""

    def __init__(self, program, replicasets, *words):
        self.name = f"memory-{replicasets}" + "".join(f"-{word}" for word in words)
        self.command = [program, str(replicasets), *words]
        self.process = None

    def rows(self, sql):
        if self.process is None or self.process.poll() is not None:
            self.process = subprocess.Popen(self.command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        text = sql.encode()
        self.process.stdin.write(struct.pack(">I", len(text)) + text)
        self.process.stdin.flush()
        is_hung = not select.select([self.process.stdout], [], [], HUNG_S)[0]
        head = b"" if is_hung else self.process.stdout.read(4)
        if len(head) < 4:
            self.process.kill()
            self.process.wait()
            raise Crashed(self.name, sql, f"no answer in {HUNG_S} s" if is_hung else "the process died")
        answer = self.process.stdout.read(struct.unpack(">I", head)[0])
        answer = msgpack.unpackb(answer, ext_hook=_extension, strict_map_key=False)
        if not answer[0]:
            raise Refused(f"{answer[1]}: {answer[2]}")
        return answer[1].get("rows", [])

    def stop(self):
        if self.process:
            self.process.stdin.close()
            self.process.wait(10)


class Cluster:
    """Real instances; each statement is asked of another one."""

    def __init__(self, folder, replicasets):
        import harness

        self.name = f"cluster-{replicasets}"
        self.cluster = harness.Cluster(folder, replicasets, replication_factor=1).start()
        self.cluster.wait_balanced()
        self.number = 0

    def rows(self, sql):
        import tarantool

        self.number += 1
        try:
            answer = self.cluster[self.number % len(self.cluster)].sql(sql)
        except tarantool.error.DatabaseError as error:
            raise Refused(f"{error.args[0]}: {error.args[1]}") from None
        return answer if isinstance(answer, list) else []

    def stop(self):
        self.cluster.kill()


class Postgres:
    def __init__(self):
        from psycopg.adapt import Loader

        from harness import postgres

        class Real(Loader):
            """Four bytes as they are, which others print with the fewest digits that tell them apart."""

            def load(self, data):
                return struct.unpack("f", struct.pack("f", float(bytes(data))))[0]

        self.name = "postgresql"
        self.module = postgres
        self.server = postgres.Server().start()
        self.connection = self.server.connect("differential")
        self.connection.adapters.register_loader("float4", Real)
        self.connection.execute("SET statement_timeout = '20s'")

    def rows(self, sql):
        try:
            answer = self.module.run(self.connection, sql)
        except self.module.psycopg.Error as error:
            raise Refused(str(error).split("\n")[0]) from None
        return answer if isinstance(answer, list) else []

    def stop(self):
        self.server.stop()
