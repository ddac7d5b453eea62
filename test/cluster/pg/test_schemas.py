"""Schemas on the PostgreSQL port: the search path and the caches that depend on it, privileges, and pg_dump."""

import subprocess

import psycopg
import pytest

from harness import FORMAT, cli, pg, wait_until
from harness.backups import back_up, succeed
from harness.errors import expect_error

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


def test_a_body_follows_the_path_of_each_call(cluster):
    with in_path(cluster[0], "public") as admin:
        admin.execute("CREATE TABLE item (id INT PRIMARY KEY, shade TEXT, n INT)")
        admin.execute("INSERT INTO item VALUES (100, 'plain', 0)")
        query = "SELECT shade::text FROM item WHERE id = 100"
        admin.execute(f"CREATE FUNCTION inlined() RETURNS TEXT LANGUAGE sql AS $$ {query} $$")
        admin.execute(f"CREATE FUNCTION stepped() RETURNS TEXT LANGUAGE plpgsql AS $$ BEGIN RETURN ({query}); END $$")
        admin.execute("""CREATE PROCEDURE put(v INT) LANGUAGE plpgsql AS $$
            BEGIN UPDATE item SET n = v WHERE id = 100; UPDATE item SET n = n + 1 WHERE id = 100; END $$""")
        admin.execute(f"""CREATE FUNCTION visit() RETURNS TEXT LANGUAGE plpgsql AS $$
            DECLARE path TEXT; seen TEXT := '';
            BEGIN
                FOREACH path IN ARRAY ARRAY['red', 'blue', 'public'] LOOP
                    PERFORM set_config('search_path', path, true);
                    seen := seen || ({query});
                END LOOP;
                RETURN seen;
            END $$""")
        admin.execute("""CREATE FUNCTION stamp() RETURNS trigger LANGUAGE plpgsql AS $$
            DECLARE found_row item%ROWTYPE;
            BEGIN SELECT * INTO found_row FROM item WHERE id = 100; NEW.shade := found_row.shade; RETURN NEW; END $$""")
        admin.execute("CREATE TABLE stamped (id SERIAL PRIMARY KEY, shade TEXT)")
        admin.execute("CREATE TRIGGER stamp BEFORE INSERT ON stamped FOR EACH ROW EXECUTE FUNCTION stamp()")
        for number, (path, shade) in enumerate([("public", "plain"), ("red", "red"), ("blue", "blue")] * 2):
            with in_path(cluster[0], f"{path}, public") as connection:
                assert connection.execute("SELECT inlined(), stepped()").fetchone() == (shade, shade)
                assert value(connection, "INSERT INTO stamped DEFAULT VALUES RETURNING shade") == shade
                connection.execute(f"CALL put({number})")
                assert value(admin, f"SELECT n FROM {path}.item WHERE id = 100") == number + 1
        assert value(admin, "SELECT visit()") == "redblueplain"
        cluster[0].sql("CALL put(50)")
        assert value(admin, "SELECT n FROM item WHERE id = 100") == 51
        admin.execute("DROP TABLE stamped, item")


def test_definitions_bind_the_functions_of_the_path(cluster):
    with in_path(cluster[0], "red") as red, in_path(cluster[0], "blue") as blue:
        for connection, factor in [(red, 2), (blue, 3)]:
            connection.execute(f"CREATE FUNCTION scaled(n INT) RETURNS INT IMMUTABLE RETURN n * {factor}")
        red.execute("CREATE FUNCTION label(s shade) RETURNS TEXT RETURN s::text")
        red.execute("DROP FUNCTION label(shade)")
        # The test of the dump restores these two with an empty path.
        red.execute("CREATE FUNCTION own_shade() RETURNS TEXT LANGUAGE sql AS $$ SELECT 'red'::shade::text $$")
        red.execute("CREATE VIEW doubled AS SELECT scaled(1)::text, n FROM scaled(2) AS s (n)")
        assert "FROM red.scaled(2)" in value(blue, "SELECT pg_get_viewdef('red.doubled')")
        for query in [
            "SELECT scaled(1)::text",
            "SELECT scaled FROM doubled",
            "UPDATE item SET n = 0 RETURNING scaled(n)",
        ]:
            assert red.execute(query).description[0].name == "scaled"
        red.execute("CREATE TABLE crate (id INT PRIMARY KEY, n INT DEFAULT scaled(1) CHECK (scaled(n) < 9))")
        red.execute("CREATE UNIQUE INDEX ON crate (scaled(n))")
        red.execute("CREATE FUNCTION negate() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.n = -1; RETURN NEW; END'")
        red.execute("""CREATE TRIGGER negate BEFORE INSERT ON crate FOR EACH ROW WHEN (scaled(NEW.id) = 6)
            EXECUTE FUNCTION negate()""")
        blue.execute("INSERT INTO red.crate VALUES (1, DEFAULT), (2, 4), (3, 0)")
        red.execute("INSERT INTO crate VALUES (4, 4) ON CONFLICT (scaled(n)) DO NOTHING")
        assert red.execute("SELECT n FROM crate ORDER BY id").fetchall() == [(2,), (4,), (-1,)]
        assert "scaled(n)" in pg.psql(cluster[0], "-c", r"\d red.crate").stdout


def test_a_routine_is_authorized_for_the_objects_that_it_reaches(cluster):
    with in_path(cluster[0], "public") as admin:
        admin.execute(f"CREATE USER bob PASSWORD '{PASSWORD}'")
        admin.execute("CREATE SCHEMA AUTHORIZATION bob")
        admin.execute("CREATE TABLE item AS SELECT 100 AS id, 'plain' AS shade; CREATE SEQUENCE item_id_seq")
        query = "SELECT shade::text FROM item WHERE id = 100"
        for name, clauses, body in [
            ("as_caller", "", query),
            ("as_owner", "SECURITY DEFINER", query),
            ("pinned", 'SECURITY DEFINER SET search_path = "$user", blue', query),
            ("red.own", "", query),
            ("advance", "", "SELECT nextval('item_id_seq')::text"),
        ]:
            admin.execute(f"CREATE FUNCTION {name}() RETURNS TEXT LANGUAGE sql {clauses} AS $$ {body} $$")
            admin.execute(f"GRANT EXECUTE ON FUNCTION {name} TO bob")
        admin.execute("GRANT USAGE ON SCHEMA red TO bob")
        admin.execute("GRANT SELECT ON item TO bob")
        admin.execute("GRANT USAGE ON SEQUENCE item_id_seq TO bob")
        with in_path(cluster[0], '"$user", public', user="bob", password=PASSWORD) as bob:
            bob.execute("CREATE TABLE item AS SELECT 100 AS id, 'own' AS shade")
            calls = "SELECT as_caller(), as_owner(), pinned(), red.own()"
            assert bob.execute(calls).fetchone() == ("own", "plain", "blue", "own")
            bob.execute("SET search_path = red, public")
            for denied in ["SELECT as_caller()", "SELECT own()", "SELECT advance()"]:
                assert sqlstate(bob, denied) == "42501"
            assert value(bob, "SELECT as_owner()") == "red"
            admin.execute("GRANT SELECT ON red.item TO bob")
            admin.execute("REVOKE SELECT ON item FROM bob")
            assert value(bob, "SELECT own()") == "red"
        admin.execute("DROP OWNED BY bob")
        admin.execute("DROP USER bob")
        admin.execute("DROP TABLE item")


def test_a_backup_restores_schemas(cluster, factory, tmp_path):
    back_up(cluster[0], tmp_path / "backup")
    other = factory.cluster(1).start()[0]
    succeed("restore", tmp_path / "backup", cli.address(other))
    succeed("restore", tmp_path / "backup", cli.address(other), "--table", "red.crate", "--as", "blue.crate")
    assert other.sql("SELECT shade::text, blue.scaled(1) FROM red.shades") == [["red", 3]]
    assert other.sql("SELECT count(*) FROM blue.crate") == [[3]]
    other.sql('CREATE SCHEMA "Odd s"')
    succeed("restore", tmp_path / "backup", cli.address(other), "--table", '"red".Crate', "--as", '"Odd s"."A.b"')
    assert other.sql('SELECT count(*) FROM "Odd s"."A.b"') == [[3]]
    assert other.sql("INSERT INTO blue.item (n) VALUES (1) RETURNING id")[0][0] > 500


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


def test_schemas_wait_for_format_13(factory):
    instance = factory.cluster(1, env={"PICODATA_FORMAT": "12"}).start()[0]
    instance.sql("CREATE SCHEMA IF NOT EXISTS public")
    instance.sql('CREATE TABLE "shop.item" (id INT PRIMARY KEY)')
    for text in ["CREATE SCHEMA other", "DROP SCHEMA public CASCADE"]:
        assert "upgraded" in expect_error("NOT_READY", instance.sql, text)
    instance.stop()
    instance.env = {}
    instance.start()
    wait_until(lambda: instance.status()["format"] == FORMAT, "the new format")
    expect_error("IN_USE", instance.sql, "CREATE SCHEMA shop")
    instance.sql("CREATE SCHEMA other")
    assert instance.sql('SELECT count(*) FROM "shop.item"') == [[0]]
