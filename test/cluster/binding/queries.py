"""Runs queries through the binder and its planner on a cluster in memory, and compares them with PostgreSQL.

files: the queries of test/sql. random: those of the differential tester. tpch: TPC-H, with the processor time of
both front ends in alternating turns. Types and the text of each value must be equal; floats may differ by rounding.
"""

import argparse
import contextlib
import csv
import itertools
import math
import pathlib
import re
import sys
import tempfile

from binding.comparison import Tally
from binding.servers import Answer, Binder, add_server_option, reference_server
from expressions.session import StatementError
from expressions.values import quote
from harness import ROOT, postgres, slt, tpch

PROGRAM = ROOT / "build" / "plan"
QUERIES_PER_SCHEMA = 100
ROWS_PER_INSERT = 4000
WRITES = re.compile(r"\b(INSERT|UPDATE|DELETE|MERGE|INTO|nextval|setval)\b", re.IGNORECASE)


def is_query(text):
    return re.match(r"[(\s]*(SELECT|WITH|VALUES|TABLE)\b", text, re.IGNORECASE) and not WRITES.search(text)


def without_scales(result):
    """INTERSECT returns 1 or 1.00 if it has both. In PostgreSQL the estimated sizes of its operands decide."""
    if "sqlstate" in result:
        return result

    def plain(text, type_):
        return text.rstrip("0").rstrip(".") if type_ == "numeric" and text and "." in text else text

    rows = [[plain(*cell) for cell in zip(row, result["types"], strict=True)] for row in result["rows"]]
    return {**result, "rows": rows}


def as_answer(result, is_ordered):
    if "sqlstate" in result:
        return Answer(f"error {result['sqlstate']}", result["message"])
    digits = [{"float4": 5, "float8": 10}.get(type_) for type_ in result["types"]]
    rows = [[_rounded(*cell) for cell in zip(row, digits, strict=True)] for row in result["rows"]]
    return Answer(f"{result['types']} {rows if is_ordered else sorted(rows, key=str)}")


def _rounded(text, digits):
    return f"{float(text) + 0:.{digits}g}" if digits and text else text


class Queries(Tally):
    def __init__(self, cluster, reference, replicasets=3):
        super().__init__()
        self.cluster, self.reference, self.replicasets = cluster, reference, replicasets

    def reset(self):
        self.cluster.request(["reset", str(self.replicasets)])
        schema = f"binding_{self.reference.libpq.backend_pid}"
        self.reference.run(f"ROLLBACK; DISCARD TEMP; DROP SCHEMA IF EXISTS {schema} CASCADE; CREATE SCHEMA {schema}")
        self.reference.run(f"SET search_path = {schema}")

    def theirs(self, text):
        try:
            return self.reference.table(postgres.without_placement(text))
        except StatementError as error:
            return error.outcome._asdict()

    def run(self, text):
        """Runs a statement on the usual front end and on PostgreSQL. Returns whether both or neither failed."""
        return ("sqlstate" in self.cluster.request(["run", text])) == ("sqlstate" in self.theirs(text))

    def ask(self, text, is_ordered, place=""):
        results = (self.cluster.request(["bind", text]), self.theirs(text))
        ours, theirs = (as_answer(without_scales(it) if " INTERSECT " in text else it, is_ordered) for it in results)
        self.add(f"{place} {text}", ours, theirs, name=re.sub(r"\d+", "", ours.message)[:60])
        return ours

    def file(self, path):
        """Runs the records that are for both servers, up to a statement that only one of them accepts."""
        self.reset()
        in_memory = path.read_text().partition("skipif memory")[0].count("\n")
        lines = {record.line for record in slt.parse(path, "postgresql") if record.line <= in_memory}
        for record in (record for record in slt.parse(path) if record.line in lines):
            if not is_query(record.sql):
                if not self.run(record.sql):
                    break
            elif self.ask(record.sql, record.sort == "nosort", record).is_error:
                # It may call a function that writes.
                self.cluster.request(["run", record.sql])

    def random(self, seed, count):
        sys.path.insert(0, str(ROOT / "test" / "differential"))
        import generator
        import nested

        for number in range(count):
            if number % QUERIES_PER_SCHEMA == 0:
                self.reset()
                made = generator.Generator(f"{seed}/{number}")
                made.nested = nested.Nested(made.random, function_count=0)
                # A column without a precision does not store the scale of each value.
                assert all(self.run(re.sub(r"\b(DECIMAL|NUMERIC)(?=[,)])", r"\1(30,2)", text)) for text in made.setup())
            self.ask(*(made.nested if number % 2 else made).query(), f"{seed}/{number}")

    def tpch(self, scale):
        self.reset()
        with tempfile.TemporaryDirectory() as folder:
            tpch.generate(folder, scale)
            for table, definition in tpch.statements().items():
                assert self.run(definition)
                self._load(table, pathlib.Path(folder) / f"{table}.csv")
        for index in tpch.FOREIGN_KEYS:
            assert self.run(f"CREATE INDEX ON {index}")
        for number, text in tpch.queries(scale).items():
            self.ask(text, is_ordered=True, place=f"Q{number}")

    def _load(self, table, path):
        with path.open(newline="") as file:
            rows = (f"({', '.join(map(quote, cells))})" for cells in itertools.islice(csv.reader(file), 1, None))
            while values := ", ".join(itertools.islice(rows, ROWS_PER_INSERT)):
                assert self.run(f"INSERT INTO {table} VALUES {values}")
        self.reference.run(f"ANALYZE {table}")

    def _processor_ms(self):
        threads = pathlib.Path(f"/proc/{self.cluster.process.pid}/task").glob("*/schedstat")
        return sum(int(path.read_text().split()[0]) for path in threads) / 1e6

    def time(self, text, turns):
        """Returns the least processor time of the usual front end and of the binder."""
        best = {"run": math.inf, "bind": math.inf}
        for verb in [*best] * turns:
            began = self._processor_ms()
            assert "rows" in self.cluster.request([verb, text])
            best[verb] = min(best[verb], self._processor_ms() - began)
        return tuple(best.values())


def print_times(queries, scale, turns):
    times = {f"Q{number}": queries.time(text, turns) for number, text in tpch.queries(scale).items()}
    times["all"] = tuple(map(sum, zip(*times.values(), strict=True)))
    for name, (usual, bound) in times.items():
        print(f"{name:4} {usual:8.1f} ms, with the binder {bound:8.1f} ms: {bound / usual:.2f}")


def main():
    parser = argparse.ArgumentParser(prog="python -m binding.queries", description=__doc__)
    add = parser.add_argument
    add("mode", choices=["files", "random", "tpch"])
    add("paths", nargs="*", type=pathlib.Path)
    add("--seed", type=int, default=1)
    add("--queries", type=int, default=1000)
    add("--scale", type=float, default=0.05)
    add("--turns", type=int, default=5)
    add("--replicasets", type=int, default=3)
    add("--examples", type=int, default=20, help="how many differences of each kind to print")
    add_server_option(parser)
    options = parser.parse_args()
    with reference_server(options.postgres) as reference, contextlib.closing(Binder(PROGRAM)) as cluster:
        queries = Queries(cluster, reference, options.replicasets)
        if options.mode == "files":
            for path in options.paths or sorted((ROOT / "test" / "sql").glob("*.slt")):
                queries.file(path)
        elif options.mode == "random":
            queries.random(options.seed, options.queries)
        else:
            queries.tpch(options.scale)
        queries.print(options.examples)
        if options.mode == "tpch":
            print_times(queries, options.scale, options.turns)
        return 1 if queries.differences else 0


if __name__ == "__main__":
    sys.exit(main())
