"""Counts the instructions of short operations with Valgrind's callgrind, since 2% are below the noise of timing.

Requests are sent in batches of a fixed size, so that the counts do not depend on how the processes are scheduled.
"""

import itertools
import re
import statistics
import subprocess
import time

from bench.operations import table
from bench.transactions import sessions, tpcb
from bench.transactions.servers import CLIENTS
from bench.transactions.sessions import Call

KEYS = 1024
# With few buckets, the balancer's periodic work is small beside the requests.
BUCKETS = 16
# The periodic work has periods of up to seconds, so a shorter sample would misjudge it.
IDLE_S = 8
WORKLOAD = tpcb.Workload(branches=CLIENTS, accounts=KEYS)
CALLGRIND = ["valgrind", "--quiet", "--tool=callgrind", "--instr-atstart=no", "--callgrind-out-file=callgrind"]


def put(session, numbers):
    # Values are short, because Tarantool compresses writes of its log from 2 KiB on.
    sessions.execute_batch(session, [Call("crud.replace", ("t", (n % KEYS, f"{n:10}"))) for n in numbers])


def get(session, numbers):
    sessions.execute_batch(session, [Call("crud.get", ("t", n % KEYS)) for n in numbers])


def statement(text):
    def operation(session, numbers):
        sessions.execute_batch(session, [Call("sql", (text, [n % KEYS])) for n in numbers])

    return operation


def transact(session, numbers):
    """Runs a transaction for each number, in lockstep. They change different rows, so that none waits."""
    begun = []
    for number in numbers:
        session.send(Call("sql", ("BEGIN",)))
        sessions.wait(session)
        begun.append(([number % limit for limit in WORKLOAD.values()], session.options))
    for statement in [*tpcb.STATEMENTS, "COMMIT"]:
        text, places = tpcb.with_own_parameters(statement)
        calls = [Call("sql", (text, [values[at] for at in places], options)) for values, options in begun]
        sessions.execute_batch(session, calls)


# Each runs a batch, and has the number of batches in a turn.
OPERATIONS = {
    "put": (put, 200),
    "get": (get, 200),
    "SELECT by key": (statement("SELECT v FROM t WHERE id = $1"), 100),
    "the same with expressions": (statement("SELECT upper(v), id + 1 FROM t WHERE id = $1"), 100),
    "UPDATE by key": (statement("UPDATE t SET v = upper(v) WHERE id = $1"), 100),
    "TPC-B": (transact, 10),
}


class Counted:
    """Two replicasets under callgrind. All requests go to one instance, which forwards half of them."""

    def __init__(self, servers, build):
        self.database = servers.picodata(2, build=build, prefix=CALLGRIND, bucket_count=BUCKETS)
        # Under callgrind an instance answers slowly, which must not look like a failure.
        for setting, value in [("offline_after_ms", 60_000), ("lease_ms", 10_000)]:
            self.database.masters[0].call("set_setting", setting, value)
        self.database.load(["CREATE TABLE t (id INT PRIMARY KEY, v TEXT)", *WORKLOAD.setup()])
        (self.session,), self.numbers = servers.sessions(self.database, 1), itertools.count()
        self.send(put, KEYS // CLIENTS)
        self._command("instrumentation on")
        for operation, _ in OPERATIONS.values():
            self.send(operation, 5)
        instructions, seconds = self._during(lambda: time.sleep(IDLE_S))
        self.idle_per_s, self.periodic_shares = instructions / seconds, []

    def _command(self, text):
        for pid in self.database.pids:
            subprocess.run(["vgdb", f"--pid={pid}", *text.split()], check=True, capture_output=True)

    def _during(self, action):
        """Returns the instructions of all threads of both instances during an action, and its duration."""
        self._command("zero")
        started = time.monotonic()
        action()
        self._command("dump")
        seconds, total = time.monotonic() - started, 0
        for instance in self.database.cluster:
            (dump,) = instance.folder.rglob("callgrind.*")
            total += int(re.search(r"^totals: (\d+)", dump.read_text(), re.MULTILINE)[1])
            dump.unlink()
        return total, seconds

    def send(self, operation, batches):
        for _ in range(batches):
            operation(self.session, list(itertools.islice(self.numbers, CLIENTS)))

    def per_operation(self, operation, batches):
        """Leaves out the instances' periodic work, whose share would depend on the speed of the machine."""
        instructions, seconds = self._during(lambda: self.send(operation, batches))
        self.periodic_shares.append(self.idle_per_s * seconds / instructions)
        return (instructions - self.idle_per_s * seconds) / (batches * CLIENTS)


def instructions(servers, settings):
    builds = [Counted(servers, build) for build in (settings.build, settings.old_build) if build]
    rows = []
    for name, operation in OPERATIONS.items():
        turns = [[build.per_operation(*operation) for build in builds] for _ in range(settings.turns)]
        new, *old = map(statistics.median, zip(*turns, strict=True))
        compared = (f"{old[0]:.0f}", f"{new / old[0]:.3f}") if old else ("", "")
        rows.append((name, f"{new:.0f}", *compared, "1.02"))
    report = table(["", "this build", "the old build", "ratio", "target"], rows)
    title = f"### Instructions of an operation: 2 replicasets, batches of {CLIENTS}"
    share = statistics.median(builds[0].periodic_shares)
    note = f"Periodic work, {share:.0%} of the counts, is subtracted. Above 10% the machine is too busy to resolve 2%."
    return f"{title}\n\n{report}\n\n{note}"
