"""The CPU time of each statement of TPC-C, to find the expensive ones.

One client sends them, so nothing is batched and all figures are higher than under load.
"""

import collections
import random
import time

from bench.operations import table
from bench.transactions.servers import cpu_s
from bench.transactions.sessions import execute
from harness import tpcc

SHOWN_CHARS = 110
EXPLAINED = 6


class Costs:
    def __init__(self, servers, database, workload):
        database.load(workload.setup())
        self.database, self.workload, self.rng = database, workload, random.Random(1)
        (self.session,) = servers.sessions(database, 1)
        self.clear()

    def clear(self):
        self.seconds, self.calls, self.examples = collections.Counter(), collections.Counter(), {}

    def run(self, seconds):
        deadline, before_s = time.monotonic() + seconds, cpu_s(self.database)
        while time.monotonic() < deadline:
            program = self.workload.transaction(self.rng)
            request = next(program)
            while request:
                answer, after_s, text = execute(self.session, *request), cpu_s(self.database), request[0]
                self.seconds[text] += after_s - before_s
                self.calls[text] += 1
                self.examples[text], before_s = request[1:], after_s
                try:
                    request = program.send(answer)
                except StopIteration:
                    request = None

    def mean_us(self, text):
        return f"{self.seconds[text] * 1e6 / self.calls[text]:.0f}" if self.calls[text] else ""

    def plan(self, text):
        lines = execute(self.session, f"EXPLAIN {text}", *self.examples[text])
        return "\n".join(f"    {line}" for line in [one_line(text), *(f"  {row[0]}" for row in lines)])


def one_line(text):
    return " ".join(text.split())


def statements(servers, settings):
    theirs, ours = both = [Costs(servers, each, tpcc.Workload()) for each in (servers.postgres(), servers.picodata(2))]
    for costs in both:
        costs.run(settings.seconds)
        costs.clear()
    for _ in range(settings.turns):
        for costs in both:
            costs.run(settings.seconds)
    ranked, rows = [text for text, _ in ours.seconds.most_common()], []
    for text in ranked:
        share, calls = ours.seconds[text] / ours.seconds.total(), ours.calls[text] / ours.calls["BEGIN"]
        shown = one_line(text)[:SHOWN_CHARS]
        rows.append((shown, f"{share:.1%}", f"{calls:.2f}", ours.mean_us(text), theirs.mean_us(text)))
    report = table(["", "share", "calls per transaction", "CPU us", "PostgreSQL's"], rows)
    plans = [ours.plan(text) for text in ranked if ours.examples[text]][:EXPLAINED]
    return "\n\n".join(["### The statements of TPC-C: one client, 2 replicasets", report, *plans])
