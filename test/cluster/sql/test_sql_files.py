"""Runs test/sql/*.slt on PostgreSQL, and on clusters of two replicasets: over IPROTO with the executors `auto` and
`datafusion`, and through the PostgreSQL port.

The statements of a file rotate over the instances of the cluster.
"""

import dataclasses
import functools
import re

import psycopg
import pytest
import tarantool

from harness import ROOT, pg, pg_text, postgres, slt
from harness.stalls import is_stall

# Error names by code, from the documentation.
CODES = {
    int(number): name
    for number, name in re.findall(r"^\| (\d+) \| `(\w+)`", (ROOT / "docs" / "errors.md").read_text(), re.MULTILINE)
}
FILES = sorted((ROOT / "test" / "sql").rglob("*.slt"))
# This file fills the memory limit many times.
SLOW_FILE = "errors"


# As PostgreSQL does, the port accepts several statements in one text, sums BIGINT without overflow, and prints the
# conditions in `information_schema` in its own way.
ONLY_IPROTO = re.compile(r"^(SELECT 1; SELECT 2|BEGIN; SELECT 1|SELECT sum\(b\) FROM measure)$|\bcheck_clause\b")
# The starts of the records that expect an error, and that the port runs as PostgreSQL does.
ACCEPTED_ON_PORT = (
    "SELECT lag(column1, column1)",
    "SELECT (weight * 1e30)::numeric(1000, 15)",
    "SELECT array_fill(1, ARRAY[2, 2])",
    "SELECT array_fill(1, ARRAY[1000001])",
    "SELECT (SELECT sum(t.v)) FROM (VALUES",
    "SELECT (1,2) IN (SELECT 1,2 WHERE (1,2) IN",
    "SELECT avg(DISTINCT d) FROM span",
    "SELECT sum(DISTINCT d * 2) FROM span",
    "SELECT jsonb_path_exists_tz('1', '$')",
    "WITH RECURSIVE r (k, parent) AS (SELECT 1, NULL UNION ALL",
    "SELECT (SELECT max(token()) FROM item",
    "SELECT next_number() FROM item",
    "CREATE FUNCTION numbered() RETURNS TABLE",
    "SELECT array_agg(d ORDER BY id)::text FROM dog d",
    "SELECT (r).coat FROM (SELECT g AS r",
    "UPDATE dog SET tame = true FROM groomed g",
    "SELECT * FROM generate_series(1.5, 3)",
    "SELECT count(*) FROM sold GROUP BY GROUPING SETS ((), ())",
    "SELECT CAST(ARRAY[at] AS TIMESTAMP(3)[]) FROM tick",
    "SELECT string_agg('a'::bytea, ','::bytea)",
    "SELECT 'ab' ^@ 'a'",
    r"ALTER TABLE login ADD CHECK (regexp_like(name, '\w{500}', NULL))",
    "ALTER TABLE login ADD CHECK (CASE WHEN name ~ 'x' THEN INTERVAL",
    "ALTER TABLE pair ADD CHECK (strpos(a, b) + strpos(b, a)",
    "SELECT glued(DISTINCT name) OVER () FROM marks",
    "SELECT rank(4) WITHIN GROUP",
)
# The port computes long values row by row, so only its limit on memory applies to them.
LIMITS_OF_COLUMNS = re.compile("MiB at once|more than 64 MiB")
LEFT_OBJECTS = {
    "ROUTINE": "SELECT oid::regprocedure::text FROM pg_proc WHERE proname::text IN (SELECT name FROM _pico_routine)"
    " AND pronamespace = 2200",
    "TYPE": "SELECT oid::regtype::text FROM pg_type WHERE typtype = 'e' AND typnamespace = 2200",
}
# The options of psycopg for a simple query, a prepared statement, and one with a binary result.
PORT_MODES = [{"prepare": False}, {"prepare": True}, {"prepare": False, "binary": True}]


def run_over_iproto(executor, record, instance):
    """Runs a record on an instance. Returns a description of the mismatch, or None."""
    try:
        result = instance.call("sql", record.sql, [], {"executor": executor})
    except tarantool.error.DatabaseError as error:
        if is_stall(error):
            raise
        if record.kind != "error":
            return f"refused with {error.args[0]}: {error.args[1]}"
        pattern = record.expected[0]
        output = f"{CODES.get(error.args[0])}: {error.args[1]}"
        return None if re.search(pattern, output) else f"the error says {output!r}, not {pattern!r}"
    if record.kind == "error":
        return "no error was raised"
    if record.kind == "count":
        found = result.get("row_count")
        return None if found == int(record.expected[0]) else f"{found} rows changed, not {record.expected[0]}"
    return slt.compare(record, result["rows"]) if record.kind == "query" else None


def pattern_of_effects(records):
    """Matches a query that cannot be repeated, because it writes, also through a function or a view of its file."""
    words = ["insert", "update", "delete", "call", "nextval"]
    for record in records:
        defined = re.match(r"CREATE (?:OR REPLACE )?(?:FUNCTION|VIEW) (\w+)(.*)", record.sql, re.DOTALL)
        if defined and re.search(rf"\b(create|{'|'.join(words)})\b", defined[2], re.IGNORECASE):
            words.append(defined[1])
    return re.compile(rf"\b({'|'.join(words)})\b", re.IGNORECASE)


def single_mode(record):
    """Only a simple query can have several statements."""
    return PORT_MODES[0 if has_several_statements(record) else record.line % len(PORT_MODES)]


def has_several_statements(record):
    return re.search(r";\s*\S", record.sql)


def records_for_port(path):
    records = slt.parse(path)
    if path.stem == "batches":
        # The port applies the schema changes of one text in turn, so an error does not undo the earlier ones.
        records = [record for record in records if not (record.kind == "error" and ";" in record.sql)]
    return [
        as_on_port(record) for record in records if not ONLY_IPROTO.search(record.sql) and not is_of_columns(record)
    ]


def is_of_columns(record):
    is_repeated = " FROM " in record.sql or "), (" in record.sql or "generate_series" in record.sql
    return record.kind == "error" and is_repeated and LIMITS_OF_COLUMNS.search(record.expected[0])


def as_on_port(record):
    is_accepted = record.kind == "error" and record.sql.startswith(ACCEPTED_ON_PORT)
    return dataclasses.replace(record, kind="ok") if is_accepted else record


def prepare_session(connection, path):
    # This file expects that a schema change in a routine commits, as it does over IPROTO.
    if path.stem == "nested_execution":
        connection.execute(pg.COMMIT_BEFORE_DDL)


def run_through_port(connections, effects, record, instance):
    """Like `run_over_iproto`. A query without `effects` runs in all modes, and any other statement in one of them."""
    is_repeatable = record.kind == "query" and not effects.search(record.sql) and not has_several_statements(record)
    modes = PORT_MODES if is_repeatable else [single_mode(record)]
    # psycopg would reuse the prepared statement of an earlier record, whose table may have had other columns.
    record = dataclasses.replace(record, sql=f"/* {record.line} */ {record.sql}")
    for mode in modes:
        if reason := run_with_psycopg(record, connections[instance.name], **mode):
            return f"with {mode}: {reason}"
    return None


def run_with_psycopg(record, connection, run=postgres.execute, **options):
    """Returns a description of the mismatch, or None. Error messages are not compared."""
    try:
        result = run(connection, record.sql, **options)
    except psycopg.Error as error:
        if is_stall(error):
            raise
        is_expected = record.kind == "error" and error.sqlstate not in (None, "XX000")
        return None if is_expected else f"refused: {error}"
    if record.kind == "error":
        return "no error was raised"
    if record.kind == "count":
        return None if result == int(record.expected[0]) else f"{result} rows changed, not {record.expected[0]}"
    return slt.compare(record, result) if record.kind == "query" else None


# The Rust tests also run all files with DataFusion alone.
@pytest.fixture(scope="module", params=["auto", pytest.param("datafusion", marks=pytest.mark.slow), "port"])
def way(request):
    return request.param


@pytest.fixture(scope="module")
def cluster(shared_factory, way):
    """Each way gets a new cluster, because the files leave sequences and extensions behind. Replicas take no part in
    executing a statement, so one run with them is enough."""
    copies = 2 if way == "auto" else 1
    cluster = shared_factory.cluster(2 * copies, replication_factor=copies)
    yield (pg.start(cluster, tls=False) if way == "port" else cluster.start()).wait_balanced()
    cluster.kill()


@pytest.fixture
def run(cluster, way, path):
    """A function that runs a record on an instance."""
    if way != "port":
        yield functools.partial(run_over_iproto, way)
        return
    connections = {instance.name: pg.connect(instance) for instance in cluster}
    for connection in connections.values():
        pg_text.register(connection.adapters)
        prepare_session(connection, path)
    yield functools.partial(run_through_port, connections, pattern_of_effects(slt.parse(path)))
    for connection in connections.values():
        connection.close()


@pytest.fixture
def dropped_objects(cluster, path):
    """Drops the tables, routines and enums of a file, whose names the next one may use."""
    yield
    records, db = slt.parse(path), cluster[0]
    for table in slt.created_tables(records):
        db.sql(f"DROP TABLE IF EXISTS {table} CASCADE")
    if any(re.search(r"\b(FUNCTION|PROCEDURE|ENUM)\b", record.sql) for record in records):
        for kind, query in LEFT_OBJECTS.items():
            for [name] in db.sql(query):
                db.sql(f"DROP {kind} IF EXISTS {name} CASCADE")


@pytest.mark.parametrize(
    "path", [pytest.param(p, id=p.stem, marks=pytest.mark.slow if p.stem == SLOW_FILE else ()) for p in FILES]
)
@pytest.mark.usefixtures("dropped_objects")
def test_file(cluster, way, run, path):
    records = records_for_port(path) if way == "port" else slt.parse(path)
    assert records, "the file holds no record"
    has_global_tables = any("global" in record.sql.lower() for record in records)
    wrong = []
    try:
        for number, record in enumerate(records):
            instance = cluster[number % len(cluster)]
            if reason := run(record, instance):
                wrong.append(f"{record} on {instance.name}\n{record.sql}\n{reason}")
            if has_global_tables and not record.sql.lstrip().upper().startswith("SELECT"):
                cluster.wait_global_writes(instance)
    finally:
        # A later timeout must not hide a wrong result.
        assert not wrong, f"{len(wrong)} of {len(records)} records:\n\n" + "\n\n".join(wrong[:20])


@pytest.mark.parametrize("path", [p for p in FILES if slt.parse(p, "postgresql")], ids=lambda p: p.stem)
def test_sql_logic_file_passes_on_postgresql(server, path):
    records = slt.parse(path, "postgresql")
    connection = server.connect("slt_" + re.sub(r"\W", "_", path.stem))
    wrong = []
    for record in records:
        reason = run_with_psycopg(record, connection, postgres.run)
        if reason:
            wrong.append(f"{record}\n{record.sql}\n{reason}")
    connection.close()
    assert not wrong, f"{len(wrong)} of {len(records)} records:\n\n" + "\n\n".join(wrong[:20])
