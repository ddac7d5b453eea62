"""Reads of the catalog show the definitions of the transaction's snapshot."""

import contextlib

import pytest

from databases.shop import SCHEMA, dump, rows
from harness import pg
from pg.waits import value

BEGIN = "BEGIN ISOLATION LEVEL REPEATABLE READ"
COUNTS = """SELECT
    (SELECT count(*) FROM pg_class), (SELECT count(relacl) FROM pg_class), (SELECT count(*) FROM pg_proc),
    (SELECT count(*) FROM pg_namespace), (SELECT count(*) FROM pg_description), (SELECT count(*) FROM pg_enum),
    (SELECT count(*) FROM information_schema.columns), (SELECT sum(seqincrement) FROM pg_sequence),
    (SELECT count(*) FROM pg_extension)"""
CHANGES = [
    "CREATE SCHEMA later",
    "BEGIN; CREATE TABLE later.t (id serial PRIMARY KEY, m mood); COMMIT",
    "ALTER TABLE item ADD note text",
    "ALTER TYPE mood ADD VALUE 'new'",
    "ALTER SEQUENCE ticket INCREMENT 2",
    "COMMENT ON TABLE item IS NULL",
    "COMMENT ON SCHEMA sales IS 'new'",
    "GRANT SELECT ON item TO PUBLIC",
    "CREATE EXTENSION pgcrypto",
    "DROP VIEW cheap",
    "DROP PROCEDURE raise_price",
    "DROP INDEX item_lower_idx",
]


@pytest.fixture
def shop(cluster, sessions):
    """Three sessions of a new database."""
    sessions[0].execute("CREATE DATABASE shop")
    with contextlib.ExitStack() as stack:
        yield [stack.enter_context(contextlib.closing(pg.connect(cluster[at], dbname="shop"))) for at in range(3)]
    sessions[0].execute("DROP DATABASE shop (FORCE)")


@pytest.mark.slow
def test_later_changes_are_hidden_from_a_transaction_and_from_its_importers(cluster, shop):
    exporter, reader, writer = shop
    writer.execute(SCHEMA.format(n=1))
    before = dump(cluster[0], "shop")
    exporter.execute(BEGIN)
    name, counts = value(exporter, "SELECT pg_export_snapshot()"), None
    for change in CHANGES:
        reader.execute(BEGIN)
        previous, counts = counts, rows(reader, COUNTS)
        writer.execute(change)
        assert rows(reader, COUNTS) == counts != previous, change
        reader.execute("COMMIT")
    for at in (0, 3):
        found = dump(cluster[at], "shop", "--snapshot", name)
        assert [line for line in set(found) ^ set(before) if "setval" not in line] == []


@pytest.mark.parametrize("setting", ["auto", "on"])
@pytest.mark.parametrize("kind", ["TABLE", "TEMP TABLE"])
def test_new_names_resolve_and_own_changes_are_listed(sessions, setting, kind):
    own, other = sessions[:2]
    own.execute(f"SET picodata.autocommit_before_ddl = {setting}; DROP TABLE u")
    own.execute(f"{BEGIN}; SELECT 1")
    other.execute("CREATE TABLE w (id serial)")
    assert rows(own, "SELECT count(*), pg_get_serial_sequence('w', 'id') FROM pg_class WHERE oid = 'w'::regclass") == [
        (0, "public.w_id_seq")
    ]
    own.execute(f"CREATE {kind} u (id int)")
    assert value(own, "SELECT count(*) FROM pg_class WHERE oid = 'u'::regclass") == 1


def test_a_lock_comes_before_the_snapshot(sessions):
    sessions[0].execute(f"{BEGIN}; LOCK t")
    sessions[1].execute("CREATE TABLE w (id int)")
    assert value(sessions[0], "SELECT count(*) FROM pg_class WHERE relname = 'w'") == 1


def test_own_changes_are_added_to_the_snapshot(sessions):
    own, other = sessions[:2]
    names = "SELECT string_agg(relname::text, ' ' ORDER BY relname) FROM pg_class WHERE relname ~ '^[a-z]$'"
    own.execute(f"{BEGIN}; SAVEPOINT s; SELECT 1")
    other.execute("CREATE TABLE w (id int); DROP TABLE u")
    for change, expected in ("CREATE TABLE x (id serial)", "t u x"), ("DROP TABLE t", "u x"), ("ROLLBACK TO s", "t u"):
        own.execute(change)
        assert value(own, names) == expected, change
