"""Compares the results of clusters and of PostgreSQL for random queries.

    python run.py --queries 2000 [--seed N] [--memory PROGRAM | --cluster FOLDER] [--without-postgresql]
                  [--nested SHARE] [--replicasets 1|3]

Each schema of random tables, views and functions gets 150 queries. Half of them are deeply nested (`nested.py`).
Some of the others are TLP and NoREC checks, which ask our side alone. A refusal by some sides only is a difference.
The seed is printed; the same seed asks the same. Ends with 1 when there was a difference.
"""

import argparse
import collections
import contextlib
import datetime
import decimal
import math
import os
import random
import re
import sys
import time

import engines
import generator

QUERIES_PER_SCHEMA = 150
DIFFERENCES_MAX = 40
# Characters of an answer in a report.
SHOWN_MAX = 2000
NESTED_SHARE = 0.5
# One side has a limit that the other has not.
LIMITS = ("LIMIT_EXCEEDED", "statement timeout", "TIMEOUT")
# Flat queries meet these by chance. Nested ones avoid all that is not supported, so each refusal of one counts.
KNOWN_REFUSALS = (
    # Listed in docs/sql.md: a subquery in ON of an outer join.
    "a subquery in ON of an outer join",
    # PostgreSQL does not see a table's key in a column that USING merges from two types.
    "must appear in the GROUP BY",
)


def cell(value):
    """A value in a form that all sides share."""
    if isinstance(value, bool) or value is None:
        return value
    if isinstance(value, (int, float, decimal.Decimal)):
        return float(value)
    if isinstance(value, (datetime.date, datetime.datetime)):
        return value.isoformat()
    return value if isinstance(value, str) else str(value)


def key(row):
    return [
        (v is not None, str(type(v)), (round(v, 6) if isinstance(v, float) else v)) if v is not None else (False, "", 0)
        for v in row
    ]


def equal(left, right):
    if isinstance(left, float) and isinstance(right, float):
        return math.isclose(left, right, rel_tol=1e-9, abs_tol=1e-9)
    return left == right


def same(left, right, ordered):
    if len(left) != len(right):
        return False
    left, right = [[cell(v) for v in row] for row in left], [[cell(v) for v in row] for row in right]
    if not ordered:
        left, right = sorted(left, key=key), sorted(right, key=key)
    return all(len(a) == len(b) and all(map(equal, a, b)) for a, b in zip(left, right, strict=True))


def without_names(message):
    """A message that is the same for all refusals of its kind."""
    return re.sub(r'"[^"]*"', '"..."', message)


class Tester:
    def __init__(self, seed, sides, reference, nested_share=NESTED_SHARE):
        self.seed, self.sides, self.reference, self.nested_share = seed, sides, reference, nested_share
        self.asked, self.refused, self.differences = 0, 0, []
        # Why queries were not compared, and how often.
        self.reasons = collections.Counter()

    def ask(self, side, sql):
        self.asked += 1
        try:
            return side.rows(sql)
        except engines.Refused as error:
            return error

    def report(self, setup, sql, answers, ordered=False):
        self.differences.append(sql)
        print(f"\n--- difference {len(self.differences)}")
        print("\n".join(f"{line};" for line in setup))
        print(sql)
        for name, answer in answers:
            shown = answer if isinstance(answer, Exception) else [[cell(v) for v in row] for row in answer]
            if not ordered and shown is not answer:
                shown.sort(key=key)
            print(f"  {name}: {str(shown)[:SHOWN_MAX]}", flush=True)

    def compare(self, setup, sql, ordered, known=LIMITS):
        answers = [(side.name, self.ask(side, sql)) for side in self.sides]
        if self.reference:
            answers.append((self.reference.name, self.ask(self.reference, sql)))
        errors = [str(answer) for _, answer in answers if isinstance(answer, Exception)]
        reason = next((reason for reason in known if any(reason in error for error in errors)), None)
        if reason or len(errors) == len(answers):
            self.refused += 1
            self.reasons[reason or f"refused by all: {without_names(errors[-1])}"] += 1
        elif errors or not all(same(answers[-1][1], answer, ordered) for _, answer in answers[:-1]):
            self.report(setup, sql, answers, ordered)

    def compare_refused(self, setup, queries, answers):
        """Compares the first query of a check that our side refused: the others have to refuse it too."""
        sql = next(sql for sql, answer in zip(queries, answers, strict=True) if isinstance(answer, Exception))
        self.compare(setup, sql, False, LIMITS + KNOWN_REFUSALS)

    def check_partitions(self, setup, base, parts):
        side = self.sides[0]
        whole, pieces = self.ask(side, base), [self.ask(side, part) for part in parts]
        if isinstance(whole, Exception) or any(isinstance(piece, Exception) for piece in pieces):
            self.compare_refused(setup, [base, *parts], [whole, *pieces])
        elif not same(whole, [row for piece in pieces for row in piece], False):
            self.report(
                setup, f"TLP: {base}\n" + "\n".join(parts), [("whole", whole), *zip("pnu", pieces, strict=True)]
            )

    def check_unoptimised(self, setup, filtered, counted):
        side = self.sides[0]
        answers = self.ask(side, filtered), self.ask(side, counted)
        if any(isinstance(answer, Exception) for answer in answers):
            self.compare_refused(setup, [filtered, counted], answers)
        elif not same(*answers, False):
            self.report(setup, f"NoREC: {filtered}\n{counted}", list(zip(("filter", "sum"), answers, strict=True)))

    def schema(self, seed, queries):
        made = generator.Generator(seed)
        setup = list(made.setup())
        everyone = [*self.sides, *([self.reference] if self.reference else [])]
        try:
            is_complete = self.create(setup, everyone)
            if is_complete:
                self.check(made, setup, queries)
        except engines.Crashed as crash:
            self.report(setup, crash.sql, [(crash.side, crash)])
            is_complete = False
        for statement in made.teardown():
            for side in everyone:
                with contextlib.nullcontext() if is_complete else contextlib.suppress(engines.Refused):
                    side.rows(statement)

    def create(self, setup, everyone):
        """Whether all sides took the schema. Views and functions are random too, so a refusal is a difference."""
        for at, statement in enumerate(setup):
            for side in everyone:
                try:
                    side.rows(statement)
                except engines.Refused as error:
                    self.report(setup[:at], statement, [(side.name, error)])
                    return False
        return True

    def check(self, made, setup, queries):
        for _ in range(queries):
            pick = made.random.random()
            if made.random.random() < self.nested_share:
                self.compare(setup, *made.nested.query())
            elif pick < 0.08:
                self.check_partitions(setup, *made.partitions())
            elif pick < 0.14:
                self.check_unoptimised(setup, *made.unoptimised())
            else:
                self.compare(setup, *made.query(), LIMITS + KNOWN_REFUSALS)
            if len(self.differences) >= DIFFERENCES_MAX:
                break


def main():
    words = argparse.ArgumentParser(description=__doc__)
    words.add_argument("--queries", type=int, default=2000)
    words.add_argument("--seed", type=int, default=random.SystemRandom().randrange(1 << 32))
    words.add_argument("--memory", metavar="PROGRAM", help="clusters in memory, by the program memory_cluster")
    words.add_argument("--cluster", metavar="FOLDER", help="real clusters, of one and of three replicasets")
    words.add_argument("--without-postgresql", action="store_true")
    words.add_argument("--nested", type=float, default=NESTED_SHARE, metavar="SHARE", help="of nested queries, 0 to 1")
    words.add_argument("--replicasets", type=int, choices=(1, 3), help="only the cluster of this size, not both")
    given = words.parse_args()
    print(f"seed {given.seed}", flush=True)
    with contextlib.ExitStack() as stack:
        sizes = [given.replicasets] if given.replicasets else [3, 1]
        if given.memory:
            sides = [engines.Memory(given.memory, n, *(["engine"] if n == 1 else [])) for n in sizes]
        else:
            sides = [engines.Cluster(os.path.join(given.cluster, str(n)), n) for n in sizes]
        for side in sides:
            stack.callback(side.stop)
        reference = None if given.without_postgresql else engines.Postgres()
        if reference:
            stack.callback(reference.stop)
        tester = Tester(given.seed, sides, reference, given.nested)
        began, done, number = time.monotonic(), 0, 0
        while done < given.queries and len(tester.differences) < DIFFERENCES_MAX:
            count = min(QUERIES_PER_SCHEMA, given.queries - done)
            tester.schema(f"{given.seed}/{number}", count)
            done, number = done + count, number + 1
        seconds = time.monotonic() - began
        print(
            f"seed {given.seed}: {done} queries in {number} schemas, {tester.asked} answers, {tester.refused} refused "
            f"by all or by a bound, {len(tester.differences)} differences, {seconds:.0f} s"
        )
        for reason, count in tester.reasons.most_common():
            print(f"  not compared: {count} x {reason}")
        return 1 if tester.differences else 0


if __name__ == "__main__":
    sys.exit(main())
