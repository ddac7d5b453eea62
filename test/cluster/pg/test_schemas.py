"""Schemas on the PostgreSQL port: the search path and the caches that depend on it, privileges, and pg_dump."""

import subprocess

import psycopg
import pytest

from harness import pg

PASSWORD = "the Passw0rd of a tenant"


@pytest.fixture(scope="module")
def cluster(shared_factory):
    cluster = pg.start(shared_factory.cluster(2)).wait_balanced()
    with pg.connect(cluster[0]) as admin:
        for schema in ["red", "blue"]:
            admin.execute(f"CREATE SCHEMA {schema}")
            admin.execute(f"SET search_path = {schema}")
            admin.execute(f"CREATE TYPE shade AS ENUM ('{schema}')")
            admin.execute(f"CREATE TABLE item (id SERIAL PRIMARY KEY, shade shade DEFAULT '{schema}'::shade, n INT)")
            admin.execute("INSERT INTO item (id, n) VALUES (100, 0)")
            admin.execute("CREATE VIEW shades AS SELECT shade FROM item WHERE id = 100")
    return cluster


def value(connection, query, *params):
    return connection.execute(query, params or None).fetchone()[0]


def sqlstate(connection, statement):
    with pytest.raises(psycopg.Error) as failure:
        connection.execute(statement)
    return failure.value.sqlstate


def in_path(instance, path, **options):
    connection = pg.connect(instance, **options)
    connection.execute(f"SET search_path = {path}")
    return connection


def test_one_text_means_the_objects_of_each_session(cluster):
    with in_path(cluster[0], "red") as red, in_path(cluster[0], "blue, red") as blue:
        for _ in range(2):
            for connection, name, step in [(red, "red", 1), (blue, "blue", 10)]:
                assert value(connection, "SELECT shade::text FROM item WHERE id = 100") == name
                assert value(connection, "SELECT shade::text FROM item WHERE id = 100 FOR UPDATE") == name
                assert value(connection, "SELECT current_schema()") == name
                connection.execute("UPDATE item SET n = %s WHERE id = 100", [step])
        assert value(red, "SELECT n FROM blue.item WHERE id = 100") == 10
        assert value(blue, "SELECT n FROM red.item WHERE id = 100") == 1
        assert value(blue, "SELECT shade::text FROM red.shades") == "red"
        assert value(blue, "SELECT 'red.item'::regclass::text || ' ' || 'item'::regclass::text") == "red.item item"
        blue.execute("SELECT setval('item_id_seq', 500)")
        assert value(blue, "SELECT nextval(%s)", "item_id_seq") > 500 > value(red, "SELECT nextval('item_id_seq')")


def test_a_new_table_shadows_one_later_in_the_path(cluster):
    with in_path(cluster[1], "red, public") as connection:
        connection.execute("CREATE TABLE public.note AS SELECT 'old' AS body")
        assert value(connection, "SELECT body FROM note") == "old"
        connection.execute("CREATE TABLE note AS SELECT 'new' AS body FROM note")
        assert value(connection, "SELECT body FROM note") == "new"
        assert value(connection, "SELECT pg_table_is_visible('public.note'::regclass)") is False
        connection.execute("DROP TABLE note")
        assert value(connection, "SELECT body FROM note") == "old"
        connection.execute("SET search_path = nowhere")
        assert sqlstate(connection, "SELECT body FROM note") == "42P01"
        assert sqlstate(connection, "CREATE TABLE note (id INT)") == "3F000"
        connection.execute("DROP TABLE public.note")


def test_crud_names_a_table_with_its_schema(cluster):
    assert cluster[0].call("crud.get", "blue.item", 100)["rows"][0][0] == 100


def test_an_error_has_the_schema_and_the_bare_names(cluster):
    with pg.connect(cluster[0]) as connection, pytest.raises(psycopg.errors.UniqueViolation) as failure:
        connection.execute("INSERT INTO red.item (id) VALUES (100)")
    fields = failure.value.diag
    assert (fields.schema_name, fields.table_name, fields.constraint_name) == ("red", "item", "item_pkey")


def test_usage_and_create_are_enforced(cluster):
    with pg.connect(cluster[0]) as admin:
        admin.execute(f"CREATE USER ann PASSWORD '{PASSWORD}'")
        admin.execute("GRANT SELECT ON ALL TABLES IN SCHEMA red, blue TO ann")
        admin.execute("GRANT USAGE ON SCHEMA red TO ann")
        with in_path(cluster[0], '"$user", blue, red', user="ann", password=PASSWORD) as ann:
            query = "SELECT shade::text FROM item WHERE id = 100"
            assert value(ann, query) == "red"
            for denied in ["SELECT * FROM blue.item", "CREATE TABLE red.mine (id INT)", "CREATE SCHEMA mine"]:
                assert sqlstate(ann, denied) == "42501"
            admin.execute("GRANT USAGE ON SCHEMA blue TO ann")
            assert value(ann, query) == "blue"
            admin.execute("ALTER DEFAULT PRIVILEGES IN SCHEMA red GRANT SELECT ON TABLES TO ann")
            admin.execute("CREATE TABLE red.later (id INT); CREATE TABLE blue.later (id INT)")
            assert value(ann, "SELECT count(*) FROM red.later") == 0
            assert sqlstate(ann, "SELECT count(*) FROM blue.later") == "42501"
            admin.execute("CREATE SCHEMA AUTHORIZATION ann")
            ann.execute("CREATE TABLE mine (id INT)")
            assert value(admin, "SELECT schemaname FROM pg_tables WHERE tablename = 'mine'") == "ann"
        admin.execute("DROP OWNED BY ann")
        admin.execute("DROP USER ann")
        admin.execute("DROP TABLE red.later, blue.later")


def test_a_dump_restores_after_the_schemas_are_dropped(cluster):
    def dump():
        command = ["pg_dump", "--schema", "red", "--schema", "blue"]
        text = subprocess.run(
            command, env=pg.environment(cluster[0]), capture_output=True, text=True, check=True
        ).stdout
        return [line for line in text.splitlines() if not line.startswith(("\\restrict", "\\unrestrict", "SELECT"))]

    before = dump()
    with pg.connect(cluster[0]) as connection:
        connection.execute("DROP SCHEMA red, blue CASCADE")
        restored = pg.psql(cluster[0], "-v", "ON_ERROR_STOP=1", input="\n".join(before) + "\n")
        assert restored.returncode == 0, restored.stderr
        assert value(connection, "SELECT shade::text FROM blue.shades") == "blue"
    assert dump() == before


def test_public_can_be_dropped_and_created_again(cluster):
    with pg.connect(cluster[0]) as connection:
        connection.execute("CREATE TABLE leftover (id SERIAL PRIMARY KEY)")
        connection.execute("DROP SCHEMA public CASCADE")
        assert sqlstate(connection, "CREATE TABLE leftover (id INT)") == "3F000"
        connection.execute("CREATE SCHEMA public")
        connection.execute("CREATE TABLE leftover (id SERIAL PRIMARY KEY)")
        assert value(connection, "SELECT has_schema_privilege('public', 'public', 'USAGE')") is False
