"""Temporary objects: their names, their transactions, their isolation from other sessions, and their end."""

import subprocess

import psycopg
import pytest

from harness import FORMAT, cli, pg, wait_until
from harness.backups import back_up, succeed
from harness.errors import expect_error

PASSWORD = "the Passw0rd of a user"
SCHEMAS = "SELECT nspname FROM pg_namespace WHERE nspname LIKE 'pg_temp%'"
OWN_TABLES = "SELECT relname FROM pg_class WHERE relnamespace = pg_my_temp_schema() AND relkind = 'r' ORDER BY 1"
ALL = "SELECT * FROM t ORDER BY 1"


def value(connection, query):
    return connection.execute(query).fetchone()[0]


def sqlstate(connection, statement):
    with pytest.raises(psycopg.Error) as failure:
        connection.execute(statement)
    return failure.value.sqlstate


def wait_dropped(instance):
    wait_until(lambda: instance.sql(SCHEMAS) == [], "the temporary schemas to be dropped")


def test_names_are_resolved_as_in_postgresql(both):
    both.query(
        "SELECT pg_my_temp_schema()",
        "SELECT * FROM pg_temp.t",
        "CREATE TEMP TABLE t (id SERIAL PRIMARY KEY, v TEXT UNIQUE CHECK (v <> ''))",
        "CREATE LOCAL TEMPORARY TABLE t (id INT)",
        "CREATE TEMP TABLE public.other (id INT)",
        "CREATE INDEX ON t (lower(v))",
        "INSERT INTO t (v) VALUES ('temporary')",
        "INSERT INTO t (v) VALUES ('temporary')",
        "SELECT pg_temp.t.v, p.v FROM pg_temp.t JOIN public.t p USING (id)",
        "SELECT nextval('pg_temp.t_id_seq'), nextval('t_id_seq'), 't'::regclass, 'public.t'::regclass",
        "SELECT relpersistence, pg_table_is_visible(oid) FROM pg_class WHERE relname = 't' ORDER BY 1",
        "SELECT table_type FROM information_schema.tables WHERE table_name = 't' ORDER BY 1",
        "SELECT pg_is_other_temp_schema(pg_my_temp_schema()), current_schema(), cardinality(current_schemas(true))",
        "CREATE FUNCTION pg_temp.who() RETURNS TEXT LANGUAGE sql AS 'SELECT min(v) FROM t'",
        "SELECT pg_temp.who()",
        "SELECT who()",
        "CREATE VIEW implied AS SELECT v FROM t",
        "CREATE TEMP SEQUENCE counter START 5",
        "SELECT v, nextval('counter') FROM pg_temp.implied",
        "CREATE TABLE child (id INT REFERENCES t)",
        "CREATE TEMP TABLE child (id INT REFERENCES public.t)",
        "ALTER TABLE t SET SCHEMA public",
        "SET search_path = public, pg_temp",
        ALL,
        "SET search_path = pg_temp, public",
        "CREATE TABLE by_path (id INT)",
        OWN_TABLES,
        "RESET search_path",
        "DISCARD TEMP",
        ALL,
        "SELECT v INTO TEMP copied FROM t WHERE id < 3",
        "SELECT * FROM copied ORDER BY 1",
        "DISCARD ALL",
        "SELECT * FROM copied",
    )


@pytest.mark.parametrize("level", ["READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"])
def test_they_stay_within_the_transaction(both, level):
    for end in ["ROLLBACK", "COMMIT"]:
        both.query(
            f"BEGIN ISOLATION LEVEL {level}",
            "UPDATE t SET v = v || '!'",
            "CREATE TEMP TABLE kept AS SELECT * FROM t",
            "CREATE INDEX ON kept (v)",
            "CREATE TEMP TABLE scratch (id INT PRIMARY KEY, v TEXT UNIQUE)",
            "INSERT INTO scratch SELECT n, n::text FROM generate_series(1, 20) n",
            "SAVEPOINT s",
            "CREATE TEMP TABLE undone (id INT)",
            "INSERT INTO undone VALUES (1)",
            "TRUNCATE kept",
            "SELECT count(*) FROM kept",
            "ROLLBACK TO s",
            "SELECT kept.v FROM kept JOIN scratch USING (id) WHERE kept.v > 'a' ORDER BY 1",
            "DROP TABLE scratch",
            OWN_TABLES,
            end,
            OWN_TABLES,
            ALL,
        )
    both.query("SELECT * FROM kept ORDER BY 1", "BEGIN READ ONLY", "CREATE TEMP TABLE no (id INT)", "ROLLBACK")


def test_on_commit(both):
    both.query(
        "CREATE TABLE permanent (id INT) ON COMMIT DROP",
        "CREATE TEMP TABLE emptied (id INT PRIMARY KEY) ON COMMIT DELETE ROWS",
        "CREATE TEMP TABLE IF NOT EXISTS gone ON COMMIT DROP AS SELECT 1 AS id",
        OWN_TABLES,
    )
    for _ in range(2):
        both.query(
            "BEGIN",
            "INSERT INTO emptied VALUES (1)",
            "CREATE TEMP TABLE gone ON COMMIT DROP AS SELECT * FROM emptied",
            "SELECT * FROM gone",
            "COMMIT",
            OWN_TABLES,
            "INSERT INTO emptied VALUES (1)",
            "SELECT * FROM emptied",
        )


def test_a_function_uses_one_within_the_transaction_of_its_caller(both):
    both.query(
        """CREATE FUNCTION report(least_id INT) RETURNS SETOF TEXT LANGUAGE plpgsql SECURITY DEFINER AS $$
        DECLARE r RECORD;
        BEGIN
            CREATE TEMPORARY TABLE chosen (id INT NOT NULL PRIMARY KEY);
            EXECUTE 'INSERT INTO chosen SELECT id FROM t WHERE id >= ' || least_id;
            CREATE TEMP TABLE named AS SELECT v FROM t JOIN chosen USING (id) WHERE id <> least_id;
            BEGIN
                CREATE TEMP TABLE undone (id INT);
                RAISE EXCEPTION 'no';
            EXCEPTION WHEN raise_exception THEN NULL;
            END;
            FOR r IN EXECUTE 'SELECT v FROM named ORDER BY v' LOOP RETURN NEXT r.v; END LOOP;
            DROP TABLE chosen, named;
        END $$""",
        "SELECT * FROM report(1)",
        "BEGIN",
        "INSERT INTO t VALUES (4, 'd')",
        "SELECT * FROM report(2) UNION ALL SELECT * FROM report(3) ORDER BY 1",
        "ROLLBACK",
        ALL,
        OWN_TABLES,
        "DO $$ BEGIN CREATE TEMP TABLE a (id INT) ON COMMIT DROP; INSERT INTO a VALUES (1); COMMIT; END $$",
        OWN_TABLES,
        "DROP FUNCTION report",
    )


def test_a_temporary_function_is_created_called_and_dropped_in_one_query(both):
    # This is how Sequelize inserts a row that may exist.
    for key in [7, 7]:
        both.query(
            "BEGIN",
            "CREATE OR REPLACE FUNCTION pg_temp.testfunc(OUT response t, OUT caught TEXT) RETURNS RECORD AS $f$ BEGIN "
            f"INSERT INTO t VALUES ({key}, 'g') RETURNING * INTO response; "
            "EXCEPTION WHEN unique_violation THEN GET STACKED DIAGNOSTICS caught = PG_EXCEPTION_DETAIL; END $f$ "
            "LANGUAGE plpgsql; SELECT (testfunc.response).*, testfunc.caught IS NULL FROM pg_temp.testfunc(); "
            "DROP FUNCTION IF EXISTS pg_temp.testfunc()",
            "COMMIT",
        )


def test_like_copies_a_definition(both):
    both.query(
        """CREATE TABLE model (id SERIAL PRIMARY KEY, code VARCHAR(3) NOT NULL UNIQUE, n INT DEFAULT 4 CHECK (n > 0),
            twice INT GENERATED ALWAYS AS (n * 2) STORED)""",
        "CREATE UNIQUE INDEX ON model (lower(code))",
        "CREATE TEMP TABLE bare (first INT, LIKE model, last INT)",
        "INSERT INTO bare (id, code, last) VALUES (1, 'a', 9), (1, 'a', 9)",
        "INSERT INTO bare (id) VALUES (1)",
        "SELECT * FROM bare",
        "CREATE TEMP TABLE model (LIKE model INCLUDING ALL EXCLUDING COMMENTS)",
        "INSERT INTO model (code) VALUES ('a') RETURNING *",
        "INSERT INTO model (code) VALUES ('A')",
        "INSERT INTO model (code, n) VALUES ('b', 0)",
        "SELECT indexname FROM pg_indexes WHERE tablename = 'model' AND schemaname <> 'public' ORDER BY 1",
        "DROP TABLE model",
        "DROP TABLE model",
    )


def test_like_and_select_into_make_permanent_tables_over_iproto(pg_cluster):
    db = pg_cluster[0]
    db.sql("SELECT 1 AS id, 'one' AS name INTO selected")
    db.sql("CREATE TABLE alike (LIKE selected)")
    db.sql("INSERT INTO alike SELECT * FROM selected")
    assert db.sql("SELECT id, name FROM alike") == [[1, "one"]]
    assert "session" in expect_error("UNSUPPORTED", db.sql, "CREATE TEMP TABLE nobodys (id INT)")


def test_an_alteration_of_written_rows_commits_with_a_notice(conn):
    conn.execute(pg.COMMIT_BEFORE_DDL)
    notices = []
    conn.add_notice_handler(lambda notice: notices.append(notice.message_primary))
    conn.execute("BEGIN; CREATE TEMP TABLE a (id INT); ALTER TABLE a ADD v INT; INSERT INTO a VALUES (1, 1)")
    assert notices == []
    conn.execute("ALTER TABLE a ADD PRIMARY KEY (id); COMMIT")
    assert len(notices) == 1 and "committed" in notices[0]
    assert value(conn, "SELECT count(*) FROM a") == 1


def test_one_text_means_the_table_of_each_session(pg_cluster):
    db = pg_cluster[0]
    db.sql("CREATE TABLE note (id INT PRIMARY KEY, body TEXT)")
    db.sql("CREATE FUNCTION body_of_note() RETURNS TEXT LANGUAGE sql STABLE AS 'SELECT body FROM note'")
    with pg.connect(db) as first, pg.connect(db) as second, pg.connect(db) as plain:
        sessions = {"first": first, "second": second, "plain": plain}
        for connection in (first, second):
            connection.execute("CREATE TEMP TABLE note (id INT PRIMARY KEY, body TEXT)")
        for name, connection in sessions.items():
            connection.execute("INSERT INTO note VALUES (1, %s)", [name])
        for name, connection in [*sessions.items()] * 2:
            for text in ["body FROM note WHERE id = 1", "body FROM note WHERE id = 1 FOR UPDATE", "body_of_note()"]:
                assert value(connection, f"SELECT {text}") == name
        schema = value(first, "SELECT pg_my_temp_schema()::regnamespace::text")
        for connection in (second, plain):
            assert value(connection, f"SELECT pg_is_other_temp_schema('{schema}'::regnamespace)") is True
            listed = f"SELECT count(*) FROM information_schema.columns WHERE table_schema = '{schema}'"
            assert value(connection, listed) == 0
            for name in [f"{schema}.note", f'"{schema}.note"']:
                for text in [
                    "SELECT * FROM {}",
                    "DELETE FROM {} WHERE id = 1",
                    "TRUNCATE {}",
                    "ALTER TABLE {} ADD n INT",
                ]:
                    assert sqlstate(connection, text.format(name)) in ("0A000", "42P01"), text
        expect_error("UNSUPPORTED", db.sql, f'SELECT * FROM "{schema}.note" WHERE id = 1')
        expect_error("UNSUPPORTED", db.call, "crud.get", f"{schema}.note", [1])
        assert value(first, "SELECT body FROM note") == "first"
    wait_dropped(db)
    wait_until(lambda: db.eval("return box.space[...] == nil", f"{schema}.note"), "the space to be dropped")


def test_a_transaction_can_drop_either_end_of_a_foreign_key(both):
    both.query("SET client_min_messages = warning")
    for drop, left in [("DROP TABLE child", "parent"), ("DROP TABLE parent CASCADE", "child")]:
        both.query(
            "BEGIN",
            "CREATE TEMP TABLE parent (id INT PRIMARY KEY)",
            "CREATE TEMP TABLE child (id INT REFERENCES parent)",
            "INSERT INTO parent VALUES (1), (2), (3)",
            "INSERT INTO child VALUES (1), (2), (3)",
            drop,
            f"UPDATE {left} SET id = 7 WHERE id = 1",
            "COMMIT",
            f"SELECT * FROM {left} ORDER BY 1",
            "DISCARD TEMP",
        )


def test_numbering_rows_does_not_commit_within_a_trigger(conn):
    conn.execute("CREATE TABLE watched (id INT); CREATE TEMP TABLE own AS SELECT 1 AS id")
    conn.execute("""CREATE FUNCTION renumber() RETURNS trigger LANGUAGE plpgsql AS
        'BEGIN ALTER TABLE own ADD n SERIAL; RETURN NEW; END'""")
    conn.execute("CREATE TRIGGER renumber AFTER INSERT ON watched FOR EACH ROW EXECUTE FUNCTION renumber()")
    assert sqlstate(conn, "INSERT INTO watched VALUES (1)") == "0A000"
    assert value(conn, "SELECT count(*) FROM watched") == 0
    conn.execute("DO $$ BEGIN ALTER TABLE own ADD n SERIAL; END $$")
    assert value(conn, "SELECT n FROM own") == 1


def test_definitions_call_the_schema_pg_temp(both):
    both.query(
        "CREATE TEMP TABLE own (id SERIAL PRIMARY KEY)",
        "CREATE FUNCTION pg_temp.one() RETURNS INT LANGUAGE sql AS 'SELECT 1'",
        "CREATE TEMP VIEW calling AS SELECT pg_temp.one(), id FROM own",
        "CREATE TEMP VIEW nested AS SELECT id FROM own WHERE id IN (SELECT id FROM own) ORDER BY id",
        "SELECT pg_get_indexdef('own_pkey'::regclass), pg_get_viewdef('calling')",
        "SELECT pg_get_functiondef('pg_temp.one'::regproc), pg_get_viewdef('nested') ~ 'pg_temp_'",
        "SELECT pg_get_serial_sequence('own', 'id'), setval(pg_get_serial_sequence('own', 'id'), 7)",
    )


def test_sequences_and_tasks_do_not_reach_into_a_session(pg_cluster, conn):
    db = pg_cluster[0]
    conn.execute("CREATE TEMP TABLE own (id SERIAL PRIMARY KEY); INSERT INTO own DEFAULT VALUES")
    conn.execute("CREATE PROCEDURE pg_temp.empty() LANGUAGE sql AS 'DELETE FROM own'")
    schema = value(conn, "SELECT pg_my_temp_schema()::regnamespace::text")
    listed = f"SELECT count(*) FROM pg_sequences WHERE schemaname = '{schema}'"
    assert value(conn, "SELECT is_called FROM own_id_seq") is True and value(conn, listed) == 1
    with pg.connect(db) as other:
        assert sqlstate(other, f'SELECT * FROM "{schema}.own_id_seq"') == "0A000" and value(other, listed) == 0

    db.sql("CREATE TABLE home (id INT PRIMARY KEY)")
    db.sql(f"CREATE PROCEDURE intrude(k INT) LANGUAGE sql AS 'DELETE FROM \"{schema}.own\" WHERE id = k'")
    intrusion = {"task": "intrude", "table": "home", "key": 1, "args": [1], "attempts": 1}
    assert "another session" in db.call("task.run", intrusion)["error"]
    for task in [intrusion | {"table": f"{schema}.own"}, {"task": f"{schema}.empty"}]:
        expect_error("UNSUPPORTED", db.call, "task.submit", task)
        expect_error("UNSUPPORTED", db.call, "schedule.set", "hourly", task | {"every": 3600})
    assert value(conn, "SELECT count(*) FROM own") == 1


def test_cascade_and_drop_owned_reach_other_sessions(pg_cluster, conn):
    conn.execute(f"CREATE USER maker PASSWORD '{PASSWORD}'; GRANT CREATE ON SCHEMA public TO maker")
    login = {"user": "maker", "password": PASSWORD}
    with pg.connect(pg_cluster[0], **login) as first, pg.connect(pg_cluster[1], **login) as second:
        for dropper in (second, conn):
            first.execute("CREATE TABLE made (id INT)")
            first.execute("CREATE FUNCTION pg_temp.all_made() RETURNS SETOF made LANGUAGE sql AS 'SELECT * FROM made'")
            first.execute("CREATE TEMP TABLE a (id SERIAL PRIMARY KEY); CREATE TEMP TABLE b (id INT REFERENCES a)")
            dropper.execute("DROP TABLE made CASCADE")
            assert sqlstate(first, "SELECT * FROM pg_temp.all_made()") == "42883"
            dropper.execute("DROP OWNED BY maker")
            assert first.execute(OWN_TABLES).fetchall() == []
            conn.execute("GRANT CREATE ON SCHEMA public TO maker")
        conn.execute("CREATE TEMP TABLE own (id INT)")
        schema = value(conn, "SELECT pg_my_temp_schema()::regnamespace::text")
        assert sqlstate(first, f"DROP TABLE {schema}.own") == "42501"


def test_privileges(pg_cluster, conn):
    conn.execute(f"CREATE USER visitor PASSWORD '{PASSWORD}'")
    conn.execute("CREATE TABLE allowed AS SELECT 'real' AS who")
    for name, body in [
        ("inlined", "sql AS 'SELECT who FROM allowed'"),
        ("interpreted", "plpgsql AS 'BEGIN RETURN (SELECT who FROM allowed); END'"),
    ]:
        conn.execute(f"CREATE FUNCTION {name}() RETURNS TEXT SECURITY DEFINER LANGUAGE {body}")
        conn.execute(f"GRANT EXECUTE ON FUNCTION {name} TO visitor")
    conn.execute("""CREATE FUNCTION own() RETURNS TEXT SECURITY DEFINER LANGUAGE plpgsql AS $$ BEGIN
        CREATE TEMP TABLE allowed ON COMMIT DROP AS SELECT 'own' AS who; RETURN (SELECT who FROM allowed); END $$""")
    conn.execute("GRANT EXECUTE ON FUNCTION own TO visitor")
    with pg.connect(pg_cluster[1], user="visitor", password=PASSWORD) as visitor:
        assert value(visitor, "SELECT own()") == "own"
        assert sqlstate(visitor, "CREATE TEMP TABLE alike (LIKE allowed)") == "42501"
        visitor.execute("CREATE TEMP TABLE allowed AS SELECT 'forged' AS who")
        assert visitor.execute("SELECT who, inlined(), interpreted() FROM allowed").fetchone() == (
            "forged",
            "real",
            "real",
        )
        visitor.execute("SET search_path = pg_temp, public")
        assert visitor.execute("SELECT inlined(), interpreted()").fetchone() == ("real", "real")
        visitor.execute("SET search_path = elsewhere")
        assert sqlstate(visitor, "SELECT public.interpreted()") == "42P01"
        visitor.execute("RESET search_path")
        conn.execute("REVOKE TEMP ON DATABASE test FROM PUBLIC")
        assert value(visitor, "SELECT has_database_privilege(current_database(), 'TEMP')") is False
        assert sqlstate(visitor, "CREATE TEMP TABLE second (id INT)") == "42501"
        conn.execute("GRANT TEMPORARY ON DATABASE test TO PUBLIC")
        visitor.execute("CREATE TEMP TABLE second (id INT)")


def test_nothing_permanent_can_depend_on_them(conn):
    conn.execute("CREATE TEMP SEQUENCE counter; CREATE TEMP TABLE own (id INT); CREATE TABLE lasting (id INT)")
    conn.execute("CREATE FUNCTION pg_temp.fire() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END'")
    for text in [
        "ALTER TABLE lasting ALTER id SET DEFAULT nextval('counter')",
        "CREATE TRIGGER fire BEFORE INSERT ON lasting FOR EACH ROW EXECUTE FUNCTION pg_temp.fire()",
        "CREATE VIEW public.permanent AS SELECT * FROM own",
        "CREATE VIEW public.permanent AS SELECT nextval('counter')",
        "CREATE FUNCTION numbered(n BIGINT DEFAULT nextval('counter')) RETURNS BIGINT LANGUAGE sql AS 'SELECT n'",
        "CREATE FUNCTION rows_of() RETURNS SETOF own LANGUAGE sql AS 'SELECT * FROM own'",
    ]:
        assert sqlstate(conn, text) == "42P16", text
    conn.execute("CREATE TEMP VIEW numbers AS SELECT nextval('counter')")
    assert sqlstate(conn, "CREATE TYPE pg_temp.mood AS ENUM ('calm')") == "0A000"


def test_their_oids_are_apart_from_those_of_permanent_tables(conn):
    conn.execute("CREATE TEMP TABLE earlier (id INT); CREATE TABLE later (id INT)")
    assert value(conn, "SELECT 'earlier'::regclass::oid > 'later'::regclass::oid") is True


def test_the_objects_of_a_session_are_limited(conn):
    sequences = "".join(f"CREATE TEMP SEQUENCE s{number};" for number in range(500))
    conn.execute("CREATE TEMP SEQUENCE first")
    assert sqlstate(conn, f"DO $$ BEGIN {sequences} END $$") == "54000"


def test_a_session_that_loses_its_schema_ends(pg_cluster, conn):
    with pg.connect(pg_cluster[1]) as owner:
        owner.execute("CREATE TEMP TABLE own (id INT)")
        conn.execute(f"DROP SCHEMA {value(owner, 'SELECT pg_my_temp_schema()::regnamespace::text')} CASCADE")
        assert sqlstate(owner, "SELECT 1") == "57P01"


def test_dumps_and_backups_leave_them_out_and_they_end_with_their_instance(factory, tmp_path):
    cluster = pg.start(factory.cluster(1))
    with pg.connect(cluster[0]) as connection:
        connection.execute("CREATE TABLE lasting AS SELECT 1 AS id")
        connection.execute("CREATE TEMP TABLE fleeting (id SERIAL); INSERT INTO fleeting DEFAULT VALUES")
        connection.execute("CREATE VIEW fleeting_view AS SELECT * FROM lasting JOIN fleeting USING (id)")
        dump = subprocess.run(["pg_dump"], env=pg.environment(cluster[0]), capture_output=True, text=True, check=True)
        assert "lasting" in dump.stdout and "fleeting" not in dump.stdout and "pg_temp" not in dump.stdout
        back_up(cluster[0], tmp_path / "backup")
        cluster[0].kill()
    assert not any(b"fleeting" in file.read_bytes() for file in (tmp_path / "backup").iterdir())
    wait_dropped(cluster.start()[0])
    other = factory.cluster(1).start()[0]
    succeed("restore", tmp_path / "backup", cli.address(other))
    assert other.sql("SELECT id FROM lasting") == [[1]]


def test_rows_survive_a_failover_and_end_with_an_expelled_instance(factory):
    cluster = pg.start(factory.cluster(3, replication_factor=3))
    cluster.wait_in_sync()
    master = cluster.master_of("default_1")
    survivor = next(instance for instance in cluster if instance is not master)
    with pg.connect(master) as lost, pg.connect(survivor) as kept:
        for connection in (lost, kept):
            connection.execute("CREATE TEMP TABLE own AS SELECT 1 AS id")
        master.kill()
        survivor.wait_for_failover("default_1", master)
        assert value(kept, "SELECT id FROM own") == 1
        survivor.call("expel", master.name)
        wait_until(lambda: len(survivor.sql(SCHEMAS)) == 1, "the schema of the expelled instance to be dropped")
        assert value(kept, "SELECT id FROM own") == 1


def test_they_wait_for_format_14(factory):
    instance = pg.start(factory.cluster(1, env={"PICODATA_FORMAT": "13"}))[0]
    with pg.connect(instance) as connection, pytest.raises(psycopg.Error, match="upgraded"):
        connection.execute("CREATE TEMP TABLE own (id INT)")
    assert "upgraded" in expect_error("NOT_READY", instance.sql, "REVOKE TEMPORARY ON DATABASE test FROM PUBLIC")
    instance.sql("CREATE USER earlier PASSWORD 'a good password'")
    instance.stop()
    instance.env = {}
    instance.start()
    wait_until(lambda: instance.status()["format"] == FORMAT, "the new format")
    with pg.connect(instance) as connection:
        connection.execute("CREATE TEMP TABLE own (id INT)")
        assert value(connection, "SELECT has_database_privilege('earlier', current_database(), 'TEMP')") is False
        connection.execute("GRANT TEMPORARY ON DATABASE test TO PUBLIC")
        assert value(connection, "SELECT has_database_privilege('earlier', current_database(), 'TEMP')") is True
