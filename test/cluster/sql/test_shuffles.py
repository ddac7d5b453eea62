"""Large joins, groups and windows run on all replicasets, after an exchange of rows between them."""

import concurrent.futures
import contextlib
import re

import psycopg
import pytest

from harness import pg, wait_until
from harness.errors import expect_error
from harness.placement import join, wait_settled
from harness.shuffles import (
    ENDLESS,
    JOIN,
    in_use,
    join_result,
    load,
    plan,
    readers,
    shuffle_count,
    wait_until_released,
)
from harness.workers import Worker

ROWS = 120_000


@pytest.fixture(scope="module")
def loaded(shared_factory):
    cluster = pg.start(shared_factory.cluster(3)).wait_balanced()
    load(cluster[0], ROWS)
    cluster[0].sql("ANALYZE")
    return cluster


@pytest.fixture
def db(loaded):
    with pg.connect(loaded[0], prepare_threshold=None) as connection:
        connection.execute("SET picodata.executor = datafusion")
        yield connection


def digest(query):
    return f"SELECT count(*), count(v), sum(v) FROM ({query}) q"


# Each query, and its number of shuffles.
QUERIES = {
    "both-sides": (JOIN, 2),
    "one-side-lies-by-the-key": ("SELECT count(*), sum(a.id), max(b.s) FROM a JOIN b ON a.k = b.id", 1),
    "colocated": ("SELECT count(*), sum(a.k + b.k) FROM a JOIN b ON a.id = b.id", 0),
    "small-side-is-broadcast": ("SELECT count(*), sum(a.id) FROM a JOIN b ON a.k = b.k WHERE b.maybe = 5", 0),
    "full-join": (digest("SELECT a.id + b.id AS v FROM a FULL JOIN b ON a.k = b.k + 500"), 2),
    "anti-join": (digest("SELECT id AS v FROM a WHERE NOT EXISTS (SELECT FROM b WHERE b.k * 2 = a.k)"), 2),
    "groups-by-the-join-key": (digest("SELECT sum(b.id) AS v FROM a JOIN b ON a.k = b.k GROUP BY a.k"), 2),
    "many-groups": (digest("SELECT avg(id) AS v FROM a GROUP BY k, s"), 1),
    "few-groups": (digest("SELECT sum(id) AS v FROM a GROUP BY s"), 0),
    "distinct": ("SELECT count(DISTINCT k) FROM a", 1),
    "window": (digest("SELECT id * rank() OVER (PARTITION BY maybe ORDER BY k) AS v FROM a"), 1),
    "intersect": (digest("SELECT k AS v FROM a INTERSECT SELECT k + 100 FROM b"), 1),
    "merged-and-limited": ("SELECT a.id, b.id FROM a JOIN b ON a.k = b.k ORDER BY b.s, a.id LIMIT 5 OFFSET 50000", 2),
}


@pytest.mark.parametrize(("text", "shuffles"), QUERIES.values(), ids=QUERIES)
def test_the_planner_shuffles_only_what_it_must_and_the_rows_are_the_same(loaded, db, text, shuffles):
    assert shuffle_count(plan(db, text)) == shuffles, "\n".join(plan(db, text))
    rows = db.execute(text).fetchall()
    db.execute("SET picodata.shuffle = never")
    assert shuffle_count(plan(db, text)) == 0
    assert db.execute(text).fetchall() == rows
    wait_until_released(loaded)


# The type of a sharding key, that of the column which refers to it, and their value for the number i.
KEYS = [
    ("BIGINT", "SMALLINT", "i"),
    ("INT", "DECIMAL(9, 2)", "i"),
    ("DECIMAL(9, 2)", "DECIMAL(12, 4)", "i * 0.25"),
    ("FLOAT8", "REAL", "i * 0.5"),
    ("TEXT", "VARCHAR(40)", "md5(i::TEXT)"),
    ("UUID", "UUID", "md5(i::TEXT)::UUID"),
    ("BYTEA", "BYTEA", "decode(md5(i::TEXT), 'hex')"),
    ("DATE", "DATE", "DATE '1969-12-01' + i"),
    ("TIME", "TIME", "TIME '01:00' + i * INTERVAL '1.5 s'"),
    ("TIMESTAMPTZ", "TIMESTAMPTZ", "TIMESTAMPTZ '2020-01-01 00:00+03' + i * INTERVAL '1.5 s'"),
]


def test_shuffled_rows_meet_the_stored_rows_of_a_key_of_any_type(db):
    db.execute(f"CREATE TABLE refers (id INT PRIMARY KEY, {', '.join(f'c{n} {it[1]}' for n, it in enumerate(KEYS))})")
    db.execute(f"INSERT INTO refers SELECT i, {', '.join(it[2] for it in KEYS)} FROM generate_series(1, 60) i")
    db.execute("SET picodata.shuffle = always")
    for number, (stored, _, value) in enumerate(KEYS):
        db.execute(f"CREATE TABLE keyed{number} (key {stored} PRIMARY KEY, id INT)")
        db.execute(f"INSERT INTO keyed{number} SELECT {value}, i FROM generate_series(1, 60) i")
        text = f"SELECT count(*) FILTER (WHERE k.id = r.id) FROM refers r JOIN keyed{number} k ON key = c{number}"
        assert (stored, shuffle_count(plan(db, text)), db.execute(text).fetchone()) == (stored, 1, (60,))


def test_explain_analyze_shows_each_stage(db):
    lines = plan(db, JOIN, analyze=True)
    pattern = r"Stage of (\w+ \d): rows=(\d+), bytes=[1-9]\d*, memory=[1-9]\d*, slowest=i\d \([\d.]+ ms\)"
    stages = [found.groups() for line in lines if (found := re.fullmatch(pattern, line))]
    assert stages == [("Shuffle 1", str(ROWS)), ("Shuffle 2", str(ROWS)), ("Gather 1", "3")]
    assert sum(line.startswith("Shuffle 2, ") for line in lines) == 3
    assert readers(lines) == {"i1", "i2", "i3"}


def test_a_join_with_little_memory_and_one_frequent_key_spills(loaded, db):
    key = "CASE WHEN {0}.id % 10 > 0 THEN {1} ELSE {0}.k END"
    text = f"""SELECT count(*), count(a.s), count(b.s) FROM a FULL JOIN b
        ON {key.format("a", -1)} = {key.format("b", "CASE WHEN b.id = 1 THEN -1 ELSE -2 END")}"""
    rows = db.execute(text).fetchall()
    db.execute("SET picodata.memory_max = '2MB'")
    assert db.execute(text).fetchall() == rows
    lines = plan(db, text, analyze=True)
    assert any("Join in parts" in line for line in lines)
    assert max(map(int, re.findall(r"memory=(\d+)", "\n".join(lines)))) <= 2 << 20
    wait_until_released(loaded)


def test_wide_rows_are_merged_in_small_batches(db):
    db.execute("CREATE TABLE wide (id INT PRIMARY KEY, s TEXT)")
    db.execute("INSERT INTO wide SELECT i, repeat(lpad(i::TEXT, 4, '0'), 1000) FROM generate_series(0, 2999) i")
    db.execute("SET picodata.shuffle = always; SET picodata.memory_max = '8MB'")
    text = "SELECT a.id FROM wide a JOIN wide b ON a.id = 2999 - b.id ORDER BY b.s, a.s OFFSET 2999"
    assert db.execute(text).fetchall() == [(0,)]


def test_all_stages_see_the_snapshot_and_the_rows_of_their_transaction(loaded, db):
    count, total = join_result(ROWS)
    with db.transaction(force_rollback=True):
        db.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ")
        db.execute("INSERT INTO a SELECT -i, -i FROM generate_series(1, 10) i")
        db.execute("INSERT INTO b SELECT -i - 10, -i FROM generate_series(1, 10) i")
        loaded[1].sql("INSERT INTO a VALUES (-100, 5)")
        try:
            assert db.execute(JOIN).fetchone() == (count + 10, total - 210)
        finally:
            loaded[1].sql("DELETE FROM a WHERE id = -100")


def test_all_stages_see_a_concurrent_transaction_wholly_or_not_at_all(loaded, db):
    for table in "debit", "credit":
        db.execute(f"CREATE TABLE {table} (id INT PRIMARY KEY, account INT, amount INT)")
    db.execute("INSERT INTO debit SELECT i, i, 0 FROM generate_series(1, 12) i")
    db.execute("INSERT INTO credit SELECT i + 50, i, 0 FROM generate_series(1, 12) i")
    db.execute("SET picodata.shuffle = always")
    with pg.connect(loaded[1]) as writer:
        worker = Worker(
            lambda _: writer.execute("UPDATE debit SET amount = amount + 1; UPDATE credit SET amount = amount + 1")
        )
        worker.start()
        try:
            seen = set()
            while len(seen) < 20 and worker.is_alive():
                text = "SELECT DISTINCT d.amount, c.amount FROM debit d JOIN credit c USING (account)"
                [(debit, credit)] = db.execute(text).fetchall()
                assert debit == credit
                seen.add(debit)
        finally:
            worker.finish()


def test_a_user_needs_the_privilege_for_each_table(loaded, db):
    db.execute("CREATE USER analyst PASSWORD 'a long password 1'; GRANT SELECT ON a TO analyst")
    with pg.connect(loaded[1], user="analyst", password="a long password 1") as analyst:
        with pytest.raises(psycopg.errors.InsufficientPrivilege):
            analyst.execute(JOIN)
        assert analyst.execute("SELECT count(DISTINCT k) FROM a").fetchone() == (ROWS,)


def test_everything_is_released_after_an_error_a_timeout_a_cancellation_and_a_limit(loaded, db):
    with pytest.raises(psycopg.errors.DivisionByZero):
        db.execute("SELECT count(*) FROM a JOIN b ON a.k = b.k + 1 / (b.id - 100000)")
    wait_until_released(loaded)
    assert len(db.execute("SELECT a.s FROM a JOIN b ON a.k = b.k LIMIT 3").fetchall()) == 3
    wait_until_released(loaded)
    with concurrent.futures.ThreadPoolExecutor() as pool:
        query = pool.submit(db.execute, ENDLESS)
        wait_until(lambda: "memory_bytes" in in_use(loaded[1]), "the join to run")
        db.cancel_safe()
        with pytest.raises(psycopg.errors.QueryCanceled):
            query.result()
    wait_until_released(loaded)
    db.execute("SET statement_timeout = 200")
    with pytest.raises(psycopg.errors.QueryCanceled):
        db.execute(ENDLESS)
    wait_until_released(loaded)


@pytest.mark.parametrize(
    ("call", "shuffles"),
    [
        ("string_agg(left(s, 0), '') OVER (PARTITION BY k / 200000 ORDER BY id / 200000 RANGE CURRENT ROW)", 1),
        ("avg(DISTINCT id) OVER (PARTITION BY k / 200000 ORDER BY id / 200000)", 1),
        ("string_agg(left(s, 0), '') FILTER (WHERE k > 0) OVER (ORDER BY id / 200000 RANGE CURRENT ROW)", 0),
    ],
    ids=["sliding", "running", "on-the-router"],
)
def test_a_timeout_stops_a_window_that_would_run_for_minutes(loaded, db, call, shuffles):
    text = f"SELECT count(v) FROM (SELECT {call} AS v FROM a) w"
    db.execute("SET picodata.shuffle = always")
    assert shuffle_count(plan(db, text)) == shuffles
    db.execute("SET statement_timeout = 700")
    with pytest.raises(psycopg.errors.QueryCanceled):
        db.execute(text)
    wait_until_released(loaded)


def test_a_cancellation_that_overtakes_its_fragment_keeps_it_from_starting(loaded):
    with contextlib.closing(loaded[0].connect()) as router:
        router.call("picodata.peer.fragment_cancel", ("a router", 1))
        expect_error("CANCELLED", router.call, "picodata.peer.fragment", ("a router", 1, b"", 60))
    wait_until_released(loaded)


def test_32_shuffles_finish_beside_a_client_that_stops_reading(loaded, db):
    def run(number):
        with pg.connect(loaded[number % 3]) as connection:
            connection.execute("SET picodata.memory_max = '4MB'")
            return connection.execute(JOIN).fetchone()

    term = loaded[0].status()["raft_term"]
    with db.transaction(), db.cursor("paused") as cursor:
        cursor.execute("SELECT a.s, b.s FROM a JOIN b ON a.k % 20000 = b.k % 20000")
        assert len(cursor.fetchmany(10)) == 10
        with concurrent.futures.ThreadPoolExecutor(32) as pool:
            assert set(pool.map(run, range(32))) == {join_result(ROWS)}
        assert cursor.connection.execute("MOVE ALL IN paused").rowcount == ROWS * 6 - 10
    wait_until_released(loaded)
    assert loaded[0].status()["raft_term"] == term


@pytest.mark.slow
def test_consumers_that_wait_leave_fibers_to_their_producers(loaded, db):
    db.execute("CREATE TABLE chain AS SELECT i AS k, (i + 1) % 300 AS next FROM generate_series(0, 299) i")
    joins = " ".join(f"JOIN chain c{n + 1} ON c{n + 1}.k = c{n}.next" for n in range(12))
    connections = [pg.connect(loaded[number % 3]) for number in range(90)]

    def run(connection):
        with connection:
            connection.execute("SET picodata.executor = datafusion; SET picodata.shuffle = always")
            connection.execute("SET statement_timeout = '100s'")
            return connection.execute(f"SELECT count(*) FROM chain c0 {joins}").fetchone()

    with concurrent.futures.ThreadPoolExecutor(len(connections)) as pool:
        assert set(pool.map(run, connections)) == {(300,)}
    wait_until_released(loaded)


def test_rows_are_shuffled_between_tiers_but_not_to_one_that_the_query_does_not_read(factory):
    cluster = pg.start(factory.cluster(2)).wait_balanced()
    cluster[0].sql("CREATE TIER cold WITH (bucket_count = 70)")
    cold = [join(cluster, tier="cold") for _ in range(2)]
    wait_settled(cluster[0])
    load(cluster[0], 300)
    with pg.connect(cluster[0]) as db:
        db.execute("ALTER TABLE b SET TIER cold WAIT APPLIED GLOBALLY")
        db.execute("ALTER TABLE a ADD RULE old WHERE id < 100 IN TIER cold WAIT APPLIED GLOBALLY")
        db.execute("SET picodata.executor = datafusion; SET picodata.shuffle = always")
        for condition, shuffles in ("a.k = b.k", 2), ("a.k = b.id", 1), ("a.id = b.k", 2), ("a.id = b.id", 1):
            text = f"SELECT count(*), sum(a.id + b.id) FROM a JOIN b ON {condition}"
            assert (shuffle_count(plan(db, text)), db.execute(text).fetchone()) == (shuffles, join_result(300))
        for instance in cold:
            instance.pause()
        recent = "SELECT count(DISTINCT k) FROM a WHERE id >= 100"
        assert (shuffle_count(plan(db, recent)), db.execute(recent).fetchone()) == (1, (200,))


def test_shuffles_and_replicas_wait_for_format_16(factory):
    cluster = pg.start(factory.cluster(2, replication_factor=2, env={"PICODATA_FORMAT": "15"})).wait_balanced()
    cluster.wait_in_sync()
    load(cluster[0], 300)
    with pg.connect(cluster[0]) as db:
        db.execute("SET picodata.executor = datafusion; SET picodata.shuffle = always")
        db.execute("SET picodata.replica_staleness_max = '1s'")
        lines = plan(db, JOIN, analyze=True)
        assert (shuffle_count(lines), readers(lines)) == (0, {cluster.master_of("default_1").name})
        assert db.execute(JOIN).fetchone() == join_result(300)
