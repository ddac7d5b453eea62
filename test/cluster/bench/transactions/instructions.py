"""Counts the instructions of put and get with Valgrind's callgrind, since 3% are below the noise of timing.

Requests are sent in batches of a fixed size, so that the counts do not depend on how the processes are scheduled.
"""

import itertools
import re
import statistics
import subprocess
import time

from bench.operations import table
from bench.transactions import sessions
from bench.transactions.servers import CLIENTS
from bench.transactions.sessions import Call

KEYS = 1024
# With few buckets, the balancer's periodic work is small beside the requests.
BUCKETS = 16
BATCHES = 60
IDLE_S = 1
# Values are short, because Tarantool compresses writes of its log from 2 KiB on.
OPERATIONS = {
    "put": lambda key, number: Call("crud.replace", ("t", (key, f"{number:10}"))),
    "get": lambda key, _: Call("crud.get", ("t", key)),
}
CALLGRIND = ["valgrind", "--quiet", "--tool=callgrind", "--instr-atstart=no", "--callgrind-out-file=callgrind"]


class Counted:
    """Two replicasets under callgrind. All requests go to one instance, which forwards half of them."""

    def __init__(self, servers, build):
        self.database = servers.picodata(2, build=build, prefix=CALLGRIND, bucket_count=BUCKETS)
        self.database.sql("CREATE TABLE t (id INT PRIMARY KEY, v TEXT)")
        (self.session,), self.numbers = servers.sessions(self.database, 1), itertools.count()
        self.send("put", KEYS // CLIENTS)
        self._command("instrumentation on")
        for operation in OPERATIONS:
            self.send(operation, 5)
        instructions, seconds = self._during(lambda: time.sleep(IDLE_S))
        self.idle_per_s = instructions / seconds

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
            numbers = itertools.islice(self.numbers, CLIENTS)
            sessions.execute_batch(self.session, [OPERATIONS[operation](n % KEYS, n) for n in numbers])

    def per_request(self, operation):
        """Leaves out the instances' periodic work, whose share would depend on the speed of the machine."""
        instructions, seconds = self._during(lambda: self.send(operation, BATCHES))
        return (instructions - self.idle_per_s * seconds) / (BATCHES * CLIENTS)


def instructions(servers, settings):
    builds = [Counted(servers, build) for build in (settings.build, settings.old_build) if build]
    rows = []
    for operation in OPERATIONS:
        turns = [[build.per_request(operation) for build in builds] for _ in range(settings.turns)]
        new, *old = map(statistics.median, zip(*turns, strict=True))
        compared = (f"{old[0]:.0f}", f"{new / old[0]:.3f}") if old else ("", "")
        rows.append((operation, f"{new:.0f}", *compared, "1.03"))
    report = table(["", "this build", "the old build", "ratio", "target"], rows)
    return f"### Instructions of a request with no transaction open: 2 replicasets, batches of {CLIENTS}\n\n{report}"
