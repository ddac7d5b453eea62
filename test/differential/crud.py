"""Compares `picodata.crud` with SQL: random requests, each asked as both, of two tables with equal rows.

    python crud.py --requests 100000 [--seed N] [--table N]

Each pair of tables, with keys and columns of all types, gets a few hundred requests. The seed is printed; the same seed
asks the same, and `--table` only what the pair of that number was asked. Ends with 1 when there was a difference.
"""

import argparse
import pathlib
import random
import sys
import tempfile
import time

import tarantool

import crud_requests
import engines
import twins
from crud_requests import Ordered, plain

REQUESTS_PER_TABLE = 400
CALLS_PER_COMPARISON = 20
DIFFERENCES_MAX = 40
LINE_MAX = 2000
INTERNAL = 20000


def agree(ours, meant):
    """Whether `crud` has returned what SQL has."""
    if isinstance(ours, Exception) or isinstance(meant, Exception):
        return isinstance(ours, Exception) and isinstance(meant, Exception)
    if isinstance(meant, Ordered):
        return meant.agrees(ours)
    return len(ours) == meant if isinstance(meant, int) else plain(ours) == plain(meant)


class Tester:
    def __init__(self, seed, cluster):
        self.seed, self.cluster = seed, cluster
        self.asked, self.refused, self.differences = 0, 0, 0
        # What the request at hand has asked.
        self.calls = []

    def _call(self, instance, function, arguments):
        self.calls.append(f"{function} {', '.join(map(repr, arguments))}")
        try:
            return instance.call(function, *arguments)
        except tarantool.error.DatabaseError as error:
            code, message = error.args[:2]
            if code == INTERNAL or code < INTERNAL:
                self.report(f"no refusal of ours: {code}: {message}")
            raise engines.Refused(f"{code}: {message}") from None

    def _sql(self, instance, text, *parameters):
        answer = self._call(instance, "sql", (text, parameters))
        return answer.get("rows", answer.get("row_count"))

    def report(self, *lines):
        self.differences += 1
        print(f"\n--- difference {self.differences}, table {self.table}")
        print("\n".join(f"{text};" for text in self.setup))
        print("\n".join(line[:LINE_MAX] for line in [*self.calls, *lines]), flush=True)

    def compare(self, instance, requests, request):
        """Whether both say the same."""

        def crud(function, *arguments, is_atomic=False):
            self.asked += 1
            if not is_atomic:
                return self._call(instance, f"crud.{function}", arguments)
            options = {"transaction": instance.call("sql", "BEGIN")["transaction"]}
            try:
                return self._call(instance, f"crud.{function}", (*arguments, options))
            finally:
                # After an error this ends the transaction, and is refused too.
                self._call(instance, "sql", ("COMMIT", [], options))

        def sql(text, *parameters):
            return self._sql(instance, text, *parameters)

        self.calls, answers = [], []
        for asked, side in zip(request, (crud, sql), strict=True):
            try:
                answers.append(asked(side))
            except engines.Refused as refusal:
                answers.append(refusal)
        ours, meant = answers
        self.refused += isinstance(ours, Exception)
        if agree(ours, meant) or isinstance(ours, Exception) and requests.is_refused_when_looked_at(sql):
            return True
        rows = meant.rows if isinstance(meant, Ordered) else meant
        self.report(f"  crud: {ours!r}", f"  SQL:  {rows!r}")
        return False

    def compare_rows(self, instance, pair, asked, ask):
        """Whether the whole tables are equal."""
        self.calls = asked
        try:
            rows = [ask(instance, table) for table in (twins.CRUD, twins.SQL)]
        except engines.Refused as refusal:
            self.report(f"  the rows cannot be read: {refusal}")
            return False
        pair.rows = rows[1]
        if plain(rows[0]) == plain(rows[1]):
            return True
        only = [[row for row in some if plain(row) not in map(plain, others)] for some, others in (rows, rows[::-1])]
        self.report(f"  rows by crud only: {only[0]}", f"  rows by SQL only:  {only[1]}")
        return False

    def check_table(self, number, count):
        """Asks a new pair of tables for `count` things."""
        self.table, chance = number, random.Random(f"{self.seed}/{number}")
        pair = twins.Twins(chance, number)
        self.setup = list(pair.setup())
        for statement in self.setup:
            self.cluster[0].sql(statement)
        requests = crud_requests.Requests(chance, pair)

        def by_crud(instance, table):
            return self._call(instance, "crud.select", (table,))["rows"]

        def by_sql(instance, table):
            return self._sql(instance, f"SELECT * FROM {table} ORDER BY {pair.names(pair.key)}")

        filling, asked, end = requests.fill(), [], self.asked + count
        while self.asked < end:
            # What was written to a global table is read at once where it was written.
            instance = self.cluster[0 if pair.is_global else chance.randrange(len(self.cluster))]
            is_same = self.compare(instance, requests, filling.pop() if filling else requests.next())
            asked += self.calls
            if not is_same or len(asked) > CALLS_PER_COMPARISON:
                if not self.compare_rows(instance, pair, asked, by_crud):
                    break
                asked = []
        else:
            self.compare_rows(instance, pair, asked, by_sql)
        self.cluster[0].sql(f"DROP TABLE {twins.CRUD}, {twins.SQL}, {twins.PROBE}")

    def run(self, count):
        """Asks pairs of tables in turn until there were `count` requests."""
        number = 0
        while self.asked < count and self.differences < DIFFERENCES_MAX:
            self.check_table(number, min(REQUESTS_PER_TABLE, count - self.asked))
            number += 1


def main():
    words = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    words.add_argument("--requests", type=int, default=2000)
    words.add_argument("--seed", type=int, default=random.SystemRandom().randrange(1 << 32))
    words.add_argument("--table", type=int, help="only the pair of tables of this number")
    given = words.parse_args()
    print(f"seed {given.seed}", flush=True)
    with tempfile.TemporaryDirectory(prefix="picodata-crud-") as folder:
        cluster = engines.Cluster(pathlib.Path(folder), 2)
        try:
            tester = Tester(given.seed, cluster.cluster)
            began = time.monotonic()
            if given.table is None:
                tester.run(given.requests)
            else:
                tester.check_table(given.table, REQUESTS_PER_TABLE)
        finally:
            cluster.stop()
    seconds = time.monotonic() - began
    counts = f"{tester.asked} requests, {tester.refused} refused, {tester.differences} differences"
    print(f"seed {given.seed}: {counts}, {seconds:.0f} s")
    return 1 if tester.differences else 0


if __name__ == "__main__":
    sys.exit(main())
