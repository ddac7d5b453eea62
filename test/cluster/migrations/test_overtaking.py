"""A long schema change does not delay the short ones of other tables."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from harness import pg, wait_until
from migrations.sessions import sqlstate, wait_nothing_left

SETUP = """DROP TABLE IF EXISTS big, other, kept; DROP TYPE IF EXISTS size; CREATE TYPE size AS ENUM ('1');
    CREATE TABLE big (id INT PRIMARY KEY, v INT); INSERT INTO big SELECT g, 1 FROM generate_series(1, 100) g;
    CREATE TABLE other AS TABLE big"""
SHORT = [
    "CREATE TEMP TABLE basket (id SERIAL PRIMARY KEY)",
    "INSERT INTO basket DEFAULT VALUES; DROP TABLE basket",
    "TRUNCATE other",
    "ALTER TABLE other ADD note TEXT",
    "BEGIN; CREATE TABLE gone AS TABLE big; DROP TABLE other; ROLLBACK",
    "BEGIN; CREATE TABLE kept AS SELECT id FROM big; COMMIT",
    "CREATE DATABASE beside",
    "DROP DATABASE beside",
    # More than the catalog remembers the outcomes of.
    *(f"COMMENT ON TABLE other IS '{n}'" for n in range(35)),
]


@pytest.fixture(scope="module")
def failpoint(shared_factory):
    return shared_factory.folder / "failpoint"


@pytest.fixture(scope="module")
def cluster(shared_factory, failpoint):
    return pg.start(
        shared_factory.cluster(4, 2, env={"PICODATA_FAILPOINTS": str(failpoint)}), tls=False
    ).wait_balanced()


@pytest.mark.parametrize(
    "long, point, related",
    [
        ("ALTER TABLE big ALTER v TYPE size USING v::text::size", "schema.backfilling", "DROP TYPE size"),
        ("BEGIN; CREATE INDEX ON big ((v + 1)); COMMIT", "reshard.stored", "TRUNCATE big"),
    ],
)
def test_short_changes_pass_a_long_one(cluster, failpoint, long, point, related):
    with pg.connect(cluster[0]) as migrator, pg.connect(cluster[1]) as db, ThreadPoolExecutor(1) as pool:
        db.execute(SETUP)
        failpoint.write_text(f"{point} park 8000\n")
        running = pool.submit(sqlstate, migrator, long)
        wait_until(lambda: not failpoint.exists(), "the long change")
        assert [text for text in SHORT if sqlstate(db, text)] == []
        db.execute("SET statement_timeout = 200")
        assert sqlstate(db, related) == "57014"
        assert not running.done()
        assert running.result() is None
        counts = [migrator.execute(f"TABLE {table}").rowcount for table in ("big", "other", "kept")]
        assert counts == [100, 0, 100]
    wait_nothing_left(cluster)
