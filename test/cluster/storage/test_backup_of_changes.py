"""Backups of tables whose sequences or primary keys have been changed."""

import pytest

from harness.backups import back_up, restore
from harness.errors import expect_error

ROWS = 300
SCHEMA = f"""
CREATE TABLE rekeyed (id SERIAL PRIMARY KEY, v INT, doc JSONB)
INSERT INTO rekeyed (v, doc) SELECT -n, '{{"b":1.0,"a":2}}' FROM generate_series(1, {ROWS}) AS g (n)
CREATE INDEX by_id ON rekeyed (id)
COMMENT ON INDEX by_id IS 'the old key'
COMMENT ON SEQUENCE rekeyed_id_seq IS 'its numbers'
ALTER TABLE rekeyed DROP CONSTRAINT rekeyed_pkey, ADD token UUID DEFAULT gen_random_uuid(), ADD PRIMARY KEY (v)
ALTER TABLE rekeyed ADD extra JSONB DEFAULT jsonb_build_object('id', gen_random_uuid())
SELECT setval('rekeyed_id_seq', 5000)
CREATE TABLE keyless (id INT PRIMARY KEY)
INSERT INTO keyless SELECT n FROM generate_series(1, {ROWS}) AS g (n)
ALTER TABLE keyless DROP CONSTRAINT keyless_pkey
INSERT INTO keyless VALUES (1)
CREATE TABLE dumped (id INT PRIMARY KEY)
CREATE SEQUENCE of_dumped START 7 CACHE 1 OWNED BY dumped.id
ALTER TABLE dumped ALTER id SET DEFAULT nextval('of_dumped')
INSERT INTO dumped DEFAULT VALUES
CREATE SEQUENCE cycling MAXVALUE 3 CYCLE
SELECT setval('cycling', 3)
"""


@pytest.fixture(scope="module")
def source(shared_factory):
    db = shared_factory.cluster(2, cluster="source").start().wait_balanced()[0]
    for statement in SCHEMA.strip().splitlines():
        db.sql(statement)
    return db


@pytest.fixture(scope="module")
def folder(source, shared_factory):
    back_up(source, shared_factory.folder / "backup")
    return shared_factory.folder / "backup"


@pytest.fixture(scope="module")
def target(folder, shared_factory):
    db = shared_factory.cluster(3, cluster="target").start().wait_balanced()[0]
    restore(db, folder)
    return db


def test_a_restored_table_has_its_changed_key(source, target):
    rows = source.sql("SELECT * FROM rekeyed ORDER BY v")
    assert target.sql("SELECT * FROM rekeyed ORDER BY v") == rows
    assert target.sql("SELECT count(DISTINCT token), count(DISTINCT extra) FROM rekeyed") == [[ROWS, ROWS]]
    for row in rows[::30]:
        assert target.call("crud.get", "rekeyed", row[1])["rows"][0][:3] == row[:3]
    expect_error("DUPLICATE_KEY", target.sql, "INSERT INTO rekeyed (id, v) VALUES (0, -1)")
    comments = "SELECT obj_description('by_id'::regclass), obj_description('rekeyed_id_seq'::regclass)"
    assert target.sql(comments) == [["the old key", "its numbers"]]


def test_a_restored_table_without_its_key_keeps_equal_rows(target):
    target.sql("INSERT INTO keyless VALUES (1)")
    assert target.sql("SELECT count(*), count(DISTINCT id) FROM keyless") == [[ROWS + 2, ROWS]]
    assert target.sql("DELETE FROM keyless WHERE id = 1") == 3


def test_restored_sequences_keep_their_positions_and_owners(target):
    assert target.sql("SELECT nextval('rekeyed_id_seq'), nextval('of_dumped'), nextval('cycling')") == [[5001, 8, 1]]
    assert target.sql("SELECT pg_get_serial_sequence('rekeyed', 'id')") == [["public.rekeyed_id_seq"]]
    target.sql("DROP TABLE dumped")
    expect_error("NO_SUCH_TABLE", target.sql, "SELECT nextval('of_dumped')")


def test_a_table_with_a_changed_key_is_restored_beside_its_original(source, folder):
    restore(source, folder, "--table", "rekeyed", "--as", "copied")
    assert source.sql("SELECT * FROM copied ORDER BY v") == source.sql("SELECT * FROM rekeyed ORDER BY v")
    assert source.sql("INSERT INTO copied (v) VALUES (1) RETURNING id") == [[5001]]
    source.sql("DROP TABLE copied")
    assert source.sql("SELECT nextval('rekeyed_id_seq')") == [[5001]]


def test_the_copy_of_a_table_does_not_use_a_sequence_that_the_original_owns(source, folder):
    restore(source, folder, "--table", "dumped", "--as", "replacement")
    source.sql("TRUNCATE dumped RESTART IDENTITY")
    source.sql("DROP TABLE dumped")
    assert source.sql("INSERT INTO replacement DEFAULT VALUES RETURNING id") == [[8]]
