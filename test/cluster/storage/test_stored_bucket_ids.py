"""The bucket ids that `compat` stores in rows stay valid through restores and moves between tiers."""

import pytest

from harness import cli, placement
from harness.backups import back_up, fail, restore, succeed
from harness.errors import expect_error

ROWS = 10
COLUMNS = "(id UNSIGNED NOT NULL, bucket_id UNSIGNED NOT NULL, PRIMARY KEY (id, bucket_id))"


def count_found(db, table):
    return sum(db.eval("return #crud.get(...).rows", table, key)[0] for key in range(ROWS))


@pytest.fixture(scope="module")
def source(shared_factory):
    """A cluster with 300 buckets, and 700 in the tier `eu`."""
    db = placement.start_with_tier(shared_factory.cluster(2, compat=["crud"], bucket_count=300), 1)[0]
    db.sql("CREATE TABLE plain (id INT PRIMARY KEY, bucket_id INT)")
    for table, place in {"people": "BY (bucket_id)", "far": "BY (bucket_id) IN TIER eu", "wide": "GLOBALLY"}.items():
        db.sql(f"CREATE TABLE {table} {COLUMNS} DISTRIBUTED {place}")
        for key in range(ROWS):
            db.eval("assert(crud.insert_object(...))", table, {"id": key})
    return db


@pytest.fixture(scope="module")
def folder(source, shared_factory):
    back_up(source, shared_factory.folder / "backup")
    return shared_factory.folder / "backup"


def test_a_restore_needs_the_same_bucket_count(folder, factory):
    db = factory.cluster(1, compat=["crud"], bucket_count=700).start()[0]
    for options in (["--tier", "eu=default"], ["--table", "people"], ["--table", "wide"]):
        assert "bucket_count = 300" in fail("restore", folder, cli.address(db), *options)
    assert db.sql("SELECT name FROM _pico_table") == []
    restore(db, folder, "--table", "plain")
    restore(db, folder, "--table", "far", "--tier", "eu=default")
    assert count_found(db, "far") == ROWS


def test_a_cluster_without_compat_only_warns(folder, factory):
    db = factory.cluster(1, bucket_count=700).start()[0]
    assert "is for 300 buckets" in succeed("restore", folder, cli.address(db), "--tier", "eu=default")[1]
    assert db.sql("SELECT count(*) FROM people") == [[ROWS]]


def test_rows_enter_a_tier_with_another_count_only_by_a_rule(source, folder):
    options = ["--table", "people", "--as", "old", "--tier", "default=eu"]
    assert "bucket_count = 300" in fail("restore", folder, cli.address(source), *options)
    assert "bucket_count = 300" in expect_error("CONFIG", source.sql, "ALTER TABLE plain, people SET TIER eu")
    ids = ", ".join(str(row[0]) for row in source.sql("SELECT DISTINCT bucket_id FROM people WHERE id < 5"))
    source.sql(f"ALTER TABLE people ADD RULE few WHERE bucket_id IN ({ids}) IN TIER eu WAIT APPLIED GLOBALLY")
    assert count_found(source, "people") == ROWS
