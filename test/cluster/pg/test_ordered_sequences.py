"""A sequence that is created on the port without CACHE gives rising values through all instances, and none twice."""

import contextlib
import itertools
import threading
from concurrent.futures import ThreadPoolExecutor

import psycopg
import pytest

from harness import pg, wait_until
from harness.soak import short_and_long
from pg.waits import Background, value

INSERT = "INSERT INTO journal (entry) VALUES (1) RETURNING id"
ORDERED, CACHED = [1, 2, 3, 4], [1, 101, 2, 102]


@pytest.fixture
def sessions(pg_cluster, conn):
    with pg.connect(pg_cluster[1]) as other:
        yield [conn, other]
    conn.execute("DROP TABLE IF EXISTS journal")
    conn.execute("DROP SEQUENCE IF EXISTS numbers")


def take_in_turns(sessions):
    return [value(session, INSERT) for session in sessions * 2]


@pytest.mark.parametrize(
    ("definition", "expected"),
    [
        ("CREATE TABLE journal (id SERIAL PRIMARY KEY, entry INT)", ORDERED),
        ("CREATE TABLE journal (id INT GENERATED ALWAYS AS IDENTITY, entry INT)", ORDERED),
        ("CREATE SEQUENCE numbers; CREATE TABLE journal (id INT DEFAULT nextval('numbers'), entry INT)", ORDERED),
        ("CREATE TABLE journal (entry INT); ALTER TABLE journal ADD id BIGSERIAL", ORDERED),
        (
            "CREATE TABLE journal (id INT NOT NULL, entry INT);"
            "ALTER TABLE journal ALTER id ADD GENERATED ALWAYS AS IDENTITY",
            ORDERED,
        ),
        ("DO $$ BEGIN CREATE TABLE journal (id SERIAL, entry INT); END $$", ORDERED),
        ("CREATE TABLE journal (id INT GENERATED ALWAYS AS IDENTITY (CACHE 100), entry INT)", CACHED),
        ("CREATE TABLE journal (id SERIAL, entry INT); ALTER SEQUENCE journal_id_seq CACHE 100", CACHED),
    ],
)
def test_ids_rise_unless_there_is_a_cache(sessions, definition, expected):
    sessions[0].execute(definition)
    assert take_in_turns(sessions) == expected


def test_a_sequence_from_iproto_has_a_cache(pg_cluster, sessions):
    pg_cluster[0].sql("CREATE TABLE journal (id SERIAL PRIMARY KEY, entry INT)")
    assert take_in_turns(sessions) == CACHED


def test_the_order_outlasts_changes_and_holds_up_to_the_limit(sessions):
    sessions[0].execute("CREATE TABLE journal (id SERIAL PRIMARY KEY, entry INT)")
    assert take_in_turns(sessions) == ORDERED
    sessions[1].execute("SELECT setval('journal_id_seq', 10)")
    assert take_in_turns(sessions) == [11, 12, 13, 14]
    assert [value(session, "SELECT lastval()") for session in sessions] == [13, 14]
    sessions[1].execute("ALTER SEQUENCE journal_id_seq RESTART 20 INCREMENT 2 MAXVALUE 27")
    assert take_in_turns(sessions) == [20, 22, 24, 26]
    for session in sessions:
        with pytest.raises(psycopg.errors.SequenceGeneratorLimitExceeded):
            session.execute(INSERT)


def test_callers_share_the_raft_entries_of_cache_1_and_leave_no_gap(pg_cluster, sessions):
    sessions[0].execute("CREATE SEQUENCE numbers CACHE 1")
    take = """local fiber, values, entries = require('fiber'), {}, 0
        local done, count = fiber.channel(100), box.space._pico_raft_log:on_replace(function(_, new)
            entries = entries + (new and 1 or 0)
        end)
        for _ = 1, 100 do
            fiber.create(function() done:put(require('picodata').sql("SELECT nextval('numbers')").rows[1][1]) end)
        end
        for at = 1, 100 do values[at] = done:get(100) end
        box.space._pico_raft_log:on_replace(nil, count)
        return values, entries"""
    for at, instance in enumerate(pg_cluster):
        values, entries = instance.eval(take)
        assert sorted(values) == list(range(100 * at + 1, 100 * at + 101)) and entries < 100
        assert value(sessions[0], "SELECT last_value FROM numbers") == max(values)


@pytest.mark.parametrize("rollback", ["ROLLBACK", "ROLLBACK TO before_restart"])
def test_a_leader_that_applies_a_rollback_late_gives_no_value_of_the_undone_restart(factory, tmp_path, rollback):
    cluster = factory.cluster(2)
    for instance in cluster:
        instance.env = {"PICODATA_FAILPOINTS": str(tmp_path / instance.name)}
    leader = pg.start(cluster, tls=False).wait_balanced().leader()
    [follower] = [instance for instance in cluster if instance is not leader]
    take, failpoint = "SELECT nextval('numbers')", tmp_path / leader.name
    with pg.connect(leader) as migrator, pg.connect(follower) as other, pg.connect(follower) as observer:
        migrator.execute("SET picodata.autocommit_before_ddl = off")
        migrator.execute("CREATE SEQUENCE numbers START 1000")
        assert value(other, take) == 1000
        migrator.execute("BEGIN; SAVEPOINT before_restart; ALTER SEQUENCE numbers RESTART 1")
        taken = Background(other, take, observer, "relation")
        assert value(migrator, take) == 1
        failpoint.write_text("apply.committed park 300")
        migrator.execute(rollback)
        assert taken.result().fetchone()[0] > 1000
        assert not failpoint.exists()


@pytest.mark.slow
@short_and_long("rounds", 2, 30)
def test_no_value_comes_twice_or_late_while_leaders_are_killed_and_paused(factory, rounds):
    cluster = pg.start(factory.cluster(3, replication_factor=3), tls=False)
    cluster.wait_in_sync()
    with pg.connect(cluster[0]) as connection:
        connection.execute("CREATE SEQUENCE numbers")
    # Each value, with the number of those that had been returned when it was requested.
    taken, is_over = [], threading.Event()

    def take(instance):
        while not is_over.wait(0.05):
            with contextlib.suppress(psycopg.Error), pg.connect(instance) as connection:
                while not is_over.is_set():
                    earlier = len(taken)
                    taken.append((value(connection, "SELECT nextval('numbers')"), earlier))

    def await_values():
        count = len(taken)
        wait_until(lambda: len(taken) > count + 150, "more values")

    with ThreadPoolExecutor(9) as pool:
        clients = [pool.submit(take, instance) for instance in list(cluster) * 3]
        try:
            for number in range(rounds):
                await_values()
                leader = cluster.leader()
                fault, repair = (leader.pause, leader.resume) if number % 2 else (leader.kill, leader.start)
                fault()
                try:
                    await_values()
                finally:
                    repair()
                cluster.wait_ready()
            await_values()
        finally:
            is_over.set()
    for client in clients:
        client.result()
    values = [number for number, _ in taken]
    assert len(set(values)) == len(values)
    highest = [0, *itertools.accumulate(values, max)]
    assert [number for number, earlier in taken if number <= highest[earlier]] == []
