"""Measures how the cost of JSON, arrays, routines and triggers grows: `python -m bench.growth`.

Each workload runs at a usual size and at ten times that size, on two replicasets over IPROTO and on PostgreSQL. The
figure is the CPU time of all server processes, as the median of alternating turns. The results must be equal.
"""

import argparse
import dataclasses
import re
import statistics
import sys
import time

from bench.operations import machine, table
from bench.short import servers
from bench.short.servers import PICODATA, POSTGRESQL, tree_cpu_s
from harness import ROOT, postgres

FACTOR = 10
# A fast statement is repeated for this long, so that the instances' periodic work does not distort its figure.
TURN_S = 0.1

SCHEMA = [
    "CREATE TABLE plain (id INT PRIMARY KEY, n INT)",
    "CREATE TABLE stamped (id INT PRIMARY KEY, n INT, changed_at TIMESTAMPTZ)",
    "CREATE TABLE audited (id INT PRIMARY KEY, n INT)",
    "CREATE TABLE audit (id INT, n INT, PRIMARY KEY (id, n))",
    "CREATE TABLE documents (id INT PRIMARY KEY, body JSONB, tags TEXT[])",
    "CREATE INDEX ON documents ((body ->> 'name')) WHERE id > 0",
    """CREATE FUNCTION stamp() RETURNS trigger LANGUAGE plpgsql AS
       $$ BEGIN NEW.changed_at := now(); RETURN NEW; END $$""",
    "CREATE TRIGGER stamp BEFORE UPDATE ON stamped FOR EACH ROW EXECUTE FUNCTION stamp()",
    """CREATE FUNCTION record_change() RETURNS trigger LANGUAGE plpgsql AS
       $$ BEGIN INSERT INTO audit VALUES (NEW.id, NEW.n); RETURN NULL; END $$""",
    "CREATE TRIGGER record_change AFTER UPDATE ON audited FOR EACH ROW EXECUTE FUNCTION record_change()",
    """CREATE FUNCTION add_up(count INT) RETURNS BIGINT LANGUAGE plpgsql AS
       $$ DECLARE total BIGINT := 0; BEGIN FOR i IN 1..count LOOP total := total + i; END LOOP; RETURN total; END $$""",
    """CREATE FUNCTION look_up(count INT) RETURNS BIGINT LANGUAGE plpgsql AS
       $$ DECLARE total BIGINT := 0; one INT;
       BEGIN
         FOR i IN 1..count LOOP SELECT id INTO one FROM plain WHERE id = i; total := total + one; END LOOP;
         RETURN total;
       END $$""",
    """CREATE FUNCTION collect(count INT) RETURNS INT LANGUAGE plpgsql AS
       $$ DECLARE list INT[] := '{}';
       BEGIN FOR i IN 1..count LOOP list := array_append(list, i); END LOOP; RETURN cardinality(list); END $$""",
    "CREATE FUNCTION plus_one(n INT) RETURNS INT LANGUAGE plpgsql AS $$ BEGIN RETURN n + 1; END $$",
    """CREATE FUNCTION call_often(count INT) RETURNS INT LANGUAGE plpgsql AS
       $$ DECLARE last INT; BEGIN FOR i IN 1..count LOOP last := plus_one(i); END LOOP; RETURN last; END $$""",
    "CREATE TABLE coded (id INT PRIMARY KEY, code INT)",
    "CREATE INDEX ON coded (code)",
    "INSERT INTO coded SELECT g, g FROM generate_series(1, 10000) g",
    "ANALYZE coded",
    """CREATE FUNCTION search(count INT) RETURNS INT LANGUAGE plpgsql AS
       $$ DECLARE one INT;
       BEGIN FOR i IN 1..count LOOP SELECT id INTO one FROM coded WHERE code = i; END LOOP; RETURN one; END $$""",
    """CREATE FUNCTION bump(wanted INT) RETURNS INT LANGUAGE plpgsql AS
       $$ DECLARE one INT;
       BEGIN
         SELECT id INTO one FROM coded WHERE code = wanted;
         UPDATE plain SET n = n + 1 WHERE id = one;
         RETURN one;
       END $$""",
    *(f"INSERT INTO {name} (id, n) SELECT g, 0 FROM generate_series(1, 10000) g" for name in ("plain", "stamped")),
    "INSERT INTO audited SELECT g, 0 FROM generate_series(1, 1000) g",
]
SERIES = "generate_series(1, {size}) g"
OBJECT = f"(SELECT jsonb_object_agg('key' || g, g) FROM {SERIES})"
ARRAY = f"ARRAY(SELECT g FROM {SERIES})"


@dataclasses.dataclass(frozen=True)
class Workload:
    """`text` is a statement that can be repeated, with `{size}` for the size."""

    name: str
    size: int
    text: str


WORKLOADS = [
    Workload("jsonb: build an object, list its keys", 10_000, f"SELECT count(*) FROM jsonb_each({OBJECT})"),
    Workload("jsonb: containment of objects", 10_000, f"SELECT d @> d FROM {OBJECT} AS s(d)"),
    Workload("array: build and unnest", 10_000, f"SELECT sum(x) FROM unnest({ARRAY}) x"),
    Workload(
        "upsert of jsonb and arrays, with an expression index",
        1_000,
        f"""INSERT INTO documents SELECT g, jsonb_build_object('name', 'n' || g), ARRAY['a', 'b'] FROM {SERIES}
            ON CONFLICT (id) DO UPDATE SET body = documents.body || excluded.body""",
    ),
    Workload(
        "MERGE",
        1_000,
        f"MERGE INTO plain USING (SELECT g FROM {SERIES}) s ON id = g WHEN MATCHED THEN UPDATE SET n = n + 1",
    ),
    Workload(
        "WITH that changes rows",
        1_000,
        "WITH changed AS (UPDATE plain SET n = n + 1 WHERE id <= {size} RETURNING id) SELECT sum(id) FROM changed",
    ),
    Workload("PL/pgSQL: a loop of additions", 10_000, "SELECT add_up({size})"),
    Workload("PL/pgSQL: a loop that appends to an array", 1_000, "SELECT collect({size})"),
    Workload("PL/pgSQL: a loop of SELECTs by key", 100, "SELECT look_up({size})"),
    Workload("PL/pgSQL: a loop of SELECTs by an index", 100, "SELECT search({size})"),
    Workload("PL/pgSQL: a loop of calls", 1_000, "SELECT call_often({size})"),
    Workload("PL/pgSQL: a call for each row of a query", 1_000, f"SELECT sum(plus_one(g)) FROM {SERIES}"),
    Workload("PL/pgSQL: a function with a SELECT and an UPDATE", 1, "SELECT bump({size})"),
    Workload("UPDATE without a trigger", 1_000, "UPDATE plain SET n = n + 1 WHERE id <= {size}"),
    Workload("UPDATE with a trigger that sets a column", 1_000, "UPDATE stamped SET n = n + 1 WHERE id <= {size}"),
    Workload("UPDATE with a trigger that inserts a row", 100, "UPDATE audited SET n = n + 1 WHERE id <= {size}"),
    Workload("UPDATE by key, with a trigger that sets a column", 1, "UPDATE stamped SET n = n + 1 WHERE id = {size}"),
]


def run(running, server, text):
    result = running.sql(text) if server == PICODATA else postgres.run(running.theirs, text)
    return result if isinstance(result, int) else [list(row) for row in result]


def cpu_ms(running, server, text):
    before_s, deadline, runs = sum(map(tree_cpu_s, running.pids[server])), time.monotonic() + TURN_S, 0
    while runs == 0 or time.monotonic() < deadline:
        run(running, server, text)
        runs += 1
    return (sum(map(tree_cpu_s, running.pids[server])) - before_s) * 1000 / runs


def measure(running, workload, turns):
    """Returns a row of the report."""
    texts = [workload.text.format(size=size) for size in (workload.size, workload.size * FACTOR)]
    for text in texts:
        ours, theirs = (run(running, server, text) for server in (PICODATA, POSTGRESQL))
        if ours != theirs:
            raise RuntimeError(f"picodata returns {ours}, and PostgreSQL {theirs}: {text}")
    runs = [(server, text) for text in texts for server in (PICODATA, POSTGRESQL)]
    figures = [[cpu_ms(running, *each) for each in runs] for _ in range(turns)]
    ours, theirs, ours_large, theirs_large = map(statistics.median, zip(*figures, strict=True))
    cells = (f"{ours:.2f}", f"{ours / theirs:.1f}", f"{ours_large / ours:.1f}", f"{theirs_large / theirs:.1f}")
    print(workload.name, *cells, file=sys.stderr, flush=True)
    return workload.name, f"{workload.size:,}", *cells


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--turns", type=int, default=3)
    parser.add_argument("--replicasets", type=int, default=2)
    parser.add_argument("--only", type=re.compile, default="", metavar="REGEX", help="selects workloads by name")
    args, where = parser.parse_args(), machine()
    with servers.started(ROOT / "build", args.replicasets) as running:
        for text in SCHEMA:
            for server in (PICODATA, POSTGRESQL):
                run(running, server, text)
        rows = [measure(running, each, args.turns) for each in WORKLOADS if args.only.search(each.name)]
    header = ["workload", "size", "CPU ms", "ratio to PostgreSQL", f"at {FACTOR} times the size", "PostgreSQL's"]
    print(f"\n## Growth\n\n{where}\n\n{table(header, rows)}")


if __name__ == "__main__":
    main()
