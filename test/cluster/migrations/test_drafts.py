"""Schema changes in a transaction: what other sessions see and wait for, and how they meet other features."""

import psycopg
import pytest

from harness import pg
from migrations.sessions import connect, sqlstate
from pg.waits import Background, value

PASSWORD = "long enough 1A"


@pytest.mark.parametrize("end, expected", [("COMMIT", (1, "one", 7)), ("ROLLBACK", (1, 1))])
def test_others_see_all_of_a_migration_or_nothing(sessions, end, expected):
    migrator, reader, observer, _ = sessions
    migrator.execute("""BEGIN; CREATE TABLE w (id SERIAL PRIMARY KEY); INSERT INTO w DEFAULT VALUES;
        ALTER TABLE t ADD x INT DEFAULT 7, ALTER v TYPE TEXT; UPDATE t SET v = 'one'""")
    assert sqlstate(observer, "TABLE w") == "42P01"
    assert value(observer, "SELECT count(*) FROM information_schema.columns WHERE table_name = 't'") == 2
    query = Background(reader, "SELECT * FROM t WHERE id = 1", observer, "relation")
    migrator.execute(end)
    assert query.result().fetchall() == [expected]


def test_a_migration_waits_for_open_transactions_and_keeps_its_row_locks(sessions):
    migrator, writer, observer, _ = sessions
    writer.execute("BEGIN; UPDATE t SET v = 0")
    migrator.execute("BEGIN; UPDATE u SET v = 0 WHERE id = 1")
    change = Background(migrator, "ALTER TABLE t ALTER v TYPE TEXT", observer, "relation")
    writer.execute("INSERT INTO t VALUES (21, 0); COMMIT")
    change.result()
    assert value(migrator, "SELECT count(*) FROM t WHERE v = '0'") == 21
    assert sqlstate(writer, "SELECT * FROM u WHERE id = 1 FOR UPDATE NOWAIT") == "55P03"


@pytest.mark.parametrize(
    "change",
    ["CREATE INDEX ON t (v)", "CREATE UNIQUE INDEX ON t ((v + 1))", "ALTER TABLE u ADD FOREIGN KEY (v) REFERENCES t"],
)
def test_a_table_can_be_read_while_it_gets_an_index_or_a_reference(cluster, sessions, change):
    migrator, before, during, plain = sessions
    before.execute("BEGIN ISOLATION LEVEL REPEATABLE READ; TABLE t")
    migrator.execute(f"BEGIN; INSERT INTO t VALUES (21, 21); {change}")
    during.execute("BEGIN ISOLATION LEVEL REPEATABLE READ")
    for _ in range(2):
        for reader in before, during, plain:
            for executor in "auto", "datafusion":
                reader.execute(f"SET picodata.executor = {executor}")
                assert value(reader, "SELECT count(*) FROM t WHERE v > 10") == 10
        assert len(cluster[3].call("crud.select", "t", None, {"first": 99})["rows"]) == 20
        migrator.execute("ROLLBACK")


@pytest.mark.parametrize("begin", ["BEGIN; ", ""])
@pytest.mark.parametrize("end", ["COMMIT", "ROLLBACK"])
def test_a_second_creator_of_a_name_waits_and_others_do_not(sessions, begin, end):
    first, second, other, _ = sessions
    first.execute("BEGIN; CREATE TABLE w (a SERIAL); INSERT INTO w DEFAULT VALUES")
    other.execute("ALTER TABLE t ADD x SERIAL")
    other.execute("BEGIN; CREATE TEMP TABLE mine (a SERIAL); DROP TABLE u; COMMIT")
    creation = Background(second, f"{begin}CREATE TABLE IF NOT EXISTS w (a INT)", other, "relation")
    first.execute(f"INSERT INTO w DEFAULT VALUES; {end}")
    creation.result()
    assert sorted(second.execute("TABLE w")) == ([(1,), (2,)] if end == "COMMIT" else [])


def test_a_type_that_a_draft_uses_cannot_be_dropped(sessions):
    first, second, observer, _ = sessions
    first.execute("CREATE TYPE mood AS ENUM ('sad')")
    first.execute("BEGIN; CREATE TABLE w (m mood)")
    drop = Background(second, "DROP TYPE mood", observer, "relation")
    first.execute("COMMIT")
    assert drop.sqlstate() == "2BP01"


@pytest.mark.parametrize("level", ["REPEATABLE READ", "SERIALIZABLE"])
@pytest.mark.parametrize(
    "constraint, expected",
    [("UNIQUE (v)", "23505"), ("CHECK (id < 21)", "23514"), ("FOREIGN KEY (id) REFERENCES u", "23503")],
)
def test_a_constraint_is_checked_against_rows_that_the_snapshot_lacks(sessions, level, constraint, expected):
    migrator, writer = sessions[:2]
    migrator.execute(f"BEGIN ISOLATION LEVEL {level}; TABLE t; SAVEPOINT s")
    writer.execute("INSERT INTO t VALUES (21, 1)")
    assert sqlstate(migrator, f"ALTER TABLE t ADD {constraint}") == expected
    migrator.execute("ROLLBACK TO s")
    assert value(migrator, "SELECT count(*) FROM t") == 20


@pytest.mark.parametrize("engine", ["memtx", "vinyl"])
def test_rows_may_break_the_constraints_that_their_transaction_drops(sessions, engine):
    db, other = sessions[:2]
    db.execute(f"CREATE TABLE w (a INT, b INT, c INT NOT NULL, PRIMARY KEY (a, b)) USING {engine} DISTRIBUTED BY (a)")
    db.execute("BEGIN; CREATE UNIQUE INDEX one ON w (a, c); ROLLBACK")
    other.execute("INSERT INTO w VALUES (1, 1, 1), (1, 2, 1)")
    db.execute("DELETE FROM w WHERE b = 2; CREATE UNIQUE INDEX one ON w (a, c)")
    assert sqlstate(other, "INSERT INTO w VALUES (1, 2, 1)") == "23505"
    db.execute("DROP INDEX one; ALTER TABLE w ALTER c DROP NOT NULL; INSERT INTO w VALUES (1, 2, 1), (1, 3, NULL)")
    assert sorted(other.execute("SELECT b, c FROM w")) == [(1, 1), (2, 1), (3, None)]


def test_a_deferred_check_is_not_lost_with_the_space_of_its_table(sessions):
    db, conversion = sessions[0], "ALTER TABLE u ALTER x TYPE TEXT"
    db.execute("ALTER TABLE u ADD x INT, ADD FOREIGN KEY (v) REFERENCES t DEFERRABLE INITIALLY DEFERRED")
    db.execute("BEGIN; INSERT INTO u VALUES (21, 21); SAVEPOINT s")
    assert sqlstate(db, conversion) == "55006"
    db.execute(f"ROLLBACK TO s; INSERT INTO t VALUES (21); {conversion}; ROLLBACK TO s")
    assert sqlstate(db, "COMMIT") == "23503"


def test_restart_identity_is_rolled_back(sessions):
    db, other, observer, _ = sessions
    db.execute("CREATE TABLE w (id SERIAL PRIMARY KEY); INSERT INTO w VALUES (DEFAULT), (DEFAULT)")
    db.execute("BEGIN; TRUNCATE w RESTART IDENTITY")
    assert value(db, "INSERT INTO w DEFAULT VALUES RETURNING id") == 1
    taken = Background(other, "SELECT nextval('w_id_seq')", observer, "relation")
    db.execute("ROLLBACK")
    assert 2 < taken.result().fetchone()[0] < value(db, "INSERT INTO w DEFAULT VALUES RETURNING id")


def test_users_and_grants_take_effect_at_the_commit(cluster, sessions):
    db = sessions[0]
    setup = (
        f"CREATE USER clerk PASSWORD '{PASSWORD}'; GRANT SELECT ON t TO clerk; GRANT CREATE ON SCHEMA public TO clerk"
    )
    db.execute(f"BEGIN; {setup}")
    with pytest.raises(psycopg.OperationalError):
        pg.connect(cluster[1], user="clerk", password=PASSWORD)
    db.execute(f"ROLLBACK; {setup}")
    cluster[3].connect("clerk", PASSWORD).close()
    with connect(cluster[2], user="clerk", password=PASSWORD) as clerk:
        assert sqlstate(clerk, "SELECT 1; DROP TABLE t") == "42501"
        clerk.execute("BEGIN; CREATE TABLE w AS TABLE t; ALTER TABLE w ADD PRIMARY KEY (id)")
        assert value(clerk, "SELECT count(*) FROM w") == 20
        # A revocation does not wait for a draft that needs the privilege.
        db.execute("REVOKE CREATE ON SCHEMA public FROM clerk")
        assert sqlstate(clerk, "COMMIT") == "40001"
    assert sqlstate(db, "TABLE w") == "42P01"


def test_triggers_and_procedures_work_before_their_commit(sessions):
    db = sessions[0]
    db.execute("""BEGIN; CREATE SCHEMA audit; CREATE TABLE audit.log (id INT PRIMARY KEY);
        CREATE PROCEDURE note(n INT) LANGUAGE sql AS 'INSERT INTO audit.log VALUES (n)';
        CREATE FUNCTION noted() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN CALL note(OLD.id); RETURN OLD; END';
        CREATE TRIGGER noted BEFORE DELETE ON t FOR EACH ROW EXECUTE FUNCTION noted();
        CALL note(0); DELETE FROM t WHERE id = 1""")
    with db.cursor().copy("COPY audit.log FROM STDIN") as copy:
        copy.write_row([2])
    assert sorted(db.execute("TABLE audit.log")) == [(0,), (1,), (2,)]
    db.execute("ROLLBACK; DELETE FROM t WHERE id = 1")
    assert sqlstate(db, "CALL note(0)") == "42883"


def test_a_block_commits_its_schema_changes_where_it_says(sessions):
    db = sessions[0]
    assert (
        sqlstate(db, "DO $$ BEGIN DROP TABLE t; COMMIT; DROP TABLE u; ROLLBACK; TRUNCATE u; PERFORM 1 / 0; END $$")
        == "22012"
    )
    assert (sqlstate(db, "TABLE t"), value(db, "SELECT count(*) FROM u")) == ("42P01", 20)


def test_temporary_tables_follow_their_transaction(sessions):
    db = sessions[0]
    db.execute("BEGIN; CREATE TEMP TABLE t (a INT); ROLLBACK")
    db.execute("CREATE TEMP TABLE t ON COMMIT DROP AS SELECT 1 a; CREATE TEMP TABLE kept AS TABLE t")
    db.execute("BEGIN; UPDATE kept SET a = 2; ALTER TABLE kept ALTER a TYPE TEXT; DROP TABLE kept; ROLLBACK")
    assert db.execute("SELECT count(*), max(a) FROM t, kept").fetchone() == (20, 1)


@pytest.mark.parametrize(
    "change",
    [
        "CREATE INDEX CONCURRENTLY ON t (v)",
        "CREATE TABLE w (id INT PRIMARY KEY) DISTRIBUTED GLOBALLY",
        "CREATE TIER cold",
    ],
)
def test_a_change_that_cannot_be_rolled_back_is_refused(sessions, change):
    assert sqlstate(sessions[0], f"DELETE FROM t; {change}") == "25001"
    assert value(sessions[0], "SELECT count(*) FROM t") == 20


@pytest.mark.parametrize("change", ["CREATE INDEX ON t (v)", "CREATE TABLE w (id INT REFERENCES t)"])
def test_rows_can_be_locked_beside_a_change_that_only_blocks_writers(sessions, change):
    migrator, reader = sessions[:2]
    reader.execute("BEGIN; SELECT * FROM t WHERE id = 1 FOR UPDATE")
    migrator.execute(f"BEGIN; {change}")
    assert value(reader, "SELECT v FROM t WHERE id = 2 FOR UPDATE NOWAIT") == 2
    assert reader.execute("SELECT v FROM t WHERE v > 10 FOR SHARE").rowcount == 10
    migrator.execute("COMMIT")
    reader.execute("UPDATE t SET v = 0 WHERE id = 2; COMMIT")
    assert value(migrator, "SELECT id FROM t WHERE v = 0") == 2


@pytest.mark.parametrize("prefix", ["", "SELECT 1; "])
@pytest.mark.parametrize("step, expected", [(1, "42703"), (-1, "2BP01")])
def test_a_view_and_the_removal_of_its_column_exclude_each_other(sessions, prefix, step, expected):
    first, second, observer, _ = sessions
    earlier, later = ["ALTER TABLE t DROP v", "CREATE VIEW seen AS SELECT v FROM t"][::step]
    first.execute(f"BEGIN; {earlier}")
    waiting = Background(second, prefix + later, observer, "relation")
    first.execute("COMMIT")
    assert waiting.sqlstate() == expected


def test_a_change_may_follow_a_setting_in_one_text(sessions):
    sessions[0].execute("SET lock_timeout = '7s'; CREATE TABLE w (id INT)")
    assert sqlstate(sessions[0], "SET lock_timeout = '8s'; CREATE TABLE w (id INT)") == "42P07"
    assert sessions[0].execute("SHOW lock_timeout").fetchall() == [("7s",)]
