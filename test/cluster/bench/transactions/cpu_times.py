"""Compares the CPU time of two builds on the operations of `instructions`, in many short alternating turns.

Callgrind slows requests down, so it overstates work that they cause once in an interval, such as reading the statistics
of memory. Without an old build, this compares the build with itself, which shows the noise.
"""

import itertools
import pathlib
import statistics

from bench.operations import table
from bench.transactions.instructions import BUCKETS, KEYS, OPERATIONS, WORKLOAD, put
from bench.transactions.servers import CLIENTS

# Long enough together for several intervals, and each too short for the machine's speed to change.
PAIRS = 25
BATCHES_DIVISOR = 10


class Timed:
    def __init__(self, servers, build):
        self.database = servers.picodata(2, build=build, bucket_count=BUCKETS)
        self.database.load(["CREATE TABLE t (id INT PRIMARY KEY, v TEXT)", *WORKLOAD.setup()])
        (self.session,), self.numbers = servers.sessions(self.database, 1), itertools.count()
        self.per_operation_us(put, KEYS // CLIENTS)

    def _cpu_ns(self):
        threads = (it for pid in self.database.pids for it in pathlib.Path(f"/proc/{pid}/task").iterdir())
        return sum(int((thread / "schedstat").read_text().split()[0]) for thread in threads)

    def per_operation_us(self, operation, batches):
        began_ns = self._cpu_ns()
        for _ in range(batches):
            operation(self.session, list(itertools.islice(self.numbers, CLIENTS)))
        return (self._cpu_ns() - began_ns) / 1000 / (batches * CLIENTS)


def cpu_times(servers, settings):
    """Each turn starts new processes, since their layout in memory also changes their speed."""
    turns = {name: [] for name in OPERATIONS}
    for _ in range(settings.turns):
        builds = [Timed(servers, build) for build in (settings.build, settings.old_build)]
        for name, (operation, batches) in OPERATIONS.items():
            pairs = [
                [it.per_operation_us(operation, batches // BATCHES_DIVISOR) for it in builds] for _ in range(PAIRS + 1)
            ]
            # The first pair has planned the statements.
            new, old = map(statistics.mean, zip(*pairs[1:], strict=True))
            turns[name].append((new, new / old))
        for build in builds:
            build.database.cluster.kill()
    rows = []
    for name, results in turns.items():
        times, ratios = zip(*results, strict=True)
        spread = f"{min(ratios):.3f} to {max(ratios):.3f}"
        rows.append((name, f"{statistics.median(times):.1f}", f"{statistics.median(ratios):.3f}", spread))
    report = table(["", "CPU us", "ratio to the old build", "in single turns"], rows)
    return f"### CPU time of an operation: 2 replicasets, batches of {CLIENTS}\n\n{report}"
