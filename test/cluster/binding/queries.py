"""Runs queries through the binder and its planner on a cluster in memory, and compares them with PostgreSQL.

files: the queries of test/sql. random: those of the differential tester. tpch: TPC-H. Each query runs on DataFusion and
on the light executor, which may decline it. Types and the text of each value must be equal; floats may differ
by rounding.
"""

import argparse
import collections
import contextlib
import csv
import itertools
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
        # How many queries the light executor runs with each front end, and those that it loses with the binder.
        self.light_counts, self.lost = collections.Counter(), {}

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
        def answer(result):
            return as_answer(without_scales(result) if " INTERSECT " in text else result, is_ordered)

        ours, theirs = answer(self.cluster.request(["bind", text])), answer(self.theirs(text))
        self.add(f"{place} {text}", ours, theirs, name=re.sub(r"\d+", "", ours.message)[:60])
        if not ours.is_error:
            self._ask_light(answer(self.cluster.request(["light", text])), theirs, text, place)
        return ours

    def _ask_light(self, ours, theirs, text, place):
        """After any error of the light executor, DataFusion would run the query."""
        is_usual_light = "rows" in self.cluster.request(["usual light", text])
        self.light_counts.update(usual=is_usual_light, binder=not ours.is_error)
        if ours.is_error and is_usual_light:
            self.lost.setdefault(ours.message, []).append(text)
        if ours.text == "error XX000" or not ours.is_error and ours.text != theirs.text:
            self.add(f"{place} on the light executor: {text}", ours, theirs)

    def file(self, path):
        """Runs the records that are for both servers, up to a statement that only one of them accepts."""
        self.reset()
        in_memory = path.read_text().partition("skipif memory")[0].count("\n")
        lines = {record.line for record in slt.parse(path, "postgresql") if record.line <= in_memory}
        for record in (record for record in slt.parse(path) if record.line in lines):
            if not is_query(record.sql):
                if not self.run(record.sql):
                    break
            elif re.search(r"\binformation_schema\.[a-z]", record.sql):
                # Without a session of the port, that name means the views for IPROTO, which have other types.
                continue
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

    def print(self, examples):
        super().print(examples)
        lost = sorted(self.lost.items(), key=lambda item: -len(item[1]))
        print("== declined by the light executor only with the binder")
        for reason, texts in lost[:examples]:
            print(f"{len(texts)} x {reason}: {min(texts, key=len)}")
        print("on the light executor:", dict(self.light_counts))


def main():
    parser = argparse.ArgumentParser(prog="python -m binding.queries", description=__doc__)
    add = parser.add_argument
    add("mode", choices=["files", "random", "tpch"])
    add("paths", nargs="*", type=pathlib.Path)
    add("--seed", type=int, default=1)
    add("--queries", type=int, default=1000)
    add("--scale", type=float, default=0.05)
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
        return 1 if queries.differences else 0


if __name__ == "__main__":
    sys.exit(main())
