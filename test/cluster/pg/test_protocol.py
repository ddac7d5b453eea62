"""The simple and extended query protocols, and prepared statements. `both` compares each answer with PostgreSQL's."""

import struct

import psycopg
import pytest

from harness import pg
from pg.conversation import summaries
from pg.waits import value

ALL = "SELECT id, v FROM t ORDER BY id"
BY_ID = "SELECT v FROM t WHERE id = $1"
INSERT = "INSERT INTO t VALUES ($1, $2)"
INT8 = 20


def test_simple_queries_return_rows_and_tags(both):
    assert both.query("SELECT v FROM t WHERE id = 2") == ["T v:25", "D b", "C SELECT 1", "Z I"]
    both.query(
        "",
        " ; -- nothing",
        "SELECT v FROM t WHERE id = 9",
        "VALUES (1, NULL::text)",
        "INSERT INTO t VALUES (4, 'd'), (5, NULL) ",
        "UPDATE t SET v = 'e' WHERE id = 5 RETURNING id, v",
        "INSERT INTO t VALUES (5, '') ON CONFLICT DO NOTHING",
        "DELETE FROM t WHERE id > 3",
        "WITH a AS (SELECT id FROM t) SELECT count(*) FROM a",
        "SELECT ';' AS a; /* ; */ SELECT $$;$$ AS b;; SHOW standard_conforming_strings",
    )


def test_schema_changes_have_their_tags(both):
    both.query(
        "CREATE TABLE tags (id INT PRIMARY KEY)",
        "ALTER TABLE tags ADD COLUMN v INT",
        "CREATE INDEX tags_v ON tags (v)",
        "COMMENT ON TABLE tags IS 'a'",
        "CREATE VIEW tagged AS SELECT id FROM tags",
        "CREATE USER tagger",
        "GRANT SELECT ON tags TO tagger",
        "REVOKE SELECT ON tags FROM tagger",
        "TRUNCATE tags",
        "DROP USER tagger; DROP VIEW tagged; DROP INDEX tags_v; DROP TABLE tags",
    )


def test_an_error_ends_a_query_and_undoes_its_statements(both):
    failed = both.query("INSERT INTO t VALUES (4, 'd'); INSERT INTO t VALUES (1, 'a'); INSERT INTO t VALUES (5, 'e')")
    assert failed == ["C INSERT 0 1", "E ERROR 23505", "Z I"]
    both.query(ALL, "SELECT v FROM t WHERE id = $1")


def test_the_position_of_an_error_counts_from_the_start_of_the_message(both):
    for text in ("SELECT 'é'; SELECT v FROM t WHERE * 2", " /* é */ PREPARE p AS SELECT v FROM t WHERE * 2"):
        [error] = [message for message in both.ours.query(text) if message.type == "E"]
        assert int(error.fields["P"]) == text.rindex("*") + 1


def test_a_statement_is_described_before_it_has_values(both):
    both.parse(BY_ID, "s")
    both.describe("S", "s")
    assert both.flush(3) == ["1", "t 23", "T v:25"]
    for key in ("1", "9", None):
        both.bind([key], "s")
        both.execute()
    both.bind([struct.pack("!i", 2)], "s", formats=[1], result_formats=[1])
    both.describe()
    both.execute()
    both.close_object("S", "s")
    both.close_object("S", "never made")
    both.close_object("P", "never made")
    both.sync()


@pytest.mark.parametrize("text", ["", "-- a", "BEGIN", "SET application_name = 'a'", "SHOW TimeZone", "DELETE FROM t;"])
def test_any_statement_can_be_prepared(both, text):
    both.parse(text)
    both.describe("S")
    both.bind()
    both.describe()
    both.execute()
    both.sync()


def test_each_column_has_its_own_format(both):
    both.parse("SELECT id, v, id AS again FROM t WHERE id = $1", types=[INT8])
    both.bind([struct.pack("!q", 3)], formats=[1], result_formats=[1, 0, 0])
    both.describe("S")
    both.describe()
    both.execute()
    both.sync()


MISTAKES = {
    "two statements": lambda c: c.parse("SELECT 1; SELECT 2"),
    "an unknown table": lambda c: c.parse("SELECT * FROM nothing"),
    "a syntax error": lambda c: c.parse("SELEC 1"),
    "a statement's name twice": lambda c: c.parse(ALL, "s"),
    "an unknown statement": lambda c: c.bind([], "nothing"),
    "no unnamed statement": lambda c: c.describe("S"),
    "too few values": lambda c: c.bind([], "s"),
    "too many formats": lambda c: c.bind(["1"], "s", formats=[0, 0]),
    "too many result formats": lambda c: c.bind(["1"], "s", result_formats=[0, 0]),
    "an unknown format": lambda c: c.bind(["1"], "s", formats=[2]),
    "an invalid value": lambda c: c.bind(["one"], "s"),
    "a value out of range": lambda c: c.bind(["3000000000"], "s"),
    "a portal's name twice": lambda c: [c.bind(["1"], "s", "p") for _ in range(2)],
    "an unknown portal": lambda c: c.execute("nothing"),
    "describing an unknown portal": lambda c: c.describe("P", "nothing"),
}


def test_after_an_error_all_up_to_sync_is_skipped(both):
    both.parse(BY_ID, "s")
    both.sync()
    for name, mistake in MISTAKES.items():
        both.query("SELECT 1 AS one")
        mistake(both)
        both.run(INSERT, "4", "d")
        both.send("Q", pg.string("DELETE FROM t"))
        assert both.sync()[-2].startswith("E ERROR"), name
    both.query(ALL)


def test_an_error_arrives_before_its_sync_is_sent(both):
    both.run(INSERT, "1", "again")
    assert both.flush(4)[-1] == "E ERROR 23505"
    both.sync()


def test_a_pipeline_is_one_transaction_up_to_its_sync(both):
    for keys in (["4", "5", "1", "6"], ["7", "8"]):
        for key in keys:
            both.run(INSERT, key, "x")
        both.sync()
    assert len(both.query(ALL)) == 3 + 5


def test_a_pipeline_commits_at_sync_and_not_at_flush(both, conn):
    both.run(INSERT, "4", "d")
    both.flush(4)
    assert value(conn, "SELECT count(*) FROM t") == 3
    both.sync()
    assert value(conn, "SELECT count(*) FROM t") == 4


def test_many_syncs_in_one_write_are_answered_in_order(both):
    both.parse(INSERT, "s")
    keys = [str(4 + number // 2) for number in range(100)]
    for key in keys:
        both.bind([key, "x"], "s")
        both.execute()
        both.send("S")
    answers = [both.compare(pg.RawClient.until_ready, key)[-2] for key in keys]
    assert answers == ["C INSERT 0 1", "E ERROR 23505"] * 50


def test_the_unnamed_statement_lasts_until_the_next_one_or_a_query(both):
    for text in (BY_ID, "SELECT id FROM t WHERE id = $1", BY_ID):
        both.run(text, "1")
        both.sync()
        both.bind(["2"])
        both.execute()
        both.sync()
    both.query(ALL)
    both.bind(["2"])
    assert both.sync() == ["E ERROR 26000", "Z I"]


def test_a_change_of_rows_runs_once(both):
    both.run(INSERT, "4", "d")
    both.execute()
    assert both.sync()[-2] == "E ERROR 55000"
    both.parse("UPDATE t SET v = 'x' RETURNING v")
    both.bind()
    both.execute(rows_max=1)
    both.sync()
    both.query(ALL)


def test_prepare_execute_and_deallocate(both):
    both.query(f"PREPARE p AS {BY_ID}", "PREPARE i (bigint, text) AS " + INSERT, "PREPARE q AS " + ALL)
    assert both.query("EXECUTE p (1 + 1)") == ["T v:25", "D b", "C SELECT 1", "Z I"]
    both.query("EXECUTE p ('3')", "EXECUTE p (NULL)", "EXECUTE p (1.6)", "EXECUTE p (-1)", "EXECUTE p ('x')")
    both.query("EXECUTE i (4, 'a, ''b''')", "EXECUTE i (5, true)", "EXECUTE i (6, (ARRAY['x', 'y'])[2])", "EXECUTE q")
    both.query("EXECUTE p", "EXECUTE p (1, 2)", "EXECUTE p ()", "EXECUTE nothing", "PREPARE p AS SELECT 1")
    both.query("BEGIN", "PREPARE kept AS " + ALL, "ROLLBACK", "EXECUTE kept")
    both.query("DEALLOCATE p", "DEALLOCATE PREPARE p", "DEALLOCATE ALL", "EXECUTE q")


def test_sql_and_the_protocol_share_their_statements(both):
    both.query(f"PREPARE p AS {BY_ID}")
    both.parse(BY_ID, "s", [INT8])
    both.bind(["1"], "p")
    both.execute()
    both.run("EXECUTE s (2)")
    both.sync()
    listed = "SELECT name, statement, parameter_types::text, from_sql FROM pg_prepared_statements ORDER BY name"
    assert len(both.query(listed)) == 3 + 2
    both.query("DEALLOCATE s", listed)


def test_discard_all_resets_the_session(both, conn):
    both.query("PREPARE p AS " + ALL, "DECLARE c CURSOR WITH HOLD FOR " + ALL, "SET application_name = 'a'")
    both.query("SELECT pg_try_advisory_lock(7)", "BEGIN", "DISCARD ALL", "ROLLBACK", "DISCARD PLANS", "DISCARD TEMP")
    assert value(conn, "SELECT pg_try_advisory_lock(7)") is False
    assert both.query("DISCARD ALL") == ["C DISCARD ALL", "S application_name", "Z I"]
    both.query("EXECUTE p", "FETCH c", "CLOSE ALL; UNLISTEN *; RESET ALL")
    assert value(conn, "SELECT pg_try_advisory_lock(7)") is True


def test_a_prepared_statement_follows_the_schema_but_keeps_its_result(both):
    both.query("CREATE TABLE changed (id INT PRIMARY KEY); INSERT INTO changed VALUES (1)")
    texts = {"all": "SELECT * FROM changed", "one": "SELECT id FROM changed"}
    for name, text in texts.items():
        both.parse(text, name)
    both.run(texts["all"])
    both.sync()

    def run(name):
        both.bind([], name)
        both.execute()
        return both.sync()[-2]

    both.query("ALTER TABLE changed ADD COLUMN v TEXT")
    assert [run("all"), run("one")] == ["E ERROR 0A000", "C SELECT 1"]
    both.run(texts["all"])
    assert "D 1 NULL" in both.sync()
    both.query("DROP TABLE changed")
    assert run("one") == "E ERROR 42P01"
    both.query("CREATE TABLE changed (id INT PRIMARY KEY)")
    assert [run("all"), run("one")] == ["C SELECT 0"] * 2
    both.query("DROP TABLE changed")


def test_a_text_that_is_parsed_again_gets_the_parameters_of_the_new_schema(conn, pg_cluster):
    text = "SELECT v FROM widened WHERE id = $1"
    conn.execute("CREATE TABLE widened (id INT PRIMARY KEY, v TEXT)")
    with pg.RawClient.logged_in(pg_cluster[0]) as client:

        def describe():
            client.describe("S")
            client.sync()
            return summaries(client.until_ready())[-3]

        client.parse(text)
        assert describe() == "t 23"
        conn.execute("DROP TABLE widened; CREATE TABLE widened (id BIGINT PRIMARY KEY, v TEXT)")
        assert describe() == "t 23"
        client.parse(text)
        assert describe() == "t 20"


def test_a_portal_that_was_bound_before_a_schema_change_writes_nothing(conn, pg_cluster):
    conn.execute("CREATE TABLE bound (id INT PRIMARY KEY)")
    with pg.RawClient.logged_in(pg_cluster[0]) as client:
        client.parse("INSERT INTO bound VALUES (1) RETURNING *")
        client.bind()
        client.flush()
        assert summaries([client.receive(), client.receive()]) == ["1", "2"]
        conn.execute("ALTER TABLE bound ADD COLUMN v INT")
        client.execute()
        client.sync()
        assert summaries(client.until_ready()) == ["E ERROR 0A000", "Z I"]
    assert value(conn, "SELECT count(*) FROM bound") == 0


@pytest.mark.parametrize(
    ("text", "named"),
    [
        ("SELECT lo_creat(-1)", "large objects"),
        ("SELECT pg_catalog.lo_get(1)", "large objects"),
        ("CREATE PUBLICATION p FOR ALL TABLES", "replication"),
        ("CREATE SUBSCRIPTION s CONNECTION '' PUBLICATION p", "replication"),
        ("SELECT * FROM pg_create_logical_replication_slot('a', 'b')", "replication"),
        ("PREPARE TRANSACTION 'a'", "PREPARE TRANSACTION"),
    ],
)
def test_missing_features_are_refused_by_name(conn, text, named):
    with pytest.raises(psycopg.errors.FeatureNotSupported, match=named):
        conn.execute(text)


def test_the_statements_of_a_session_are_limited(pg_cluster):
    with pg.RawClient.logged_in(pg_cluster[0]) as client:
        client.socket.sendall(b"".join(pg.frame("P", b"s%d\0BEGIN\0\0\0" % number) for number in range(10_001)))
        client.sync()
        assert summaries(client.until_ready()) == ["1"] * 10_000 + ["E ERROR 54000", "Z I"]
        assert summaries(client.query("DEALLOCATE s0; PREPARE p AS SELECT 1")) == ["C DEALLOCATE", "C PREPARE", "Z I"]
