"""LISTEN and NOTIFY work across the cluster as they do within one PostgreSQL server, and no loss goes unnoticed."""

import asyncio
import concurrent.futures
import re

import asyncpg
import psycopg
import pytest

from harness import pg, postgres
from harness.errors import expect_error
from harness.waiting import LATE_TIMEOUT_S, WAIT_S, wait_until
from pg.waits import Background, value

SCHEMA = """
CREATE TABLE jobs (id INT PRIMARY KEY, n INT);
CREATE TABLE watched (id INT PRIMARY KEY);
CREATE FUNCTION announce() RETURNS trigger LANGUAGE plpgsql AS $$
    BEGIN PERFORM pg_notify('c', TG_TABLE_NAME || NEW.id); NOTIFY d; RETURN NULL; END $$;
CREATE TRIGGER announce AFTER INSERT ON watched FOR EACH ROW EXECUTE FUNCTION announce();
CREATE FUNCTION tell(n INT) RETURNS INT LANGUAGE plpgsql AS $$ BEGIN PERFORM pg_notify('c', n::text); RETURN n; END $$;
CREATE FUNCTION tell_in_sql(t TEXT) RETURNS void LANGUAGE sql AS $$ SELECT pg_notify('c', t) $$;
CREATE FUNCTION notify_in_sql() RETURNS void LANGUAGE sql AS $$ NOTIFY c, 'sql' $$;
CREATE FUNCTION stable() RETURNS void STABLE LANGUAGE plpgsql AS $$ BEGIN NOTIFY c; END $$;
CREATE PROCEDURE add_job(k INT) LANGUAGE plpgsql AS $$
    BEGIN INSERT INTO jobs VALUES (k, 0); PERFORM pg_notify('c', k::text); END $$
"""
# The statements of a sender, while another session listens on c and d.
SENDERS = {
    "names": [
        "NOTIFY c",
        "NOTIFY C, 'it''s é'",
        "NOTIFY \"C\", 'another channel'",
        r"NOTIFY d, E'a\nb'",
        "NOTIFY d, $$dollars$$",
        "SELECT pg_notify('c', NULL), pg_catalog.pg_notify('C', 'another channel')",
        "SELECT pg_notify('c', repeat('x', 7999))",
    ],
    "errors": [
        "SELECT pg_notify('c', repeat('é', 4000))",
        f"NOTIFY c, '{'x' * 8000}'",
        "SELECT pg_notify('', 'a')",
        "SELECT pg_notify(NULL, 'a')",
        "SELECT pg_notify(repeat('c', 64), 'a')",
        "NOTIFY c, 1",
        "NOTIFY 'c'",
        "LISTEN a.b",
        "NOTIFY c, 'undone'; SELECT 1 / 0",
        "SELECT stable()",
    ],
    "transactions": [
        "BEGIN; NOTIFY c, '1'; NOTIFY d, '1'; NOTIFY c, '2'; NOTIFY c, '1'; COMMIT",
        "NOTIFY c, '1'",
        "BEGIN; NOTIFY c, 'undone'; ROLLBACK",
        "BEGIN; NOTIFY c, '3'; SAVEPOINT s; NOTIFY c, '3'; NOTIFY c, '5'; NOTIFY c, 'undone'",
        "ROLLBACK TO s; NOTIFY c, '4'; NOTIFY c, '5'; SAVEPOINT t; NOTIFY c, '6'; RELEASE t; COMMIT",
        "BEGIN; NOTIFY c, 'undone'; SELECT 1 / 0",
        "COMMIT",
        "BEGIN READ ONLY, ISOLATION LEVEL SERIALIZABLE; NOTIFY c, '7'; COMMIT",
    ],
    "rows": [
        "SELECT pg_notify('c', (n % 3)::text) FROM generate_series(1, 9) s (n)",
        "SELECT count(CASE WHEN n = 2 THEN pg_notify('d', n::text) END) FROM generate_series(1, 3) s (n)",
        "SELECT pg_notify('c', 'no row') WHERE false",
        "SELECT * FROM pg_notify('c', 'in from')",
        "INSERT INTO jobs VALUES (1, 0) RETURNING pg_notify('c', 'returned ' || id)",
        "INSERT INTO jobs VALUES (1, 0) RETURNING pg_notify('c', 'duplicate')",
        "WITH j AS (INSERT INTO jobs VALUES (2, 0) RETURNING id) SELECT pg_notify('c', 'with ' || id) FROM j",
        "WITH n AS (SELECT pg_notify('c', 'unread')) SELECT 1",
        "WITH n AS (SELECT pg_notify('c', 'joined')) SELECT 1 FROM n",
        "WITH n AS (SELECT pg_notify('c', 'beside')) DELETE FROM jobs USING n WHERE id = 2",
    ],
    "subqueries": [
        """WITH j AS (INSERT INTO jobs VALUES (1, 0), (2, 0) RETURNING id, n),
            told AS (SELECT pg_notify('c', 'once') FROM j WHERE n = 0 LIMIT 1)
            SELECT id FROM j WHERE (SELECT count(*) FROM told) >= 0 ORDER BY id""",
        "WITH told AS (SELECT pg_notify('c', 'exists')) SELECT EXISTS (SELECT 1 FROM told)",
        "SELECT pg_notify('c', 'first ' || id) FROM jobs ORDER BY id DESC LIMIT 1",
        "SELECT (SELECT count(pg_notify('c', 'correlated ' || id || s.n)) FROM generate_series(1, 1) s (n)) "
        "FROM jobs WHERE id = 1",
        "SELECT id FROM jobs, LATERAL (SELECT pg_notify('c', 'lateral ' || id)) s WHERE id = 2",
        "SELECT id FROM jobs, pg_notify('c', 'function ' || id) WHERE id = 2",
        "SELECT CASE WHEN id = 0 THEN (SELECT count(pg_notify('c', 'unreached'))) END AS n FROM jobs",
        "DO $$ BEGIN EXECUTE 'EXPLAIN SELECT pg_notify(''c'', ''explained'') FROM jobs'; END $$",
    ],
    "routines": [
        "INSERT INTO watched VALUES (1), (2)",
        "INSERT INTO watched VALUES (3), (1)",
        "SELECT tell(1), tell_in_sql('a')",
        "SELECT 1 FROM notify_in_sql()",
        "CALL add_job(1)",
        "CALL add_job(1)",
        "DO $$ BEGIN INSERT INTO jobs VALUES (2, 0); PERFORM pg_notify('', 'invalid'); END $$",
        "CALL add_job(2)",
        "DO $$ BEGIN NOTIFY c, 'do'; END $$",
        """DO $$ BEGIN NOTIFY c, 'before';
            BEGIN NOTIFY c, 'undone'; PERFORM pg_notify('d', 'undone'); RAISE 'no';
            EXCEPTION WHEN OTHERS THEN EXECUTE 'NOTIFY c, ''handler'''; END; END $$""",
        "DO $$ BEGIN NOTIFY c, 'committed'; COMMIT; NOTIFY c, 'undone'; ROLLBACK; NOTIFY c, 'last'; END $$",
        "DO $$ BEGIN NOTIFY c, 'kept'; COMMIT; NOTIFY c, 'undone'; RAISE 'no'; END $$",
    ],
}
# 2,000 of these are nearly all that a transaction may send, and a quarter of a queue or a log.
BURST = "SELECT count(pg_notify('c', lpad(n::text, 7900))) FROM generate_series(1, %s) s (n)"
CHANNELS = "SELECT * FROM pg_listening_channels()"
# The statements of one session, which gets its own notifications before each answer ends.
LISTENERS = {
    "own": ["LISTEN a", "LISTEN a", "NOTIFY a, '1'", "BEGIN; NOTIFY a, '2'", "COMMIT", "UNLISTEN a; NOTIFY a, '3'"],
    "at commit": [
        f"BEGIN; NOTIFY a, 'earlier'; LISTEN a; {CHANNELS}",
        "COMMIT",
        "BEGIN; LISTEN b; UNLISTEN a; ROLLBACK",
        "BEGIN; LISTEN z; SAVEPOINT s; UNLISTEN *; LISTEN y; ROLLBACK TO s; COMMIT",
        CHANNELS,
        "BEGIN; UNLISTEN *; LISTEN b; COMMIT",
        "SELECT pg_listening_channels()",
    ],
    "names": [
        'LISTEN "A b,""c"; LISTEN Upper',
        f"LISTEN {'é' * 40}",
        CHANNELS,
        "SELECT pg_notify(c, 'x') FROM pg_listening_channels() c",
        "DISCARD ALL",
        f"NOTIFY upper; {CHANNELS}",
        "SELECT pg_notification_queue_usage() < 1",
    ],
    "routines": ["DO $$ BEGIN EXECUTE 'LISTEN a'; LISTEN b; END $$", "DO $$ BEGIN UNLISTEN a; END $$", CHANNELS],
}


class Listener:
    """A session that collects its notifications as (channel, payload)."""

    def __init__(self, connection, *channels):
        self.connection = connection
        for channel in ("done", *channels):
            connection.execute(f"LISTEN {channel}")

    def until_done(self):
        received = []
        while ("done", "") not in received:
            more = [(it.channel, it.payload) for it in self.connection.notifies(timeout=WAIT_S, stop_after=1)]
            assert more, f"nothing has followed {received[-3:]}"
            received += more
        return received[:-1]

    def all_from(self, sender):
        sender.execute("NOTIFY done")
        return self.until_done()

    def expect_disconnect(self, cause):
        # libpq reports an error that arrives between two statements as a notice.
        notices = []
        self.connection.add_notice_handler(lambda notice: notices.append(notice.message_primary))
        with pytest.raises(psycopg.OperationalError) as raised:
            wait_until(lambda: not self.connection.execute("SELECT 1"), "the end of the session")
        assert re.search(f"may have missed notifications: .*{cause}", "\n".join([*notices, str(raised.value)]))


def outcome(connection, text):
    try:
        cursor = connection.execute(text)
    except psycopg.Error as error:
        return error.sqlstate
    while cursor.nextset():
        pass
    result = cursor.pgresult
    rows = [[result.get_value(row, at) for at in range(result.nfields)] for row in range(result.ntuples)]
    return cursor.statusmessage, [(it.name, it.type_code) for it in cursor.description or []], rows


@pytest.fixture(scope="module")
def schemas(pg_cluster, server):
    with pg.connect(pg_cluster[0]) as ours, server.connect("notifications") as theirs:
        ours.execute(SCHEMA)
        theirs.execute(SCHEMA)


@pytest.fixture
def ours(pg_cluster, schemas):
    """Three sessions, of which the first is on another instance than the others."""
    with pg.connect(pg_cluster[0]) as a, pg.connect(pg_cluster[1]) as b, pg.connect(pg_cluster[1]) as c:
        b.execute("DELETE FROM jobs; DELETE FROM watched")
        yield a, b, c


@pytest.fixture
def theirs(server, schemas):
    with server.connect() as a, server.connect() as b, server.connect() as c:
        for connection in (a, b, c):
            connection.execute("SET search_path = notifications")
        b.execute("DELETE FROM jobs; DELETE FROM watched")
        yield a, b, c


@pytest.mark.parametrize("name", SENDERS)
def test_listeners_on_all_instances_get_what_postgresql_sends(ours, theirs, name):
    def play(far, near, sender):
        sender.execute("NOTIFY c, 'before LISTEN'")
        listeners = [Listener(far, "c", "d"), Listener(near, "c", "d")]
        outcomes = [(text, outcome(sender, text)) for text in SENDERS[name]]
        sender.execute("NOTIFY done")
        return outcomes + [listener.until_done() for listener in listeners]

    assert play(*ours) == play(*theirs)


@pytest.mark.parametrize("name", LISTENERS)
def test_a_session_changes_its_channels_as_in_postgresql(ours, theirs, name):
    def play(connection):
        seen = []
        connection.add_notify_handler(lambda it: seen.append((*it[:2], it.pid == connection.info.backend_pid)))
        for text in LISTENERS[name]:
            seen.append((text, outcome(connection, text)))
        return seen

    assert play(ours[0]) == play(theirs[0])


def test_notifications_wait_for_the_end_of_the_listeners_transaction(ours):
    sender, connection, witness = ours
    seen, listener = [], Listener(witness)
    connection.add_notify_handler(lambda it: seen.append(it.payload))
    connection.execute("LISTEN c")
    connection.execute("BEGIN")
    sender.execute("NOTIFY c, 'held'")
    listener.all_from(sender)
    assert value(connection, "SELECT pg_notification_queue_usage()") > 0 and seen == []
    connection.execute("ROLLBACK")
    assert seen == ["held"]


def test_concurrent_senders_keep_their_order_while_other_sessions_begin_to_listen(pg_cluster, ours):
    listener, count = Listener(ours[0], "c"), 50

    def send(name, instance):
        with pg.connect(instance) as sender:
            for number in range(count):
                sender.execute(f"NOTIFY c, '{name}{number}'")

    with concurrent.futures.ThreadPoolExecutor(3) as pool, pg.connect(pg_cluster[0]) as latecomer:
        sent = [pool.submit(send, name, pg_cluster[at]) for name, at in zip("xyz", (0, 1, 1), strict=True)]
        for _ in range(count):
            latecomer.execute("LISTEN c")
        for future in sent:
            future.result()
    payloads = [payload for _, payload in listener.all_from(ours[1])]
    for name in "xyz":
        assert [int(it[1:]) for it in payloads if it[0] == name] == list(range(count))


def test_a_listener_sees_the_writes_of_the_sender(ours):
    reader, sender, _ = ours
    listener = Listener(reader)
    for turn in range(1, 11):
        with concurrent.futures.ThreadPoolExecutor(1) as pool:
            rows = f"INSERT INTO jobs SELECT {turn} * 100 + n, 0 FROM generate_series(1, 20) s (n)"
            sent = pool.submit(sender.execute, f"BEGIN; NOTIFY done; {rows}; COMMIT")
            listener.until_done()
            assert value(reader, "SELECT count(*) FROM jobs") == 20 * turn
            sent.result()


@pytest.mark.parametrize(
    "text", ["UPDATE jobs SET n = tell(n + 1)", "UPDATE jobs SET n = n + 1 RETURNING pg_notify('c', n::text)"]
)
def test_a_statement_that_is_computed_again_sends_only_its_last_notifications(ours, text):
    observer, holder, sender = ours
    listener = Listener(observer, "c")
    holder.execute("INSERT INTO jobs VALUES (1, 0)")
    holder.execute("BEGIN; UPDATE jobs SET n = 10")
    waiting = Background(sender, text, observer, "transactionid")
    holder.execute("COMMIT")
    waiting.result()
    assert listener.all_from(sender) == [("c", "11")]


def test_other_protocols_notify_but_cannot_listen(pg_cluster, ours):
    db, listener = pg_cluster[1], Listener(ours[0], "c")
    db.sql("NOTIFY c, 'statement'")
    db.sql("SELECT pg_notify('c', ?)", "function")
    db.sql("BEGIN; INSERT INTO jobs VALUES (1, 1); NOTIFY c, 'one text'; COMMIT")
    expect_error("DUPLICATE_KEY", db.sql, "BEGIN; NOTIFY c, 'undone'; INSERT INTO jobs VALUES (1, 1); COMMIT")
    db.eval("""local p = require('picodata') p.transaction(function() p.sql("NOTIFY c, 'lua'") end)""")
    db.sql("INSERT INTO watched VALUES (1)")
    expect_error("ARGUMENT", db.sql, "SELECT pg_notify('c', ?)", "a\0b")
    for text in ("LISTEN c", "UNLISTEN *", "DO $$ BEGIN LISTEN c; END $$", CHANNELS):
        expect_error("UNSUPPORTED", db.sql, text)
    payloads = [payload for _, payload in listener.all_from(ours[1])]
    assert payloads == ["statement", "function", "one text", "lua", "watched1"]


def test_asyncpg_listens_and_its_pool_resets_the_channels(pg_cluster, server):
    river = """WITH topic_to_notify AS (
            SELECT concat(coalesce($1::text, current_schema()), '.', $2::text) AS topic,
                unnest($3::text[]) AS payload)
        SELECT pg_notify(topic_to_notify.topic, topic_to_notify.payload) FROM topic_to_notify"""

    async def play(listening, sending):
        queue, sender = asyncio.Queue(), await asyncpg.connect(**sending)
        async with asyncpg.create_pool(min_size=1, max_size=1, **listening) as pool:
            async with pool.acquire() as connection:
                await connection.add_listener("public.insert", lambda _, *fields: queue.put_nowait(fields))
                await connection.execute("LISTEN other")
                await sender.execute(river, None, "insert", ["a", "b", "a"])
                await sender.fetchval("SELECT pg_notify($1, $2)", "public.insert", "c")
                seen = [await asyncio.wait_for(queue.get(), WAIT_S) for _ in range(3)]
                seen = [(pid == sender.get_server_pid(), *rest) for pid, *rest in seen]
                seen += sorted(map(tuple, await connection.fetch(CHANNELS)))
            seen.append(await pool.fetch(CHANNELS))
        await sender.close()
        return seen

    reference = {"host": str(server.folder), "port": server.port, "user": postgres.USER}
    assert asyncio.run(play(*({"dsn": pg.uri(it)} for it in pg_cluster))) == asyncio.run(play(reference, reference))


def test_the_limits_refuse_a_sender_and_disconnect_only_the_slow_listener(ours):
    sender, stuck, fast = ours
    with pytest.raises(psycopg.errors.ProgramLimitExceeded):
        sender.execute(BURST, [2200])
    slow, listener = Listener(stuck, "c"), Listener(fast, "c")
    stuck.execute("BEGIN")
    for _ in range(5):
        sender.execute(BURST, [2000])
        assert [int(payload) for _, payload in listener.all_from(sender)] == list(range(1, 2001))
    slow.expect_disconnect("the queue is full")
    stuck.close()
    wait_until(lambda: value(fast, "SELECT pg_notification_queue_usage()") == 0, "an empty queue")


def test_listeners_outlive_orderly_changes_and_are_told_of_a_crash(factory):
    cluster = pg.start(factory.cluster(3, replication_factor=3))
    cluster.wait_in_sync()
    home, other = cluster[0], cluster[2]
    listener = Listener(pg.connect(home), "c")
    other.sql("NOTIFY c, 'before the stop'")
    other.stop()
    joined = pg.with_pg([cluster.add()])[0]
    for instance in (other, joined):
        instance.start()
    cluster.wait_ready()
    assert listener.all_from(pg.connect(other)) == [("c", "before the stop")]
    joined.sql("NOTIFY c, 'joined'")
    assert listener.all_from(pg.connect(joined)) == [("c", "joined")]

    # A suspended instance delays no commit, and its listeners get everything afterwards.
    suspended = Listener(pg.connect(joined), "c")
    joined.pause()
    other.sql("NOTIFY c, 'meanwhile'")
    listener.expect_disconnect(f"instance {joined.name} does not answer")
    listener = Listener(pg.connect(home), "c")
    joined.resume()
    assert suspended.all_from(pg.connect(other)) == [("c", "meanwhile")]
    assert listener.until_done() == []

    other.kill()
    other.start()
    listener.expect_disconnect(f"instance {other.name}")


def test_an_instance_that_falls_behind_a_log_disconnects_its_listeners(factory):
    cluster = pg.start(factory.cluster(2))
    leader = cluster.leader()
    behind = next(instance for instance in cluster if instance is not leader)
    listener, sender = Listener(pg.connect(behind), "c"), pg.connect(leader)
    behind.pause()
    for _ in range(5):
        sender.execute(BURST, [2000])
    behind.resume()
    listener.expect_disconnect(f"instance {leader.name} has dropped some")


def test_a_commit_with_an_unknown_outcome_disconnects_the_listeners_of_its_channels(factory, tmp_path):
    file = tmp_path / "failpoints"
    cluster = pg.start(factory.cluster(2, env={"PICODATA_FAILPOINTS": str(file)})).wait_balanced()
    db = cluster[0]
    db.sql("CREATE TABLE t (id INT PRIMARY KEY)")
    affected, unaffected = Listener(pg.connect(cluster[1]), "c"), Listener(pg.connect(cluster[1]))
    cluster[1].sql("INSERT INTO t SELECT n FROM generate_series(1, 100) s (n)")
    # The other instance has most of the changed rows, and so decides the commit.
    kept = ", ".join(str(key) for _, key in db.eval("return box.space.t:select()")[0][1:])
    file.write_text("home.decided park 60000")
    text = f"BEGIN; DELETE FROM t WHERE id NOT IN ({kept}); NOTIFY c; COMMIT"
    expect_error("UNKNOWN", db.sql, text, timeout=LATE_TIMEOUT_S)
    affected.expect_disconnect("is unknown")
    assert unaffected.all_from(pg.connect(db)) == []
    cluster.kill()


def test_format_13_refuses_notifications(factory):
    db = pg.start(factory.cluster(1, env={"PICODATA_FORMAT": "13"}))[0]
    expect_error("NOT_READY", db.sql, "SELECT pg_notify('c', '')")
    with pg.connect(db) as connection:
        assert outcome(connection, "LISTEN c") == "57P03"
        connection.execute("UNLISTEN *")
