"""Runs TPC-C with its foreign keys under faults: `python -m tools.tpcc_chaos --minutes 30`.

Its consistency conditions 1 to 4 must hold in every snapshot. Beside it, other clients write parents, children and
unique values, and no snapshot may have an orphan or a duplicate. At the end every acknowledged transaction must be
there, and no lock, open transaction or record of a commit may be left.
"""

import argparse
import collections
import functools
import random
import sys
import threading
import time

from harness import wait_until
from harness.programs import wait_idle
from harness.transactions import wait_no_locks
from tools import constraint_load, tpcc_load
from tools.chaos import CALL_TIMEOUT_S
from tools.faults import (
    CLOCK_OFFSETS_S,
    SETTLE_S,
    TRANSACTION_KINDS,
    Faults,
    kept_on_failure,
    parse_faults,
    running_cluster,
    unavailable_kinds,
)
from tools.transaction_client import DONE

CLIENTS = {tpcc_load.Terminal: 8, tpcc_load.Auditor: 1, constraint_load.Writer: 4, constraint_load.Reader: 1}
PAUSE_MS = 10
RECORDS = "return box.space._pico_prepared:len() + box.space._pico_decided:len()"


class TpccChaos(Faults):
    def __init__(self, cluster, net, seed, pause_s):
        super().__init__(cluster, net, seed, TRANSACTION_KINDS)
        self.pause_s, self.lock, self.is_over = pause_s, threading.Lock(), threading.Event()
        self.outcomes, self.violations = collections.defaultdict(collections.Counter), []

    def __str__(self):
        def listed(counts):
            return ", ".join(f"{name} {count}" for name, count in counts.most_common())

        with self.lock:
            lines = [f"{kind}: {listed(counts)}" for kind, counts in sorted(self.outcomes.items())]
        totals = [f"faults: {listed(self.injected)}", f"violations: {len(self.violations)}"]
        return "\n".join([*lines, *totals, *self.violations[:10]])

    def wait_for_commits(self):
        """Faults that stop everything would prove nothing."""
        counts = self.outcomes["TPC-C transactions"]
        goal = counts[DONE] + 20
        wait_until(lambda: counts[DONE] >= goal, "transactions to commit", SETTLE_S)

    def run(self, kinds, seconds):
        """Injects the given kinds of faults, or without them all kinds for some time."""
        db = self.cluster[0]
        for text in tpcc_load.WORKLOAD.setup():
            db.sql(text)
        constraint_load.prepare(db)
        loaded = tpcc_load.stored_effects(db)
        clients = [kind(self, f"{kind.__name__} {n}") for kind, count in CLIENTS.items() for n in range(count)]
        for client in clients:
            client.start()
        try:
            self.wait_for_commits()
            for kind in kinds or self.shuffled_kinds(seconds):
                print(f"{time.strftime('%X')} {kind}", file=sys.stderr, flush=True)
                self.inject_fault(kind)
                self.wait_for_commits()
                time.sleep(self.rng.uniform(0, 2))
        finally:
            # Also after a timeout, which must not hide a lost transaction.
            self.is_over.set()
            for client in clients:
                client.join(2 * CALL_TIMEOUT_S)
                assert not client.is_alive(), f"{client.number} does not end"
            self.check_at_rest(loaded, [client for client in clients if isinstance(client, tpcc_load.Terminal)])

    def check_at_rest(self, loaded, terminals):
        db = self.cluster[0]
        # A task that was submitted while a clock was ahead is not due before that time.
        for instance in self.cluster if "clocks" in self.kinds else []:
            self.set_clock(instance, max(CLOCK_OFFSETS_S))
        wait_idle(db, 2 * SETTLE_S)
        for handler, state, count in db.sql("SELECT task, state, count(*) FROM _pico_task GROUP BY 1, 2"):
            self.outcomes["tasks"][DONE if state == "done" else f"{state} in {handler}"] += count
        wait_no_locks(db)
        for instance in self.cluster:
            self.cluster.wait_on(instance, lambda one: one.eval(RECORDS) == [0], "the records of commits to go")
            assert not instance.status().get("transactions_in_doubt"), instance.name
        db.call("set_setting", "sql_rows_max", 10_000_000)
        self.violations += [*tpcc_load.check_effects(db, loaded, terminals), *constraint_load.check_at_rest(db)]
        wait_until(tpcc_load.Auditor(self, "last").audit, "the last snapshot")
        self.violations += [f"nothing was done of {kind}" for kind, counts in self.outcomes.items() if not counts[DONE]]


def run(folder, seed, kinds=None, seconds=0, pause_ms=PAUSE_MS):
    """Prints the counts, even if the cluster does not recover, and returns the violations."""
    has_network = "partitions" not in unavailable_kinds()
    with running_cluster(folder, has_network, has_tiers=False, is_instrumented=True, memtx_memory=1 << 30) as running:
        chaos = TpccChaos(*running, seed, pause_ms / 1000)
        try:
            chaos.run(kinds, seconds)
        except Exception:
            assert not chaos.violations, chaos.violations[:10]
            raise
        finally:
            print(chaos, flush=True)
        return chaos.violations


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--minutes", type=float, default=30)
    parser.add_argument("--seed", type=int, default=int(time.time()))
    parser.add_argument(
        "--faults",
        type=functools.partial(parse_faults, kinds=TRANSACTION_KINDS),
        help="fault counts instead of --minutes, such as 'commits=100 moves=10'",
    )
    parser.add_argument("--pause-ms", type=float, default=PAUSE_MS, help="a client's mean pause before each call")
    options, lacking = parser.parse_args(), unavailable_kinds()
    for kind in lacking.keys() & set(options.faults or []):
        parser.error(f"no {kind}: {lacking[kind]}")
    print(f"seed {options.seed}", *(f"no {kind}: {why}" for kind, why in lacking.items()), sep="; ", flush=True)
    random.Random(options.seed).shuffle(options.faults or [])
    with kept_on_failure("picodata-tpcc-") as folder:
        if run(folder, options.seed, options.faults, options.minutes * 60, options.pause_ms):
            sys.exit(1)


if __name__ == "__main__":
    main()
