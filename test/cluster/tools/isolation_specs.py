"""Runs PostgreSQL's isolation specs on PostgreSQL and on picodata, and compares rows, kinds of errors and waits.

python -m tools.isolation_specs FOLDER [SPEC ...]     FOLDER is src/test/isolation/specs of PostgreSQL 15's sources

Each permutation runs on a cluster of one replicaset and on one of two, where the sessions also have different
coordinators. The report lists the adaptations of each spec, and the permutations that are left out with the reason.
"""

import argparse
import collections
import itertools
import pathlib
import random
import re
import sys

from harness import postgres
from harness.transactions import wait_no_locks
from tools.postgres_suites.permutations import Picodata, Postgres, SetupError
from tools.postgres_suites.sessions import REFUSALS, WRITE, kind_of, running_cluster
from tools.postgres_suites.specs import Spec
from tools.postgres_suites.text import starts_with

SAME, OTHER_VICTIM, DOCUMENTED, REFUSED, WRONG = VERDICTS = ("same", "other victim", "documented", "refused", "WRONG")
# The differences that the docs state: a spec, and a pattern of the permutations that show it.
DIFFERENCES = {
    "a row whose primary key was changed counts as deleted": [("lock-committed-keyupdate", "s2b1")],
    "a locked row has its newest version in all parts of a query": [("eval-plan-qual", "partiallock")],
    "a statement takes its snapshot after its locking subqueries, which here stand for advisory locks": [
        ("lock-committed-update", "s2b1 .*s2l .*s1c .*s1ul"),
        ("lock-update-delete", "s2_blocker3 s2c s2_unlock"),
    ],
    "inserting a key that was deleted after the snapshot is a conflict": [("partition-key-update-3", "s2beginrr")],
    "DO UPDATE whose WHERE is false decides by the row in its snapshot": [("insert-conflict-do-update-3", "insert1")],
    "RETURNING * has only the columns of the changed table": [("eval-plan-qual", "wx1 (upd|del)wcte ")],
}


def has_other_victim(reference, spec, expected, found):
    """Whether the traces differ only in a way that SERIALIZABLE allows."""

    def writes(transaction):
        return any(starts_with(WRITE, text) for text, _ in transaction)

    def is_victim(transaction):
        return any(kind_of(outcome) == "CONFLICT" for _, outcome in transaction)

    victims = list(filter(is_victim, found.transactions))
    kinds = {failure.kind for failure in found.failures()} - {failure.kind for failure in expected.failures()}
    return (
        all("SERIALIZABLE" in steps[0][0].upper() for steps in victims + list(filter(is_victim, expected.transactions)))
        and (expected.failures() or victims)
        and kinds <= {"CONFLICT", "TRANSACTION_ABORTED"}
        and all(map(writes, victims))
        # Aborting every writer would be serializable too.
        and any(map(writes, found.committed())) >= any(map(writes, expected.committed()))
        and all(ours <= theirs for ours, theirs in zip(found.blocked, expected.blocked, strict=True))
        and reference.is_serializable(spec, found)
    )


def judge(reference, spec, permutation, expected, found):
    if found == expected:
        return SAME
    if any(failure.kind in REFUSALS for failure in found.failures()):
        return REFUSED
    for name, pattern in itertools.chain(*DIFFERENCES.values()):
        if name == spec.name and re.search(pattern, " ".join(permutation)):
            return DOCUMENTED
    return OTHER_VICTIM if has_other_victim(reference, spec, expected, found) else WRONG


def print_difference(schedule, expected, found):
    for at, step in enumerate(schedule):
        theirs, ours = ((trace.outcomes[at], sorted(trace.blocked[at])) for trace in (expected, found))
        if theirs != ours:
            print(f"      {step.session} {step.name}: {'; '.join(step.statements)}")
            for name, (outcomes, blocked) in (("PostgreSQL", theirs), ("picodata", ours)):
                print(f"        {name}: {str(outcomes)[:400]}, waiting: {blocked}")
    for table, rows in expected.tables.items():
        if rows != found.tables[table]:
            print(f"      {table}: PostgreSQL has {str(rows)[:200]}, picodata {str(found.tables[table])[:200]}")


def select(reference, spec, options, left_out):
    """Returns PostgreSQL's trace of each permutation to run, and counts the others by spec and reason."""
    usable, traces = [], {}
    for permutation in spec.permutations():
        if feature := spec.missing_feature(permutation):
            left_out[feature][spec.name] += 1
        else:
            usable.append(permutation)
    if options.sample and len(usable) > options.sample:
        left_out[f"not in the sample of seed {options.seed}"][spec.name] += len(usable) - options.sample
        usable = random.Random(options.seed).sample(usable, options.sample)
    for number, permutation in enumerate(usable):
        trace = reference.run(spec, spec.schedule(permutation))
        if any(failure.kind == "NO_SUCH_TABLE" for failure in trace.failures()):
            left_out["partitions"][spec.name] += 1
        else:
            traces[number, permutation] = trace
    return traces


def compare(reference, picodata, spec, traces, is_verbose):
    counts = collections.Counter()
    for (_, permutation), expected in traces.items():
        schedule = spec.schedule(permutation)
        try:
            found = picodata.run(spec, schedule, expected)
        except SetupError as error:
            print(f"    {spec.name}: {error}")
            picodata.execute(f"DROP TABLE IF EXISTS {table} CASCADE" for table in expected.tables)
            counts[REFUSED if error.args[1].kind in REFUSALS else WRONG] += len(traces) - counts.total()
            break
        wait_no_locks(picodata.control)
        verdict = judge(reference, spec, permutation, expected, found)
        counts[verdict] += 1
        if verdict in (REFUSED, WRONG) or (is_verbose and verdict != SAME):
            print(f"    {verdict}: {spec.name}: {' '.join(permutation)}")
            print_difference(schedule, expected, found)
    return counts


def summary(counts):
    return ", ".join(f"{counts[verdict]} {verdict}" for verdict in VERDICTS if counts[verdict])


def run(reference, specs, options):
    """Prints the report, and returns the number of wrong permutations."""
    left_out, wrong = collections.defaultdict(collections.Counter), 0
    selected = {spec: traces for spec in specs if (traces := select(reference, spec, options, left_out))}
    print("Left out, with the number of permutations:")
    for reason, counts in sorted(left_out.items()):
        print(f"  {reason}: {', '.join(f'{name} {count}' for name, count in counts.items())}")
    print("Adaptations:")
    for adaptation in sorted({adaptation for spec in selected for adaptation in spec.adaptations}):
        print(f"  {adaptation}: {', '.join(spec.name for spec in selected if adaptation in spec.adaptations)}")
    for replicasets in options.replicasets:
        print(f"Replicasets: {replicasets}")
        total = collections.Counter()
        with running_cluster(replicasets) as cluster:
            picodata = Picodata(list(cluster))
            for spec, traces in selected.items():
                counts = compare(reference, picodata, spec, traces, options.verbose)
                print(f"  {spec.name}: {summary(counts)}", flush=True)
                total += counts
        print(f"{len(selected)} of {len(specs)} specs, {total.total()} permutations: {summary(total)}")
        wrong += total[WRONG]
    return wrong


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("folder", type=pathlib.Path)
    parser.add_argument("specs", nargs="*", help="names of specs; all by default")
    parser.add_argument("--replicasets", type=int, nargs="+", default=[1, 2], help="sizes of the clusters")
    parser.add_argument("--sample", type=int, help="the most permutations of one spec; all by default")
    parser.add_argument("--seed", type=int, default=1, help="of the sample")
    parser.add_argument("--verbose", action="store_true", help="also print the allowed differences")
    options = parser.parse_args()
    paths = [options.folder / f"{name}.spec" for name in options.specs] or sorted(options.folder.glob("*.spec"))
    if not paths:
        parser.error(f"{options.folder} has no spec files")
    server = postgres.Server()
    try:
        return 1 if run(Postgres(server.start()), [Spec(path) for path in paths], options) else 0
    finally:
        server.stop()


if __name__ == "__main__":
    sys.exit(main())
