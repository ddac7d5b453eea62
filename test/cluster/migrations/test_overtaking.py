"""A long schema change does not delay those of other tables."""

import random
from concurrent.futures import ThreadPoolExecutor

import pytest

from harness import pg, wait_until
from harness.soak import short_and_long
from migrations.sessions import sqlstate, wait_nothing_left

SETUP = """DROP TABLE IF EXISTS big, other, kept; DROP TYPE IF EXISTS size; CREATE TYPE size AS ENUM ('1');
    CREATE TABLE big (id INT PRIMARY KEY, v INT); INSERT INTO big SELECT g, 1 FROM generate_series(1, 100) g;
    CREATE TABLE other AS TABLE big"""
SHORT = [
    "CREATE TEMP TABLE basket (id SERIAL PRIMARY KEY)",
    "CREATE INDEX ON basket ((id + 1))",
    "ALTER TABLE other ADD CHECK (v > 0), ADD PRIMARY KEY (id)",
    "BEGIN; UPDATE other SET v = id; CREATE UNIQUE INDEX ON other (v, id); COMMIT",
    "CREATE USER visitor PASSWORD 'long enough'",
    "DROP USER visitor",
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


# Enough rows for replicas to build indexes in the background.
ROWS = 12_000
# Each change with its SQLSTATE, and the number that it adds to `v`.
LONG = [
    ("CREATE INDEX ON {t} (v)", None, 0),
    ("CREATE UNIQUE INDEX ON {t} (id, same)", None, 0),
    ("CREATE UNIQUE INDEX ON {t} (same)", "23505", 0),
    ("ALTER TABLE {t} ADD CHECK (v > 0)", None, 0),
    (f"ALTER TABLE {{t}} ADD CHECK (id < {ROWS})", "23514", 0),
    ("ALTER TABLE {t} ALTER v TYPE bigint USING v + 1", None, 1),
    ("BEGIN; ALTER TABLE {t} ALTER v TYPE bigint USING v + 1; COMMIT", None, 1),
    ("BEGIN; DELETE FROM {t} WHERE id = 1; ALTER TABLE {t} ADD CHECK (id > 1); ROLLBACK", None, 0),
    ("BEGIN; CREATE INDEX ON {t} (same); ROLLBACK", None, 0),
]


@pytest.mark.timeout(1_800)
@short_and_long("rounds", 1, 20)
def test_long_changes_of_different_tables_run_together(cluster, rounds):
    def migrate(number):
        table, added = f"m{number}", 0
        with pg.connect(cluster[number % len(cluster)]) as db:
            db.execute(f"CREATE TABLE {table} (id INT PRIMARY KEY, v INT, same INT)")
            db.execute(f"INSERT INTO {table} SELECT g, g, 1 FROM generate_series(1, {ROWS}) g")
            for text, state, step in random.Random(number).sample(LONG, len(LONG)):
                assert sqlstate(db, text.format(t=table)) == state, text
                added += step
                assert db.execute(f"SELECT id FROM {table} WHERE v = {1 + added}").fetchall() == [(1,)], text
            assert db.execute(f"SELECT count(*) FROM {table} WHERE v = id + {added}").fetchall() == [(ROWS,)]
        return table

    for first in range(0, 3 * rounds, 3):
        with ThreadPoolExecutor(3) as pool:
            tables = list(pool.map(migrate, range(first, first + 3)))
        cluster.wait_one_schema()
        cluster[0].sql(f"DROP TABLE {', '.join(tables)}")
    wait_nothing_left(cluster)
    assert all(instance.eval("return box.cfg.checkpoint_interval > 0")[0] for instance in cluster)
