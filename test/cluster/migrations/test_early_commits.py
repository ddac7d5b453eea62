"""By default, only a statement that cannot be rolled back commits the open transaction."""

import pytest

from harness import pg
from migrations.sessions import sqlstate


@pytest.mark.parametrize(
    "text, is_committed",
    [
        ("CREATE INDEX ON u (v)", False),
        ("CREATE INDEX CONCURRENTLY ON u (v)", True),
        ("CREATE TABLE w (id INT PRIMARY KEY) DISTRIBUTED GLOBALLY; ALTER TABLE u ADD g INT REFERENCES w", True),
        ("DO $$ BEGIN PERFORM 1; CREATE TABLE w (id INT PRIMARY KEY) DISTRIBUTED GLOBALLY; END $$", True),
        ("CREATE TEMP TABLE w (id INT); DISCARD TEMP; CREATE TEMP TABLE w (id INT)", True),
        ("DROP TIER IF EXISTS cold", True),
        ("CREATE OR REPLACE PROCEDURE in_lua() LANGUAGE lua AS $$ return $$; CALL in_lua()", True),
    ],
)
def test_the_rest_of_the_block_is_still_rolled_back(cluster, sessions, text, is_committed):
    with pg.connect(cluster[1]) as db:
        severities = set()
        db.add_notice_handler(lambda notice: severities.add(notice.severity))
        db.execute("BEGIN; ALTER TABLE t ADD x INT; UPDATE u SET v = 0; SAVEPOINT s")
        db.execute(text)
        db.execute("DROP TABLE t; ROLLBACK TO s; DELETE FROM t; ROLLBACK")
    assert ("WARNING" in severities) == is_committed
    assert sqlstate(sessions[0], "SELECT x FROM t") == (None if is_committed else "42703")
    assert sessions[0].execute("SELECT count(*), max(u.v) = 0 FROM t JOIN u USING (id)").fetchone() == (
        20,
        is_committed,
    )


def test_the_query_of_a_new_table_can_call_lua(sessions):
    db = sessions[0]
    db.execute("CREATE PROCEDURE called() LANGUAGE lua AS $$ return 1 $$")
    db.execute("CREATE FUNCTION calls_lua() RETURNS int LANGUAGE plpgsql AS $$ BEGIN CALL called(); RETURN 7; END $$")
    db.execute("CREATE TABLE w AS SELECT calls_lua() AS n")
    assert db.execute("TABLE w").fetchall() == [(7,)]
    db.execute("DROP FUNCTION calls_lua; DROP PROCEDURE called")
