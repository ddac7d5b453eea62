"""DISABLE TRIGGER ALL turns off a table's end of its foreign keys."""

import functools
import subprocess

import pytest

from harness import pg
from migrations.sessions import connect, sqlstate
from migrations.side_by_side import compare, in_both_modes

TABLES = """
    CREATE TABLE p (id int PRIMARY KEY)
    CREATE TABLE c (id int PRIMARY KEY REFERENCES p ON DELETE CASCADE, other int REFERENCES p, n int UNIQUE)
    INSERT INTO p SELECT generate_series(1, 9)
    INSERT INTO c SELECT g, 9, g FROM generate_series(1, 5) g
"""
SCRIPTS = {
    "child": """
        INSERT INTO c VALUES (20) -- 23503
        ALTER TABLE c DISABLE TRIGGER USER
        INSERT INTO c VALUES (20) -- 23503
        ALTER TABLE c DISABLE TRIGGER ALL
        INSERT INTO c VALUES (20, 20), (21, 21)

        ALTER TABLE c ENABLE TRIGGER USER, ALTER CONSTRAINT c_other_fkey DEFERRABLE
        UPDATE c SET other = 30 WHERE id = 2
        INSERT INTO c VALUES (22, 22, 1) -- 23505
        DELETE FROM p WHERE id = 1
        DELETE FROM p WHERE id = 9 -- 23503
        ALTER TABLE c ENABLE TRIGGER ALL
        INSERT INTO c VALUES (22) -- 23503
        UPDATE c SET n = 7 WHERE id = 3""",
    "parent": """
        ALTER TABLE p DISABLE TRIGGER ALL
        DELETE FROM p WHERE id IN (1, 9)

        INSERT INTO c VALUES (20) -- 23503
        UPDATE p SET id = 30 WHERE id = 2
        ALTER TABLE p ENABLE TRIGGER ALL
        UPDATE c SET n = 7 WHERE id = 1
        DELETE FROM p WHERE id = 3""",
    "later_key": """
        ALTER TABLE p DISABLE TRIGGER ALL; ALTER TABLE c DISABLE TRIGGER ALL
        ALTER TABLE c ADD FOREIGN KEY (n) REFERENCES p

        INSERT INTO c VALUES (20, 20, 6)
        INSERT INTO c VALUES (21, 21, 21) -- 23503
        DELETE FROM p WHERE id = 6 -- 23503
        ALTER TABLE c DISABLE TRIGGER ALL
        INSERT INTO c VALUES (21, 21, 21)""",
}


@in_both_modes
@pytest.mark.parametrize("name", SCRIPTS)
def test_disabled_foreign_keys_have_postgresqls_results(cluster, server, name, in_transaction):
    compare(cluster, server, TABLES + SCRIPTS[name], in_transaction)


def test_copy_and_all_instances_follow_the_switch(sessions):
    sessions[0].execute("ALTER TABLE u ADD FOREIGN KEY (id) REFERENCES t")
    for first, word, state in (100, "DISABLE", None), (200, "ENABLE", "23503"), (300, "DISABLE", None):
        sessions[0].execute(f"ALTER TABLE u {word} TRIGGER ALL")
        assert {sqlstate(db, f"INSERT INTO u VALUES ({id})") for id, db in enumerate(sessions, first)} == {state}
    with sessions[1].cursor().copy("COPY u (id) FROM STDIN") as copy:
        copy.write("".join(f"{id}\n" for id in range(1000, 2000)))


def test_only_a_superuser_switches_foreign_keys(cluster, sessions):
    db = sessions[0]
    db.execute("CREATE USER ann PASSWORD 'ann-secret'; ALTER TABLE u OWNER TO ann")
    with connect(cluster[0], user="ann", password="ann-secret") as ann:
        ann.execute("ALTER TABLE u DISABLE TRIGGER ALL")
        db.execute("ALTER TABLE u ADD FOREIGN KEY (v) REFERENCES t")
        assert {sqlstate(ann, f"ALTER TABLE u {word} TRIGGER ALL") for word in ("ENABLE", "DISABLE")} == {"42501"}
        ann.execute("SET picodata.autocommit_before_ddl = on")
        messages = []
        ann.add_notice_handler(lambda notice: messages.append((notice.severity, notice.message_primary)))
        ann.execute("ALTER TABLE u DISABLE TRIGGER ALL")
        assert messages == [("WARNING", 'the foreign keys from and to table "u" stay in force')]
        assert sqlstate(ann, "INSERT INTO u VALUES (30, 30)") == "23503"
        db.execute("ALTER TABLE u DISABLE TRIGGER ALL")
        assert sqlstate(ann, "ALTER TABLE u ENABLE TRIGGER ALL") == "42501"


def test_a_dump_of_rows_restores_tables_that_reference_each_other(cluster, sessions):
    db = sessions[0]
    db.execute("ALTER TABLE u ADD FOREIGN KEY (v) REFERENCES t; ALTER TABLE t ADD FOREIGN KEY (v) REFERENCES u")
    run = functools.partial(subprocess.run, env=pg.environment(cluster[0]), stdout=subprocess.PIPE, check=True)
    archive = run(["pg_dump", "-Fc", "--table", "t|u"]).stdout
    for options in [], ["--single-transaction"]:
        db.execute("TRUNCATE t, u")
        run(["pg_restore", "-d", db.info.dbname, "--data-only", "--disable-triggers", *options], input=archive)
        assert db.execute("SELECT count(*) FROM t JOIN u USING (v)").fetchall() == [(20,)]
        assert sqlstate(db, "DELETE FROM t") == "23503"
