"""An open cursor forbids the same schema changes of its transaction as in PostgreSQL."""

import itertools

from migrations.sessions import sqlstate

CURSORS = [
    "DECLARE c CURSOR FOR TABLE t",
    "DECLARE c CURSOR WITH HOLD FOR SELECT * FROM u WHERE id IN (SELECT v FROM t); FETCH ALL c",
    "CREATE VIEW w AS SELECT id FROM t; DECLARE c CURSOR FOR TABLE w",
    "DECLARE c CURSOR FOR TABLE u",
    "DECLARE c CURSOR FOR TABLE t; CLOSE c",
    "SAVEPOINT s; DECLARE c CURSOR FOR TABLE t; ROLLBACK TO s",
    "DECLARE c CURSOR WITH HOLD FOR TABLE t; COMMIT; BEGIN",
]
CHANGES = [
    "ALTER TABLE t ADD x INT",
    "DROP TABLE t CASCADE",
    "TRUNCATE t",
    "CREATE INDEX ON t (v)",
    "ALTER TABLE t RENAME v TO x",
    "COMMENT ON TABLE t IS 'x'",
]


def outcome(connection, text):
    state = sqlstate(connection, text)
    connection.execute("ROLLBACK; CLOSE ALL")
    return state


def test_refusals_are_those_of_postgresql(sessions, server):
    with server.connect("cursors") as theirs:
        theirs.execute("CREATE TABLE t (id INT PRIMARY KEY, v INT); CREATE TABLE u (id INT PRIMARY KEY, v INT)")
        for cursor, change in itertools.product(CURSORS, CHANGES):
            text = f"BEGIN; {cursor}; {change}"
            expected = outcome(theirs, text)
            assert outcome(sessions[0], text) == expected, text
