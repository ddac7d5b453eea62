"""CURRENT_USER and `current_setting` in a view or a default mean the session that reads or writes."""

import contextlib

import pytest
import tarantool

from harness import pg
from pg.comparison import assert_same, execute_in_both, outcome

PASSWORD = "long enough"
SETUP = f"""CREATE USER ann PASSWORD '{PASSWORD}';
CREATE TABLE notes (id int PRIMARY KEY, author text DEFAULT current_user, login varchar(30) DEFAULT session_user || '!',
    tenant int DEFAULT current_setting('app.tenant', true)::int);
CREATE VIEW own AS SELECT id FROM notes WHERE author = current_user;
CREATE FUNCTION add_note(n int) RETURNS void LANGUAGE sql SECURITY DEFINER AS 'INSERT INTO notes (id) VALUES (n)';
GRANT EXECUTE ON FUNCTION add_note TO ann; GRANT INSERT, UPDATE, SELECT ON notes TO ann; GRANT SELECT ON own TO ann"""


def test_each_session_gets_its_own_values(pg_cluster, conn):
    conn.execute(SETUP)
    with pg.connect(pg_cluster[1], user="ann", password=PASSWORD) as ann:
        ann.execute("SET app.tenant = 7")
        for number in 1, 2, 3:
            conn.execute("INSERT INTO notes (id) VALUES (%s)", [number], prepare=True)
            ann.execute("INSERT INTO notes (id) VALUES (%s)", [10 + number], prepare=True)
        ann.execute("SELECT add_note(20)")
        with ann.cursor().copy("COPY notes (id) FROM STDIN") as copy:
            copy.write_row([21])
        ann.execute("UPDATE notes SET author = DEFAULT WHERE id = 3")
        with contextlib.closing(pg_cluster[0].connect("ann", PASSWORD)) as iproto:
            iproto.call("picodata.sql", "INSERT INTO notes (id) VALUES (22)")
            with pytest.raises(tarantool.error.DatabaseError, match="only in a query of a PostgreSQL client"):
                iproto.call("picodata.sql", "SELECT * FROM own")
        query = "SELECT author, login, tenant, array_agg(id ORDER BY id) FROM notes GROUP BY 1, 2, 3 ORDER BY 4"
        assert conn.execute(query).fetchall() == [
            ("admin", "admin!", None, [1, 2]),
            ("ann", "admin!", None, [3]),
            ("ann", "ann!", 7, [11, 12, 13, 21]),
            ("admin", "ann!", 7, [20]),
            ("ann", "ann!", None, [22]),
        ]
        for _ in range(3):
            assert [it.execute("SELECT count(*) FROM own").fetchone() for it in (conn, ann)] == [(3,), (6,)]


def test_an_added_column_gives_the_existing_rows_the_value_of_the_session(pair):
    execute_in_both(pair, "CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1), (2); SET app.tenant = 7")
    execute_in_both(
        pair,
        """ALTER TABLE t ADD author text NOT NULL DEFAULT current_user, ADD home text DEFAULT current_schema(),
        ADD tenant int DEFAULT current_setting('app.tenant')::int,
        ADD tag text DEFAULT current_setting('app.tag', true)""",
    )
    execute_in_both(pair, "SET app.tenant = 8; SET app.tag = 'new'; INSERT INTO t (id) VALUES (3)")
    assert_same(
        pair,
        [
            "SELECT id, author = current_user, home = current_schema(), tenant, tag FROM t ORDER BY id",
            "ALTER TABLE t ADD IF NOT EXISTS tenant int DEFAULT current_setting('app.missing')::int",
            "ALTER TABLE t ADD missing text NOT NULL DEFAULT current_setting('app.missing', true)",
            "ALTER TABLE t ADD short varchar(2) DEFAULT current_setting('app.tag')",
        ],
    )


@pytest.mark.parametrize(
    "column, state",
    [
        ("u text CHECK (u = current_user)", "0A000"),
        ("u text GENERATED ALWAYS AS (current_setting('app.tenant')) STORED", "0A000"),
        ("u int DEFAULT current_user", "42804"),
    ],
)
def test_other_definitions_cannot_read_the_session(conn, column, state):
    assert outcome(conn, f"CREATE TABLE refused (id int PRIMARY KEY, {column})") == state


def test_the_default_of_a_domain_reads_the_session_that_writes(pg_cluster, pair):
    execute_in_both(
        pair,
        """CREATE DOMAIN origin AS text DEFAULT current_schema();
        CREATE DOMAIN tenant AS int;
        CREATE DOMAIN is_own AS bool DEFAULT (current_user = session_user);
        CREATE TABLE t (id int PRIMARY KEY, origin origin, tenant tenant, is_own is_own);
        ALTER DOMAIN tenant SET DEFAULT current_setting('app.tenant')::int;
        ALTER DOMAIN tenant SET NOT NULL;
        SET app.tenant = 7;
        INSERT INTO t (id) VALUES (1);
        ALTER TABLE t ADD later tenant;
        SET app.tenant = 8;
        SET search_path = public, compared;
        INSERT INTO t (id) VALUES (2)""",
    )
    assert_same(pair, ["TABLE t ORDER BY id"])
    pg_cluster[0].sql("CREATE TABLE compared.u (id INT PRIMARY KEY, origin compared.origin)")
    pair[0].execute("SET search_path = compared")
    assert outcome(pair[0], "INSERT INTO u (id) VALUES (1) RETURNING origin") == [[b"compared"]]
