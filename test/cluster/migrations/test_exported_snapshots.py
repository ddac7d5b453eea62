"""Transactions on any instances share a snapshot, by PostgreSQL's rules."""

import itertools
import subprocess

import pytest

from harness import pg
from migrations.sessions import sqlstate
from pg.waits import value

EXPORT = "SELECT pg_export_snapshot()"
LEVELS = ["READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"]
SUM = "SELECT sum(v) FROM t"


def export(connection, modes="REPEATABLE READ"):
    connection.execute(f"BEGIN ISOLATION LEVEL {modes}")
    return value(connection, EXPORT)


def importing(name, modes="REPEATABLE READ"):
    return f"BEGIN ISOLATION LEVEL {modes}; SET TRANSACTION SNAPSHOT '{name}'"


@pytest.mark.parametrize("level", LEVELS)
def test_importers_see_its_rows_and_outlive_the_exporter(sessions, level):
    exporter, *importers = sessions
    exporter.execute("CREATE TABLE w (id INT PRIMARY KEY) DISTRIBUTED GLOBALLY")
    name = export(exporter, level)
    exporter.execute("INSERT INTO t VALUES (0, 1000)")
    for importer in importers:
        importer.execute("UPDATE t SET v = v + 1 WHERE id > 0")
        importer.execute(importing(name))
        name = value(importer, EXPORT)
    assert value(exporter, SUM) == (1270 if level == "READ COMMITTED" else 1210)
    exporter.execute("ROLLBACK; DELETE FROM t; INSERT INTO w VALUES (1)")
    for importer in importers:
        assert (value(importer, SUM), value(importer, "SELECT count(*) FROM w")) == (210, 0)
        assert sqlstate(importer, "UPDATE t SET v = 0 WHERE id = 1") == "40001"


def test_a_global_table_is_never_newer_than_the_snapshot(sessions):
    sessions[0].execute("CREATE TABLE w (id INT PRIMARY KEY) DISTRIBUTED GLOBALLY")
    name = export(sessions[0])
    sessions[1].execute("INSERT INTO w VALUES (1)")
    for importer in sessions[1:]:
        importer.execute(importing(name))
        assert sqlstate(importer, "TABLE w") == "40001" or importer.execute("TABLE w").fetchall() == []


def test_serializable_sharers_have_no_write_skew(sessions):
    a, b, c, other = sessions
    name = export(a, "SERIALIZABLE")
    for importer in (b, c):
        importer.execute(importing(name, "SERIALIZABLE"))
    other.execute("UPDATE u SET v = 0")
    for key, (session, table) in enumerate([(a, "t"), (b, "t"), (c, "u")], 1):
        session.execute(f"TABLE {table}; UPDATE t SET v = 0 WHERE id = {key}")
    assert [sqlstate(session, "COMMIT") for session in (a, b, c)] == [None, "40001", "40001"]


def outcomes(exporter, importer):
    modes, found = [*LEVELS, "SERIALIZABLE READ ONLY"], []

    def attempt(text):
        found.append(sqlstate(importer, text))
        importer.execute("ROLLBACK")

    for theirs, own in itertools.product(modes, [*modes, "SERIALIZABLE READ ONLY DEFERRABLE"]):
        attempt(importing(export(exporter, theirs), own))
        exporter.execute("ROLLBACK")
    name = export(exporter)
    for before in ["SELECT 1", "SAVEPOINT s", "SET lock_timeout = 5", f"SET TRANSACTION SNAPSHOT '{name}'"]:
        attempt(importing(name, f"REPEATABLE READ; {before}"))
    attempt(f"{importing(name)}; SET TRANSACTION ISOLATION LEVEL SERIALIZABLE")
    attempt(f"SET TRANSACTION SNAPSHOT '{name}'")
    attempt("SET TRANSACTION SNAPSHOT 1")
    attempt(f"BEGIN; SAVEPOINT s; {EXPORT}")
    exporter.execute("COMMIT")
    for invalid in [name, value(exporter, EXPORT), "x", "00000009-0000000000000001-1"]:
        attempt(importing(invalid))
    return found


def test_errors_are_those_of_postgresql(sessions, server):
    with server.connect("exports") as exporter, server.connect("exports") as importer:
        assert outcomes(*sessions[:2]) == outcomes(exporter, importer)
    # PostgreSQL has an internal error here.
    assert sqlstate(sessions[1], importing("")) == "22023"


def test_a_parallel_dump(cluster, sessions, tmp_path):
    def run(*command):
        subprocess.run(command, env=pg.environment(cluster[1]), check=True)

    run("pg_dump", "-w", "-Fd", "--jobs=4", "-f", tmp_path / "now")
    name = export(sessions[0])
    sessions[1].execute("DELETE FROM t")
    run("pg_dump", "-w", "-Fd", "--jobs=4", "--snapshot", name, "-f", tmp_path / "earlier")
    for dump in ["now", "earlier"]:
        sessions[1].execute("DROP TABLE t, u")
        run("pg_restore", "-w", "--jobs=4", "-d", "postgres", tmp_path / dump)
        assert value(sessions[1], SUM) == 210
