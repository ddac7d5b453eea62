"""Runs test/sql/*.slt through a port that plans with the binder. Each record runs in one of psycopg's modes."""

import dataclasses

import pytest

from binding.servers import binder_environment
from harness import pg, pg_text
from sql import test_sql_files as files

# The starts of the records that expect an error, and that the binder runs.
ACCEPTED = (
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
    "SELECT glued(DISTINCT name) OVER () FROM marks",
)
# Those that work without the binder, and that it refuses. The port cannot be switched while any is left.
REFUSED = (
    "WITH RECURSIVE rest (v) AS (SELECT d FROM doc WHERE id = 3 UNION SELECT",
    "WITH RECURSIVE r (k, a, b) AS (SELECT 1, 0.5, 0.5 UNION SELECT",
)
# Its records test the limits on the memory of whole columns, and take minutes where a kernel computes them by rows.
FILES = [path for path in files.FILES if path.stem != "errors"]

dropped_objects = files.dropped_objects


@pytest.fixture(scope="module")
def cluster(shared_factory):
    cluster = shared_factory.cluster(2, env=binder_environment(shared_factory.folder))
    yield pg.start(cluster, tls=False).wait_balanced()
    cluster.kill()


def expectation(record):
    if record.kind == "error" and record.sql.startswith(ACCEPTED):
        return dataclasses.replace(record, kind="ok")
    return dataclasses.replace(record, kind="error") if record.sql.startswith(REFUSED) else record


@pytest.mark.parametrize("path", FILES, ids=lambda path: path.stem)
@pytest.mark.usefixtures("dropped_objects")
def test_file(cluster, path):
    wrong = []
    with pg.connect(cluster[0]) as connection:
        pg_text.register(connection.adapters)
        files.prepare_session(connection, path)
        for record in map(expectation, files.records_for_port(path)):
            # psycopg would reuse the prepared statement of an earlier record, whose table may have had other columns.
            numbered = dataclasses.replace(record, sql=f"/* {record.line} */ {record.sql}")
            if reason := files.run_with_psycopg(numbered, connection, **files.single_mode(record)):
                wrong.append(f"{record}\n{record.sql}\n{reason}")
    assert not wrong, "\n\n".join(wrong[:20])
