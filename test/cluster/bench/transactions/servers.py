"""The databases of the benchmark, started when a part needs them, and measurements on them in alternating turns.

All listen on loopback TCP, keep their rows in memory, and write their logs without fsync.
"""

import collections
import contextlib
import dataclasses
import functools
import itertools
import statistics
import tempfile
from collections.abc import Callable

from bench.short.servers import TIMEOUT_S, tree_cpu_s
from bench.transactions import sessions
from harness import ROOT, Cluster, ports, postgres
from harness.programs import Client

CLIENTS = 32
WARM_UP_S = 0.3


class Picodata:
    def __init__(self, cluster):
        self.cluster, self.pids = cluster, [instance.process.pid for instance in cluster]
        self.replicasets = [replicaset["name"] for replicaset in cluster[0].status()["replicasets"]]
        self.masters = [cluster.master_of(name) for name in self.replicasets]
        self.client = Client(self.masters[0])

    def sql(self, text):
        return self.client.sql(text, timeout=TIMEOUT_S)

    def load(self, texts):
        for text in texts:
            self.sql(text)

    def session(self, number):
        """Sessions are spread over the masters."""
        return sessions.PicodataSession(self.masters[number % len(self.masters)])


class Postgres:
    def __init__(self, server):
        self.server, self.pids, self.connection = server, [server.process.pid], server.connect()

    def sql(self, text):
        return postgres.run(self.connection, text)

    def load(self, texts):
        for text in [*texts, "VACUUM ANALYZE"]:
            self.sql(text)

    def session(self, _):
        return sessions.PostgresSession(self.server)


class Servers(contextlib.ExitStack):
    """Stops the databases on exit. Each part has its own, so that idle ones do not compete for the processors."""

    def __init__(self, build):
        super().__init__()
        self.build = build

    def picodata(self, replicasets, members=1, build=None):
        build = (build or self.build).resolve()
        env = {"LUA_CPATH": f"{build}/?.so;;", "LUA_PATH": f"{build.parent}/lua/?.lua;{ROOT}/lua/?.lua;;"}
        folder = self.enter_context(tempfile.TemporaryDirectory(prefix="picodata-bench-"))
        cluster = Cluster(folder, replicasets * members, members, memtx_memory=1 << 30, env=env)
        self.callback(cluster.kill)
        cluster.start().wait_balanced().wait_in_sync()
        return Picodata(cluster)

    def postgres(self):
        server = postgres.Server(listen_addresses="127.0.0.1", port=ports.take(), shared_buffers="1GB")
        self.callback(server.stop)
        return Postgres(server.start())

    def sessions(self, database, count):
        return [self.enter_context(contextlib.closing(database.session(number))) for number in range(count)]

    def load(self, name, database, make_program, clients=CLIENTS):
        return Load(name, database, self.sessions(database, clients), make_program)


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
        before_s = sum(map(tree_cpu_s, self.database.pids))
        outcome = self.run(seconds)
        used_s = sum(map(tree_cpu_s, self.database.pids)) - before_s
        self.turns["cpu_us"].append(used_s * 1e6 / outcome.completed())
        self.turns["rate"].append(outcome.completed() / outcome.seconds)
        self.turns["latency_us"].append(statistics.median(outcome.latencies_s) * 1e6)

    def median(self, figure):
        return statistics.median(self.turns[figure])


def alternate(loads, seconds, turns):
    for load in loads:
        load.run(min(WARM_UP_S, seconds))
    for _ in range(turns):
        for load in loads:
            load.measure(seconds)
