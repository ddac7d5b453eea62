"""JSON paths in drivers, dumps and `crud`, and during an upgrade. Their SQL is in test/sql/jsonpath.slt."""

import asyncio

import asyncpg
import psycopg
import pytest

from harness import pg
from harness.errors import expect_error
from harness.settings import changed_settings

SCHEMA = """
CREATE TABLE doc (id INT PRIMARY KEY, d JSONB CHECK (d @@ '$.price > 0'));
CREATE UNIQUE INDEX one_price ON doc ((jsonb_path_query_first(d, '$.price') #>> '{}')) WHERE d @? '$.tags';
CREATE VIEW tags AS SELECT id, tag FROM doc, jsonb_path_query(d, '$.tags[*]') AS tag WHERE d @? '$.tags'::jsonpath
"""


@pytest.fixture(scope="module")
def db(shared_factory):
    cluster = pg.start(shared_factory.cluster(2), tls=False).wait_balanced()
    cluster[0].sql(SCHEMA)
    cluster[0].call("crud.insert", "doc", [1, {"price": 5, "tags": ["a", "b"]}])
    return cluster[0]


def test_a_path_is_a_parameter_over_iproto(db):
    assert db.sql("SELECT jsonb_path_query_first(d, ?) FROM doc WHERE d @? ?", "$.tags[last]", "$.price") == [['"b"']]
    expect_error("CHECK_VIOLATION", db.sql, "INSERT INTO doc VALUES (2, ?)", '{"price": 0}')
    expect_error("DUPLICATE_KEY", db.sql, "INSERT INTO doc VALUES (2, ?)", '{"price": 5, "tags": []}')


def test_parameters_and_results_have_the_type_jsonpath(db):
    async def run():
        connection = await asyncpg.connect(pg.uri(db))
        statement = await connection.prepare("SELECT jsonb_path_query(d, $1, $2), $3::jsonpath FROM doc WHERE d @@ $4")
        assert [ty.name for ty in statement.get_parameters()] == ["jsonpath", "jsonb", "jsonpath", "jsonpath"]
        assert [column.type.name for column in statement.get_attributes()] == ["jsonb", "jsonpath"]
        rows = await statement.fetch("$.tags[$at]", '{"at": 1}', "lax $.a", "$.price == 5")
        await connection.close()
        assert [tuple(row) for row in rows] == [('"b"', '$."a"')]

    asyncio.run(run())


def test_the_binary_format_begins_with_a_version(db):
    with pg.connect(db) as connection:
        result = connection.pgconn.exec_params(b"SELECT $1::jsonpath", [b"\x01$.a"], [4072], [1], 1)
        assert result.get_value(0, 0) == b'\x01$."a"'


@pytest.mark.parametrize(
    ("path", "sqlstate"),
    [("$.", "42601"), ("strict $.a", "2203A"), ("strict $[1]", "22033"), ("$ + 1", "22038"), ("$x", "42704")],
)
def test_errors_have_the_sqlstates_of_postgresql(db, path, sqlstate):
    with pg.connect(db) as connection, pytest.raises(psycopg.Error) as caught:
        connection.execute("SELECT jsonb_path_query('[]', %s)", [path])
    assert caught.value.sqlstate == sqlstate


def test_a_part_is_assigned_with_parameters(db):
    async def run():
        connection = await asyncpg.connect(pg.uri(db))
        update = "UPDATE doc SET d[$1] = $2, d['b'][$3] = $4 WHERE id = 1 RETURNING d -> 'a', d -> 'b'"
        row = await connection.fetchrow(update, "a", "[1]", "c", "true")
        await connection.close()
        assert tuple(row) == ("[1]", '{"c": true}')

    asyncio.run(run())


def test_the_search_path_finds_the_table_of_a_record(db):
    with pg.connect(db) as connection:
        connection.execute("CREATE SCHEMA other")
        connection.execute("CREATE TABLE other.doc (price INT)")
        connection.execute("SET search_path = other, public")
        for row in ("NULL::doc", "CAST(NULL AS doc)", "NULL::other.doc"):
            select = f"SELECT r.* FROM public.doc, jsonb_populate_record({row}, d) AS r"
            assert connection.execute(select).fetchall() == [(5,)]


def test_the_size_of_a_json_value_is_limited(db):
    select = "SELECT length(json_build_array(s, s)::text) FROM (SELECT repeat('x', 135000000) AS s) AS t"
    with changed_settings(db, sql_memory_max_mb=1024), pg.connect(db) as connection:
        connection.execute("SET statement_timeout = '2min'")
        with pytest.raises(psycopg.errors.ProgramLimitExceeded, match="256 MiB"):
            connection.execute(select)


def test_the_definition_of_a_view_can_be_run_again(db):
    with pg.connect(db) as connection:
        (definition,) = connection.execute("SELECT pg_get_viewdef('tags')").fetchone()
        assert sorted(connection.execute(definition).fetchall()) == [(1, "a"), (1, "b")]


def test_paths_wait_for_format_14(factory):
    instance = factory.cluster(1, env={"PICODATA_FORMAT": "13"}).start()[0]
    instance.sql("CREATE TABLE doc (id INT PRIMARY KEY, d JSONB CHECK (d <> '\"@@\"'))")
    for text in (
        "SELECT d @? '$' FROM doc",
        "SELECT * FROM doc, jsonb_path_query(d, '$')",
        "SELECT * FROM doc, jsonb_to_record(d) AS r (a INT)",
        "UPDATE doc SET d['a']['b'] = '1'",
        "CREATE TABLE t (d JSONB CHECK (d @@ '$ > 0'))",
        "CREATE DOMAIN positive AS JSONB CHECK (VALUE @@ '$ > 0')",
        "CREATE INDEX some_ids ON doc (id) WHERE jsonb_path_exists(d, '$.a')",
        "ALTER TABLE doc ADD COLUMN e JSONB GENERATED ALWAYS AS (jsonb_set_lax(d, '{a}', NULL)) STORED",
    ):
        assert "format 14" in expect_error("UNSUPPORTED", instance.sql, text)
