"""Statements of early releases that work over IPROTO and in Lua, although the PostgreSQL port refuses them."""

import psycopg
import pytest

from harness import pg
from harness.errors import expect_error


@pytest.fixture(scope="module")
def db(shared_factory):
    instance = pg.start(shared_factory.cluster(1))[0]
    instance.sql("CREATE TABLE doc (id INT PRIMARY KEY, d JSONB)")
    instance.sql("INSERT INTO doc VALUES (1, '[1]')")
    return instance


@pytest.mark.parametrize("executor", ["auto", "datafusion"])
def test_jsonb_is_merged_only_with_a_string_that_is_json(db, executor):
    def value(expression, *params):
        return db.sql(f"SELECT ({expression})::text FROM doc WHERE id > 0", *params, executor=executor)[0][0]

    for string, before, after in [("a ", "a [1]", "[1]a "), ("[2]", "[2, 1]", "[1, 2]"), ("", "[1]", "[1]")] * 2:
        assert value(f"'{string}' || d") == value("? || d", string) == before
        assert value(f"d || '{string}'") == value("d || ?", string) == after
        assert db.sql(f"SELECT id FROM doc WHERE ('{string}' || d)::text = ?", before, executor=executor) == [[1]]
    assert value("""'{"d":' || d || '}'""") == '{"d":[1]}'
    assert value("'a ' || jsonb_build_array(id) || '2'") == "a [1]2"
    expect_error("WRONG_TYPE", db.sql, "UPDATE doc SET d = d || ?", "[2", executor=executor)


def test_the_port_refuses_jsonb_beside_a_string_that_is_not_json(db):
    text = "SELECT 'a ' || d FROM doc"
    assert db.sql(text) == [["a [1]"]]
    with pg.connect(db) as connection, pytest.raises(psycopg.errors.InvalidTextRepresentation):
        connection.execute(text)


def test_the_printed_definition_of_such_a_view_works_on_the_port(db):
    db.sql("CREATE VIEW labelled AS SELECT 'a ' || d || '2' AS label FROM doc")
    with pg.connect(db) as connection:
        (definition,) = connection.execute("SELECT pg_get_viewdef('labelled'::regclass)").fetchone()
        assert connection.execute(definition).fetchall() == [("a [1]2",)]


@pytest.mark.parametrize(
    "text",
    [
        "CREATE TABLE keyed (a INT UNIQUE DEFERRABLE)",
        "CREATE TABLE keyed (a INT, PRIMARY KEY (a) INITIALLY DEFERRED)",
        "CREATE TABLE keyed (a INT); ALTER TABLE keyed ADD UNIQUE (a) DEFERRABLE",
    ],
)
def test_a_deferrable_key_gets_a_warning_and_is_enforced(db, text):
    db.sql("DROP TABLE IF EXISTS keyed")
    with pg.connect(db) as connection, pytest.raises(psycopg.errors.FeatureNotSupported, match="DEFERRABLE"):
        connection.execute(text)
    db.sql("DROP TABLE IF EXISTS keyed")
    (warning,) = db.call("sql", text)["warnings"]
    assert "DEFERRABLE has no effect" in warning and warning in db.log()
    db.sql("INSERT INTO keyed VALUES (1)")
    expect_error("DUPLICATE_KEY", db.sql, "INSERT INTO keyed VALUES (1)")
