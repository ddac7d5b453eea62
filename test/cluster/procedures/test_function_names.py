"""User-defined functions with the names of built-in ones."""

import pytest

from harness.errors import expect_error
from harness.transactions import Session

PASSWORD = "long enough"
HOST = "host(CAST('10.0.0.1/8' AS INET))"


@pytest.fixture(scope="module")
def db(shared_factory):
    return shared_factory.cluster(1).start().wait_balanced()[0]


@pytest.fixture(scope="module")
def users(db):
    for name in ("ann", "bob"):
        db.sql(f"CREATE USER {name} PASSWORD '{PASSWORD}'")
        db.sql(f"GRANT CREATE ON SCHEMA public TO {name}")
    return [Session(db, name, PASSWORD) for name in ("ann", "bob")]


@pytest.mark.parametrize("name", ["get_field", "map", "struct", "list_min", "list_agg", "currval", "row_to_json"])
def test_a_function_can_have_the_name_of_a_later_built_in(db, name):
    db.sql(f"CREATE FUNCTION {name}(n INT) RETURNS INT RETURN n + 1")
    assert db.sql(f"SELECT {name}(1), public.{name}(2), f FROM {name.upper()}(3) AS f") == [[2, 3, 4]]
    db.sql(f"DROP FUNCTION {name}")


def test_the_core_names_are_reserved(db):
    expect_error("ALREADY_EXISTS", db.sql, "CREATE FUNCTION lower(n INT) RETURNS INT RETURN n")


def store_calls(user, prefix):
    user.sql(f"CREATE VIEW {prefix}_view AS SELECT {HOST} AS h, pg_catalog.{HOST} AS built_in")
    user.sql(f"CREATE FUNCTION {prefix}_function() RETURNS TEXT RETURN {HOST}")
    user.sql(f"CREATE PROCEDURE {prefix}_procedure() RETURNS TABLE (h TEXT) LANGUAGE sql AS $$ SELECT {HOST} $$")


def test_a_function_takes_only_the_calls_that_its_owner_wrote(db, users):
    ann, bob = users
    store_calls(ann, "earlier")
    ann.sql("CREATE FUNCTION host(a INET) RETURNS TEXT RETURN 'at ' || host(a)")
    ann.sql("GRANT EXECUTE ON FUNCTION host TO PUBLIC")
    own, built_in = "at 10.0.0.1", "10.0.0.1"
    for user, expected in [(bob, built_in), (ann, own), (db, built_in), (bob, built_in)]:
        assert user.sql(f"SELECT {HOST}, pg_catalog.{HOST}, public.{HOST}") == [[expected, built_in, own]]
    assert ann.sql("SELECT h, earlier_function() FROM earlier_view") == [[built_in, built_in]]
    for user, name, expected in [(ann, "ann", own), (bob, "bob", built_in)]:
        store_calls(user, name)
        assert db.sql(f"SELECT {name}_function(), * FROM {name}_view") == [[expected, expected, built_in]]
        assert db.sql(f"CALL {name}_procedure()") == [[expected]]


def test_a_function_of_admin_serves_the_users_who_may_execute_it(db, users):
    ann, bob = users
    db.sql("CREATE FUNCTION string_to_table(a TEXT, b TEXT) RETURNS TEXT RETURN 'own'")
    db.sql("GRANT EXECUTE ON FUNCTION string_to_table TO ann")
    query = "SELECT * FROM string_to_table('a b', ' ') ORDER BY 1"
    assert (ann.sql(query), bob.sql(query)) == ([["own"]], [["a"], ["b"]])


def test_operators_keep_their_built_in_functions(db):
    db.sql("CREATE FUNCTION jsonb_exists(a JSONB, b TEXT) RETURNS BOOLEAN RETURN false")
    document = """CAST('{"a": 1}' AS JSONB)"""
    assert db.sql(f"SELECT {document} ? 'a', jsonb_exists({document}, 'a')") == [[True, False]]


def test_a_migration_can_use_the_function_that_it_creates(db):
    migration = """CREATE FUNCTION family(n INT) RETURNS INT RETURN n + 1;
        CREATE FUNCTION clan(n INT) RETURNS INT RETURN family(n) * 10;
        CREATE VIEW kin AS SELECT family(1) AS a, clan(2) AS b;"""
    files = {"role.yaml": "name: kin\nversion: 1", "init.lua": "return {}", "migrations/001_a.sql": migration}
    db.call("role.deploy", files)
    assert db.sql("SELECT * FROM kin") == [[2, 30]]
