"""Sequences: the end of leases on all instances, the values of a session, and privileges."""

import psycopg
import pytest

from harness import pg

PASSWORD = "the Passw0rd of a clerk"


def value(connection, text):
    return connection.execute(text).fetchone()[0]


@pytest.mark.parametrize(
    "change",
    [
        "SELECT setval('leased_id_seq', 5000, false)",
        "ALTER SEQUENCE leased_id_seq RESTART 5000",
        "ALTER TABLE leased ALTER id RESTART 5000",
    ],
)
def test_no_instance_uses_an_older_lease_after_a_change(pg_cluster, conn, change):
    insert = "INSERT INTO leased DEFAULT VALUES RETURNING id"
    conn.execute("CREATE TABLE leased (id INT GENERATED ALWAYS AS IDENTITY (CACHE 100) PRIMARY KEY)")
    try:
        with pg.connect(pg_cluster[1]) as other:
            assert (value(conn, insert), value(other, insert)) == (1, 101)
            conn.execute(change)
            assert (value(other, insert), value(conn, insert)) == (5000, 5100)
    finally:
        conn.execute("DROP TABLE leased")


def assert_no_value_yet(both):
    # PostgreSQL describes the result of a simple query before it runs it, and picodata only once it has succeeded.
    for text in ("SELECT lastval()", "SELECT currval('other')"):
        found = both.compare(lambda client, text=text: [it for it in client.query(text) if it.type != "T"], text)
        assert found == ["E ERROR 55000", "Z I"]


def test_currval_and_lastval_follow_the_session(both):
    both.query("CREATE TABLE counted (id SERIAL PRIMARY KEY)", "CREATE TABLE keyless (v INT)", "CREATE SEQUENCE other")
    try:
        assert_no_value_yet(both)
        both.query("INSERT INTO counted DEFAULT VALUES", "INSERT INTO keyless VALUES (1)")
        assert both.query("SELECT lastval()")[1] == "D 1"
        both.query(
            "SELECT nextval('other'), nextval('other'), currval('other'), lastval()",
            "SELECT currval(pg_get_serial_sequence('counted', 'id'))",
            "SELECT id FROM counted WHERE id = currval('counted_id_seq')",
            "SELECT setval('counted_id_seq', 50), currval('counted_id_seq'), lastval()",
            "SELECT setval('counted_id_seq', 60, false), currval('counted_id_seq')",
            "BEGIN; INSERT INTO counted DEFAULT VALUES; ROLLBACK",
        )
        assert both.query("SELECT lastval()")[1] == "D 60"
        both.query("DISCARD SEQUENCES")
        assert_no_value_yet(both)
    finally:
        both.query("DROP TABLE counted, keyless", "DROP SEQUENCE other")


def test_the_names_in_a_dump_have_their_schema(both):
    both.query("CREATE TABLE public.restored (a INT NOT NULL, b INT NOT NULL)")
    try:
        found = both.query(
            "CREATE SEQUENCE public.of_a AS integer START WITH 1 INCREMENT BY 1 NO MINVALUE NO MAXVALUE CACHE 1",
            "ALTER SEQUENCE public.of_a OWNED BY public.restored.a",
            "ALTER TABLE ONLY public.restored ALTER COLUMN a SET DEFAULT nextval('public.of_a'::regclass)",
            "ALTER TABLE public.restored ALTER COLUMN b ADD GENERATED ALWAYS AS IDENTITY (SEQUENCE NAME public.of_b)",
            "SELECT pg_catalog.setval('public.of_a', 7, true), pg_catalog.setval('public.of_b', 9, false)",
            "SELECT pg_get_serial_sequence('public.restored', 'a'), pg_get_serial_sequence('restored', 'b')",
            "INSERT INTO restored DEFAULT VALUES RETURNING a * 10 + b AS digits",
        )
        assert found[1] == "D 89"
    finally:
        both.query("DROP TABLE restored")


def test_setval_needs_a_transaction_that_may_write(conn):
    conn.execute("CREATE SEQUENCE untouched")
    conn.execute("BEGIN READ ONLY")
    with pytest.raises(psycopg.errors.ReadOnlySqlTransaction):
        conn.execute("SELECT setval('untouched', 5)")
    conn.execute("ROLLBACK")
    assert value(conn, "SELECT nextval('untouched')") == 1


def test_nextval_needs_a_transaction_that_may_write_only_on_the_port(pg_cluster, conn):
    conn.execute("CREATE SEQUENCE unread")
    conn.execute("BEGIN READ ONLY")
    with pytest.raises(psycopg.errors.ReadOnlySqlTransaction):
        conn.execute("SELECT nextval('unread')")
    conn.execute("ROLLBACK")
    options = {"transaction": pg_cluster[0].call("sql", "BEGIN READ ONLY")["transaction"]}
    assert pg_cluster[0].call("sql", "SELECT nextval('unread')", [], options)["rows"] == [[1]]
    pg_cluster[0].call("sql", "COMMIT", [], options)


def test_the_sequence_of_a_column_has_its_own_privileges_and_the_owner_of_its_table(pg_cluster, conn):
    conn.execute(f"CREATE USER clerk PASSWORD '{PASSWORD}'")
    conn.execute("CREATE TABLE guarded (id SERIAL PRIMARY KEY)")
    take, move = "SELECT nextval('guarded_id_seq')", "SELECT setval('guarded_id_seq', 9)"
    restart = "ALTER SEQUENCE guarded_id_seq RESTART"
    with pg.connect(pg_cluster[1], user="clerk", password=PASSWORD) as clerk:
        for text, grant in [
            (take, "GRANT USAGE ON ALL SEQUENCES IN SCHEMA public TO clerk"),
            (move, "GRANT UPDATE ON TABLE guarded_id_seq TO clerk"),
            (restart, "ALTER TABLE guarded OWNER TO clerk"),
        ]:
            with pytest.raises(psycopg.errors.InsufficientPrivilege):
                clerk.execute(text)
            conn.execute(grant)
            clerk.execute(text)
    assert value(conn, "SELECT sequenceowner FROM pg_sequences WHERE sequencename = 'guarded_id_seq'") == "clerk"
    with pytest.raises(psycopg.errors.FeatureNotSupported):
        conn.execute("ALTER SEQUENCE guarded_id_seq OWNER TO admin")
    conn.execute("DROP OWNED BY clerk")
    conn.execute("DROP USER clerk")


def test_only_iproto_can_take_the_generated_name_of_a_sequence(pg_cluster, conn):
    db = pg_cluster[0]
    db.sql("CREATE TABLE beside (id SERIAL PRIMARY KEY)")
    with pytest.raises(psycopg.Error, match="exists"):
        conn.execute("CREATE SEQUENCE beside_id_seq")
    db.sql("CREATE SEQUENCE beside_id_seq START 1000")
    assert db.sql("SELECT nextval('beside_id_seq')") == [[1000]]
    assert db.sql("INSERT INTO beside DEFAULT VALUES RETURNING id") == [[1]]
    assert value(conn, "SELECT pg_get_serial_sequence('beside', 'id')") == "public.beside_id_seq1"
