"""Compares both executors and PostgreSQL on random statements.

Of the statements, 45% are short reads and writes (`short.py`), and 25% use further types, indexes and routines
(`features.py`). Both kinds run on clusters of three replicasets. The others are analytical queries, which DataFusion
also runs on one replicaset. Half of those are deeply nested (`nested.py`), and some of the rest (`generator.py`) are
TLP and NoREC checks. `--generator plans` sends queries for which the planner has a choice (`plans.py`).
`tester.py` defines what a difference is.

The seed is printed; the same seed and generator give the same statements. A difference names its schema as SEED/NUMBER,
which `--seed SEED --schema NUMBER` runs alone. The exit code is 1 if there was a difference.
"""

import argparse
import contextlib
import itertools
import os
import random
import sys
import time

import engines
from tester import DIFFERENCES_MAX, NESTED_SHARE, Tester

STATEMENTS_PER_SCHEMA = {"short": 900, "analytical": 150, "features": 250, "plans": 200}
# The generators of successive schemas.
CYCLES = {"all": ["short", *["analytical", "analytical", "features"] * 2]} | {it: [it] for it in STATEMENTS_PER_SCHEMA}
REASONS_SHOWN = 15


def arguments():
    words = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    clusters = words.add_mutually_exclusive_group(required=True)
    clusters.add_argument("--memory", metavar="PROGRAM", help="clusters in memory, by the program memory_cluster")
    clusters.add_argument("--cluster", metavar="FOLDER", help="real clusters, with their data in this folder")
    words.add_argument("--queries", type=int, default=2000, help="the number of statements")
    words.add_argument("--seed", type=int, default=random.SystemRandom().randrange(1 << 32))
    words.add_argument("--schema", type=int, metavar="NUMBER", help="only this schema of the seed")
    words.add_argument("--generator", choices=CYCLES, default="all")
    without = words.add_mutually_exclusive_group()
    without.add_argument("--without-postgresql", action="store_true")
    without.add_argument("--without-datafusion", action="store_true", help="only the light executor and PostgreSQL")
    words.add_argument("--nested", type=float, default=NESTED_SHARE, metavar="SHARE", help="of nested queries, 0 to 1")
    words.add_argument("--replicasets", type=int, choices=(1, 3), help="only clusters of this size")
    words.add_argument("--wrong-statistics", action="store_true", help="also a cluster in memory that has them")
    words.add_argument("--scaled-statistics", action="store_true", help="also one whose statistics know all rows")
    shuffles = "also DataFusion with forced shuffles, on clusters of these sizes; in memory its joins spill too"
    words.add_argument("--shuffles", type=int, nargs="+", default=[], metavar="REPLICASETS", help=shuffles)
    words.add_argument("--tiers", action="store_true", help="real clusters with shuffles keep rows in two tiers")
    words.add_argument("--echo", action="store_true", help="print each statement before it runs")
    given = words.parse_args()
    if (given.wrong_statistics or given.scaled_statistics) and not given.memory:
        words.error("--wrong-statistics and --scaled-statistics need --memory")
    if given.tiers and not (given.cluster and given.shuffles):
        words.error("--tiers needs --cluster and --shuffles")
    return given


def start_sides(given, stack):
    size = given.replicasets or 3
    wanted = [(size, "light")]
    if not given.without_datafusion:
        wanted.append((size, "datafusion"))
        if not given.replicasets and "analytical" in CYCLES[given.generator]:
            wanted.append((1, "datafusion"))
    wanted += [(replicasets, "shuffles") for replicasets in given.shuffles]
    sides = []
    for replicasets, executor in wanted:
        if given.memory:
            side = engines.Memory(given.memory, replicasets, executor)
        else:
            kind = engines.TieredCluster if given.tiers and executor == "shuffles" else engines.Cluster
            side = kind(os.path.join(given.cluster, f"{replicasets}-{executor}"), replicasets, executor)
        stack.callback(side.stop)
        sides.append(side)
    for statistics, is_wanted in ("wrong", given.wrong_statistics), ("scaled", given.scaled_statistics):
        if is_wanted:
            sides.append(engines.Memory(given.memory, size, "auto", statistics))
            stack.callback(sides[-1].stop)
    return sides


def print_summary(tester, seed, seconds):
    def shares(kinds):
        count = sum(tester.statements[kind] for kind in kinds)
        counters = tester.light, tester.failed, tester.with_rows
        light, failed, with_rows = (sum(counter[kind] for kind in kinds) / max(count, 1) for counter in counters)
        return f"{count} statements, {light:.0%} on the light executor, {failed:.1%} failed, {with_rows:.0%} with rows"

    print(f"seed {seed}: {shares(tester.statements)}, {len(tester.differences)} differences, {seconds:.0f} s")
    for kind in sorted(tester.statements):
        print(f"  {kind}: {shares([kind])}")
    for title, reasons in ("no result", tester.failures), ("not light", tester.light_refusals):
        for reason, count in reasons.most_common(REASONS_SHOWN):
            print(f"  {title}: {count} x {reason}")


def main():
    given = arguments()
    print(f"seed {given.seed}", flush=True)
    with contextlib.ExitStack() as stack:
        sides = start_sides(given, stack)
        reference = None if given.without_postgresql else engines.Postgres()
        if reference:
            stack.callback(reference.stop)
        tester = Tester(sides, reference, given.nested, given.echo)
        schemas = {
            "short": tester.short_schema,
            "analytical": tester.analytical_schema,
            "features": tester.features_schema,
            "plans": tester.plans_schema,
        }
        began, left, cycle = time.monotonic(), given.queries, CYCLES[given.generator]
        for number in itertools.count() if given.schema is None else [given.schema]:
            if left == 0 or len(tester.differences) >= DIFFERENCES_MAX:
                break
            kind = cycle[number % len(cycle)]
            count = min(STATEMENTS_PER_SCHEMA[kind], left)
            schemas[kind](f"{given.seed}/{number}", count)
            left -= count
        print_summary(tester, given.seed, time.monotonic() - began)
        return 1 if tester.differences else 0


if __name__ == "__main__":
    sys.exit(main())
