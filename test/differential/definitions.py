"""Checks that random expressions have the same values in definitions as in queries, also after a dump is reloaded.

A schema has three tables with the same rows. `plain` has no index. `indexed` has an expression or partial index for
each expression, and each query must return the same from both. The callers that create and query the indexes differ in
protocol and time zone. `stored` has the expressions as generated columns, and a view has each as its column.

A difference names its schema as SEED/NUMBER, which `--seed SEED --schema NUMBER` runs alone.
"""

import argparse
import collections
import itertools
import random
import subprocess
import sys

import psycopg
import tarantool

from engines import harness
from feature_expressions import INDEXABLE, KINDS, LABELS, Expressions
from harness import pg
from short_tables import literal

ROWS = 16
EXPRESSIONS = 12
NULL_SHARE = 0.1
# A template that uses one of these has different values, or types, for different callers.
NUMBERS = [
    "EXTRACT(%field FROM @stamp)", "date_part('%field', @stamp)", "CAST(@int AS NUMERIC)", "price", "@int",
    "CAST(price AS NUMERIC)", "array_length(string_to_array(@text, ','), 1)", "EXTRACT(%field FROM @interval)",
]  # fmt: skip
FORMULAS = ["{0}", "({0} / 3)", "ceil({0} / 7)", "({0} + {1} / 60)", "({0} * {1})", "round({0} / 7, 1)"]
CONDITIONS = [
    r"(@text ~ 'a\b')", "(@text ~* '^[[:alpha:]]+$')", "(@stamp - @stamp > INTERVAL '1 month')",
    "(%extreme(@stamp - @stamp, INTERVAL '1 month') = INTERVAL '1 month')", "((@int, @int) BETWEEN (1, 1) AND (2, 2))",
    "(ARRAY[@int, @int] %compare ARRAY[1, 2])", "(ARRAY[@int] %overlap ARRAY[@int])",
    "(array_to_string(ARRAY[@stamp], ',') LIKE '____-__-__ __:__:__')",
]  # fmt: skip
KEY_QUERIES = [
    "SELECT id FROM {table} WHERE {key} {compare} {value} ORDER BY id",
    "SELECT id FROM {table} WHERE {key} IN ({value}, {other}) ORDER BY id",
    "SELECT id FROM {table} WHERE {key} BETWEEN {value} AND {other} OR id = 1 ORDER BY id",
    "SELECT id FROM {table} WHERE {key} {compare} {value} ORDER BY {key} DESC, id LIMIT 5",
    "SELECT id FROM {table} ORDER BY {key}, id",
]
CONDITION_QUERIES = [
    "SELECT id FROM {table} WHERE {key} ORDER BY id",
    "SELECT count(*) FROM {table} WHERE {key} AND id {compare} 7",
]


class Schema:
    def __init__(self, seed):
        self.random = random.Random(seed)
        kinds = ["int", "text", "stamp", "stamp", "mood", *self.random.choices(list(KINDS), k=4)]
        scope = [(f"c{at}", kind) for at, kind in enumerate(kinds)]
        columns = ", ".join(f"{name} {KINDS[kind].type_name}" for name, kind in scope)
        self.columns = f"id INT PRIMARY KEY, price NUMERIC(8, 2), {columns}"
        self.rows = ", ".join(f"({at}, {at} * 1.25, {', '.join(map(self.cell, kinds))})" for at in range(ROWS))
        self.made = Expressions(self.random, scope, excluded="~")
        self.expressions = [self.expression() for _ in range(EXPRESSIONS)]

    def cell(self, kind):
        return literal(None if self.random.random() < NULL_SHARE else self.random.choice(KINDS[kind].values))

    def expression(self):
        """Returns a text and its kind."""
        pick = self.random.random()
        if pick < 0.3:
            operands = [self.made.fill(self.random.choice(NUMBERS), depth=2) for _ in range(2)]
            return self.random.choice(FORMULAS).format(*operands), "number"
        if pick < 0.5:
            return self.made.fill(self.random.choice(CONDITIONS), depth=2), "bool"
        kind = self.made.kind([*INDEXABLE]) if pick < 0.8 else "bool"
        return self.made.computed(kind), kind

    def queries(self):
        """Returns the same query for `plain` and for `indexed`."""
        key, kind = self.random.choice(self.expressions)
        value, other = (self.made.constant("int" if kind == "number" else kind) for _ in range(2))
        parts = {"key": key, "value": value, "other": other, "compare": self.made.fill("%compare")}
        template = self.random.choice(CONDITION_QUERIES if kind == "bool" else KEY_QUERIES)
        return [template.format(table=table, **parts) for table in ("plain", "indexed")]


class Comparison:
    """Runs schemas on an instance with a PostgreSQL port, whose cluster has no other objects."""

    def __init__(self, instance):
        self.instance = instance
        self.sessions = {zone: pg.connect(instance, options=f"-c TimeZone={zone}") for zone in ("UTC", "Asia/Tokyo")}
        self.callers = ["IPROTO", *self.sessions]
        self.differences, self.counts, self.seed = [], collections.Counter(), None

    def close(self):
        for session in self.sessions.values():
            session.close()

    def run(self, caller, text):
        """Returns the rows, or the text of an error."""
        try:
            if caller == "IPROTO":
                return self.instance.call("sql", text).get("rows", [])
            cursor = self.sessions[caller].execute(text)
            return cursor.fetchall() if cursor.description else []
        except (psycopg.DatabaseError, tarantool.error.DatabaseError) as error:
            return str(error)

    def define(self, caller, text):
        """Returns whether the definition was accepted. Definitions have limits that queries lack."""
        is_accepted = not isinstance(self.run(caller, text), str)
        self.counts["definitions" if is_accepted else "refused definitions"] += 1
        return is_accepted

    def report(self, *lines):
        self.differences.append(lines)
        print(f"\n--- difference in schema {self.seed}", *lines, sep="\n", flush=True)

    def compare(self, caller, reference, text):
        wanted, found = self.run(caller, reference), self.run(caller, text)
        self.counts["failed statements" if isinstance(wanted, str) else "statements"] += 1
        if found != wanted and not (isinstance(wanted, str) and isinstance(found, str)):
            self.report(f"caller: {caller}", reference, wanted, text, found)

    def create(self, schema):
        """Returns pairs of a query that computes an expression, and one that reads it from a definition."""
        session, pairs = self.sessions["UTC"], []
        session.execute(f"CREATE TYPE mood AS ENUM ({', '.join(map(literal, LABELS))})")
        for table in "plain", "indexed", "stored":
            session.execute(f"CREATE TABLE {table} ({schema.columns})")
            session.execute(f"INSERT INTO {table} VALUES {schema.rows}")
        for at, (text, kind) in enumerate(schema.expressions):
            index = f"(id) WHERE {text}" if kind == "bool" else f"(({text}))"
            self.define(schema.random.choice(self.callers), f"CREATE INDEX i{at} ON indexed {index}")
            type_name = "NUMERIC(20, 4)" if kind == "number" else KINDS[kind].type_name
            computed = f"SELECT CAST({text} AS {type_name}) FROM plain ORDER BY id"
            if self.define("UTC", f"ALTER TABLE stored ADD d{at} {type_name} GENERATED ALWAYS AS ({text}) STORED"):
                pairs.append((computed, f"SELECT d{at} FROM stored ORDER BY id"))
            if self.define("UTC", f"CREATE VIEW v{at} AS SELECT id, CAST({text} AS {type_name}) AS d FROM plain"):
                pairs.append((computed, f"SELECT d FROM v{at} ORDER BY id"))
        return pairs

    def check(self, schema, pairs, count):
        for pair in pairs:
            self.compare("UTC", *pair)
        for _ in range(count):
            self.compare(schema.random.choice(self.callers), *schema.queries())

    def drop(self):
        self.sessions["UTC"].execute("DROP TABLE IF EXISTS plain, indexed, stored CASCADE")
        self.sessions["UTC"].execute("DROP TYPE mood")

    def run_schema(self, seed, count):
        """Runs half of the queries before the schema is dumped and reloaded, and half afterwards."""
        self.seed, schema = seed, Schema(seed)
        pairs = self.create(schema)
        self.check(schema, pairs, count // 2)
        dump = subprocess.check_output(["pg_dump", "-wOx"], env=pg.environment(self.instance), text=True)
        self.drop()
        loaded = pg.psql(self.instance, "-qb", "-v", "ON_ERROR_STOP=1", input=dump)
        if loaded.returncode:
            self.report("the dump does not load", loaded.stderr)
        else:
            self.check(schema, pairs, count // 2)
        self.drop()


def main():
    words = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    words.add_argument("--cluster", metavar="FOLDER", required=True, help="the folder for the cluster's data")
    words.add_argument("--queries", type=int, default=30_000, help="the number of statements to compare")
    words.add_argument("--per-schema", type=int, default=300, metavar="QUERIES")
    words.add_argument("--seed", type=int, default=random.SystemRandom().randrange(1 << 32))
    words.add_argument("--schema", type=int, metavar="NUMBER", help="only this schema of the seed")
    given = words.parse_args()
    cluster = harness.Cluster(given.cluster, 2, replication_factor=1)
    try:
        comparison = Comparison(pg.start(cluster, tls=False).wait_balanced()[0])
        for number in itertools.count() if given.schema is None else [given.schema]:
            if comparison.counts["statements"] + comparison.counts["failed statements"] >= given.queries:
                break
            comparison.run_schema(f"{given.seed}/{number}", given.per_schema)
    finally:
        cluster.kill()
    print(f"seed {given.seed}: {dict(comparison.counts)}, {len(comparison.differences)} differences")
    return 1 if comparison.differences else 0


if __name__ == "__main__":
    sys.exit(main())
