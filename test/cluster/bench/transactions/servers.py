"""The databases of the benchmark, started when a part needs them, and measurements on them in alternating turns.

All listen on loopback TCP, keep their rows in memory, and write their logs without fsync.
"""

import collections
import contextlib
import dataclasses
import functools
import itertools
import re
import signal
import statistics
import subprocess
import tempfile
from collections.abc import Callable

from bench.operations import generator
from bench.short.servers import LOGIN, PICODATA, POSTGRESQL, TIMEOUT_S, running, tree_cpu_s
from bench.transactions import sessions
from harness import ROOT, Cluster, ports, postgres

CLIENTS = 32
WARM_UP_S = 0.3
START_S = 120


class Picodata:
    def __init__(self, cluster):
        self.cluster, self.pids = cluster, [instance.process.pid for instance in cluster]
        self.replicasets = [replicaset["name"] for replicaset in cluster[0].status()["replicasets"]]
        self.masters = [cluster.master_of(name) for name in self.replicasets]
        self.connection = self.masters[0].connect(timeout_s=TIMEOUT_S)
        self.target = [PICODATA, ",".join(master.address for master in self.masters)]

    def sql(self, text):
        result = self.connection.call("picodata.sql", (text, [], {"timeout": TIMEOUT_S}))[0]
        return result.get("rows", result.get("row_count"))

    def load(self, texts):
        for text in texts:
            self.sql(text)

    def session(self, number):
        """Sessions are spread over the masters."""
        return sessions.PicodataSession(self.masters[number % len(self.masters)])


class Postgres:
    def __init__(self, server):
        self.server, self.pids, self.connection = server, [server.process.pid], server.connect()
        self.target = [POSTGRESQL, f"127.0.0.1:{server.port}"]

    def sql(self, text):
        return postgres.run(self.connection, text)

    def load(self, texts):
        for text in [*texts, "VACUUM ANALYZE"]:
            self.sql(text)

    def session(self, _):
        return sessions.PostgresSession(self.server)


def cpu_s(database):
    return sum(map(tree_cpu_s, database.pids))


class Servers(contextlib.ExitStack):
    """Stops the databases on exit. Each part has its own, so that idle ones do not compete for the processors."""

    def __init__(self, build, profile_prefix=None):
        super().__init__()
        self.build, self.profile_prefix = build, profile_prefix

    def picodata(self, replicasets, members=1, build=None, prefix=(), env=(), **config):
        build = (build or self.build).resolve()
        env = {"LUA_CPATH": f"{build}/?.so;;", "LUA_PATH": f"{build.parent}/lua/?.lua;{ROOT}/lua/?.lua;;", **dict(env)}
        folder = self.enter_context(tempfile.TemporaryDirectory(prefix="picodata-bench-"))
        cluster = Cluster(folder, replicasets * members, members, memtx_memory=1 << 30, env=env, **config)
        self.callback(cluster.kill)
        for instance in cluster:
            instance.prefix = prefix
            instance.start()
        cluster.wait_ready(START_S).wait_balanced(START_S).wait_in_sync()
        # Loading makes the replicasets uneven, and a move would be measured too.
        cluster[0].call("set_setting", "balance", False)
        return Picodata(cluster)

    def postgres(self):
        server = postgres.Server(listen_addresses="127.0.0.1", port=ports.take(), shared_buffers="1GB")
        self.callback(server.stop)
        return Postgres(server.start())

    def sessions(self, database, count):
        return [self.enter_context(contextlib.closing(database.session(number))) for number in range(count)]

    def connect(self, instance):
        return self.enter_context(contextlib.closing(sessions.PicodataSession(instance)))

    def load(self, name, database, make_program, clients=CLIENTS):
        return Load(name, database, self.sessions(database, clients), make_program)

    def alternate(self, loads, seconds, turns):
        for load in loads:
            load.run(min(WARM_UP_S, seconds))
        for _ in range(turns):
            for load in loads:
                load.measure(seconds)
        for load in loads:
            with self.profile(load.name, load.database) as is_profiled:
                if is_profiled:
                    load.run(2 * seconds)

    @contextlib.contextmanager
    def profile(self, name, database):
        """Yields whether profiles are wanted of this database, and if so records one during the block."""
        if self.profile_prefix is None or isinstance(database, Postgres):
            yield False
            return
        path = f"{self.profile_prefix}-{re.sub(r'[^a-zA-Z0-9]+', '-', name)}.data"
        pids = ",".join(map(str, database.pids))
        with subprocess.Popen(["perf", "record", "--quiet", "-g", "-o", path, "-p", pids]) as perf:
            try:
                yield True
            finally:
                perf.send_signal(signal.SIGINT)


@dataclasses.dataclass
class Load:
    """Sessions that run the programs of `make_program`, and their figures in each turn."""

    name: str
    database: Picodata | Postgres
    sessions: list
    make_program: Callable
    turns: dict = dataclasses.field(default_factory=functools.partial(collections.defaultdict, list))
    errors: collections.Counter = dataclasses.field(default_factory=collections.Counter)
    messages: dict = dataclasses.field(default_factory=dict)

    def run(self, seconds, beside=()):
        """Runs without measuring; errors are counted. `beside` are further clients."""
        outcome = sessions.run([*zip(self.sessions, itertools.repeat(self.make_program)), *beside], seconds)
        if not outcome.completed():
            raise RuntimeError(f"{self.name}: nothing succeeded: {outcome.messages}")
        self.errors += outcome.errors
        self.messages |= outcome.messages
        return outcome

    def measure(self, seconds):
        before_s = cpu_s(self.database)
        outcome = self.run(seconds)
        used_s = cpu_s(self.database) - before_s
        self.turns["cpu_us"].append(used_s * 1e6 / outcome.completed())
        self.turns["rate"].append(outcome.completed() / outcome.seconds)
        self.turns["latency_us"].append(statistics.median(outcome.latencies_s) * 1e6)

    def median(self, figure):
        return statistics.median(self.turns[figure])


class GeneratedLoad(Load):
    """Transactions that the load generator sends, which unlike Python is faster than the servers. An error fails it."""

    def __init__(self, name, database, statements, values):
        super().__init__(name, database, [], None)
        settings = [f"text={';'.join(statements)}", f"values={','.join(map(str, values))}", f"connections={CLIENTS}"]
        self.command = [generator(), "transaction", *database.target, f"login={LOGIN}", *settings]
        self.numbers = itertools.count()

    def run(self, seconds):
        """Returns the generator's summary, and the servers' CPU seconds."""
        with running([*self.command, f"milliseconds={int(seconds * 1000)}"], next(self.numbers)) as (start, wait):
            before_s = cpu_s(self.database)
            start()
            return wait(), cpu_s(self.database) - before_s

    def measure(self, seconds):
        summary, used_s = self.run(seconds)
        self.turns["cpu_us"].append(used_s * 1e6 / summary["operations"])
        self.turns["rate"].append(summary["operations"] / summary["seconds"])
        self.turns["latency_us"].append(summary["p50_us"])
