"""Two replicasets of one instance, and PostgreSQL: loads them, compares their results, and measures runs on them.

Both listen on loopback TCP, keep all rows in memory, and write their logs without fsync.
"""

import contextlib
import ctypes
import dataclasses
import json
import os
import pathlib
import re
import shlex
import subprocess
import tempfile
import time

from bench.operations import generator, load
from bench.short.workload import Statement
from harness import PASSWORD, ROOT, Cluster, environment, pg, ports, postgres, tpch

PICODATA, POSTGRESQL = "picodata", "postgresql"
LOGIN = f"admin:{PASSWORD}"
BATCH_ROWS = 50_000
TIMEOUT_S = 600
# Each turn numbers its requests from a multiple of this, so that values and aliases do not repeat.
REQUESTS_PER_TURN_MAX = 10**9
_libc = ctypes.CDLL(None)


@dataclasses.dataclass(frozen=True)
class Run:
    """A statement, and how it is sent. `in_flight` is for each connection."""

    statement: Statement
    server: str = PICODATA
    connections: int = 8
    in_flight: int = 1
    literals: bool = False


@contextlib.contextmanager
def started(build, replicasets=2, uses_pg_port=False):
    """Starts both databases. `build` is a folder of libraries; its checkout's Lua files are used if it has any."""
    env = {"LUA_CPATH": f"{build}/?.so;;", "LUA_PATH": f"{build.parent}/lua/?.lua;{ROOT}/lua/?.lua;;"}
    with contextlib.ExitStack() as stack:
        folder = stack.enter_context(tempfile.TemporaryDirectory(prefix="picodata-bench-"))
        cluster = Cluster(folder, replicasets, memtx_memory=1 << 30, env=env)
        stack.callback(cluster.kill)
        server = postgres.Server(listen_addresses="127.0.0.1", port=ports.take(), shared_buffers="1GB")
        stack.callback(server.stop)
        (pg.start(cluster, tls=False) if uses_pg_port else cluster.start()).wait_balanced()
        cluster[0].call("set_setting", "schema_timeout_s", TIMEOUT_S)
        yield Servers(cluster, server.start())


@contextlib.contextmanager
def running(command, turn):
    """Warms up the load generator. Yields a function that starts its run, and one that waits for its summary. The
    connections stay open until the block ends."""
    command, pipe = [*command, f"first={turn * REQUESTS_PER_TURN_MAX}"], subprocess.PIPE
    with subprocess.Popen(command, stdin=pipe, stdout=pipe, text=True, env=environment()) as process:

        def read_line():
            if not (line := process.stdout.readline()):
                raise RuntimeError(f"the load generator failed: {shlex.join(command)}")
            return line

        read_line()
        yield lambda: print(file=process.stdin, flush=True), lambda: json.loads(read_line())


class Servers:
    def __init__(self, cluster, server):
        self.cluster, self.server = cluster, server
        self.ours, self.theirs = cluster[0].connect(timeout_s=TIMEOUT_S), server.connect()
        self.addresses = {PICODATA: [i.address for i in cluster], POSTGRESQL: [f"127.0.0.1:{server.port}"]}
        self.pids = {PICODATA: [i.process.pid for i in cluster], POSTGRESQL: [server.process.pid]}

    def sql(self, text, values=()):
        result = self.ours.call("picodata.sql", (text, list(values), {"timeout": TIMEOUT_S}))[0]
        return result["rows"] if "rows" in result else result["row_count"]

    def define(self, text):
        """A routine has the rules of the protocol that creates it, so this uses the one that is measured."""
        if "pg" not in self.cluster[0].config:
            self.sql(text)
            return
        with pg.connect(self.cluster[0], sslmode="disable") as session:
            session.execute(text)

    def create(self, table):
        texts = [f"CREATE TABLE {table.name} {table.definition}"]
        for first in range(0, table.rows, BATCH_ROWS):
            series = f"generate_series(CAST({first} AS BIGINT), {min(first + BATCH_ROWS, table.rows) - 1})"
            texts.append(f"INSERT INTO {table.name} SELECT {table.select} FROM {series} AS series(n)")
        texts += [f"CREATE INDEX ON {table.name} ({column})" for column in table.indexes]
        for text in texts:
            self.sql(text)
            postgres.run(self.theirs, text)
        for text in table.routines:
            self.define(text)
            self.theirs.execute(text)
        self.theirs.execute(f"VACUUM ANALYZE {table.name}")

    def check(self, statement):
        """Raises unless picodata returns PostgreSQL's result, both with parameters and with literals."""
        text, values = statement.example()
        with_literals = re.sub(r"\$(\d+)", lambda match: str(values[int(match[1]) - 1]), text)
        self._compare(self.sql(text, values), with_literals)
        self._compare(self.sql(with_literals), with_literals)
        if statement.effect:
            self._compare(self.sql(statement.effect), statement.effect)

    def _compare(self, ours, text):
        theirs = postgres.run(self.theirs, text)
        if not theirs:
            raise RuntimeError(f"no rows match: {text}")
        if isinstance(theirs, int):
            ours, theirs = [[ours]], [[theirs]]
        elif "ORDER BY" not in text:
            ours, theirs = sorted(ours), sorted(theirs)
        if difference := tpch.difference(ours, theirs):
            raise RuntimeError(f"the result differs from PostgreSQL's: {difference}: {text}")

    def command(self, run, seconds):
        """Returns the load generator's command line."""
        settings = {
            "text": run.statement.text,
            "values": ",".join(map(str, run.statement.values)),
            "literals": int(run.literals),
            "connections": run.connections,
            "in_flight": run.in_flight,
            "login": LOGIN,
            "milliseconds": int(seconds * 1000),
        }
        words = [f"{name}={value}" for name, value in settings.items()]
        if run.server == PICODATA and "pg" in self.cluster[0].config:
            addresses = ",".join(instance.config["pg"]["listen"] for instance in self.cluster)
            return [generator(), "sql", POSTGRESQL, addresses, *words, f"pg_login={LOGIN}"]
        return [generator(), "sql", run.server, ",".join(self.addresses[run.server]), *words]

    def _running(self, run, seconds, turn):
        return running(self.command(run, seconds), turn)

    def cpu_us(self, run, seconds, turn):
        """Returns the CPU microseconds that all processes of the run's server use for one statement."""
        with self._running(run, seconds, turn) as (start, wait):
            before_s = sum(map(tree_cpu_s, self.pids[run.server]))
            start()
            statements = wait()["operations"]
            return (sum(map(tree_cpu_s, self.pids[run.server])) - before_s) * 1e6 / statements

    def gets_p99_us(self, table, in_flight, beside, seconds, turn):
        """Returns the p99 latency of gets on the first instance, which meanwhile serves the run `beside`, if any."""
        settings = {"table": table.name, "keys": table.rows, "in_flight": in_flight, "login": LOGIN}

        def p99_us():
            return load(self.cluster[0], "get", milliseconds=int(seconds * 1000), **settings)["p99_us"]

        if beside is None:
            return p99_us()
        with self._running(beside, seconds, turn) as (start, wait):
            start()
            result = p99_us()
            wait()
            return result


def tree_cpu_s(pid):
    """Returns the CPU seconds of a process and of its children, running or exited."""
    children = pathlib.Path(f"/proc/{pid}/task/{pid}/children")
    while True:
        pids = children.read_text().split()
        fields = pathlib.Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()
        exited_s = (int(fields[13]) + int(fields[14])) / os.sysconf("SC_CLK_TCK")
        try:
            running_s = sum(process_cpu_s(int(each)) for each in [pid, *pids])
        except OSError:
            if children.read_text().split() == pids:
                raise
            continue
        # A child that exited meanwhile could have been counted twice.
        if children.read_text().split() == pids:
            return running_s + exited_s


def process_cpu_s(pid):
    """Reads the process's CPU clock. /proc counts ticks of 10 ms, too coarse for short turns over many processes."""
    clock = ctypes.c_int()
    if error := _libc.clock_getcpuclockid(pid, ctypes.byref(clock)):
        raise OSError(error, os.strerror(error))
    return time.clock_gettime(clock.value)
