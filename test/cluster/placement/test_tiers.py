"""Tiers, placement rules, and relocation of rows between tiers."""

import itertools
import random
import time

import pytest
import tarantool

from harness import postgres, wait_until
from harness.errors import expect_error
from harness.placement import (
    MIB,
    PLAIN,
    Loop,
    add_tier,
    fill,
    join,
    local_bytes,
    local_rows,
    pending_work,
    start_with_tier,
    wait_for_reason,
    wait_settled,
)
from harness.programs import Client, deploy, run, submit, user, wait_finished
from harness.soak import short_and_long
from harness.waiting import LATE_TIMEOUT_S

COUNTRIES = ["AT", "DE", "FR", "US"]
WAIT = " WAIT APPLIED GLOBALLY"
GERMANS = "ADD RULE germans WHERE country IN ('DE', 'AT') IN TIER eu"
ROUND_TRIP = [GERMANS, "DROP RULE germans", "SET TIER eu", "ADD RULE west WHERE country > 'E' IN TIER default"]
ROUND_TRIP += ["SET TIER default", "DROP RULE west"]


@pytest.fixture(scope="module")
def tiers(shared_factory):
    """Two replicasets in the default tier and two in `eu`, which has a different bucket count."""
    cluster = shared_factory.cluster(2, bucket_count=300).start()
    add_tier(cluster, "eu", 2, "bucket_count = 70000, inside = 'region=eu'", labels={"region": "eu"})
    return cluster


def customers(db, name, engine="memtx"):
    db.sql(f"CREATE TABLE {name} (id INT, v INT NOT NULL, country TEXT, PRIMARY KEY (country, id)) USING {engine}")
    db.sql(f"CREATE INDEX {name}_v ON {name} (v)")
    rows = [[n, n % 7, country] for country in COUNTRIES for n in range(500)]
    db.call("crud.insert_many", name, rows)
    return rows


def test_a_rule_keeps_rows_in_its_tier_and_queries_skip_other_tiers(tiers):
    db = tiers[0]
    for name in ("a", "b", "c"):
        customers(db, name)
    plan = "\n".join(line for (line,) in db.sql(f"EXPLAIN ALTER TABLE a, b {GERMANS}"))
    assert "from default_1 to eu_2" in plan and local_rows(tiers[2], "a") == []
    warnings = db.call("sql", f"ALTER TABLE a, b {GERMANS}{WAIT}")["warnings"]
    assert len(warnings) == 2 and warnings[0].startswith("a is separated from c")
    db.sql("UPDATE a SET country = 'DE', id = 900 WHERE country = 'US' AND id = 1")
    wait_settled(db)
    assert [{row[2] for row in local_rows(i, "a")} for i in tiers] == [{"FR", "US"}] * 2 + [{"AT", "DE"}] * 2
    assert db.sql("SELECT * FROM _pico_rule WHERE table_name = 'a'") == [
        ["a", "germans", "country IN ('AT', 'DE')", "eu"]
    ]
    for condition, replicasets in [("= 'DE'", "eu_1, eu_2"), ("> 'E'", "default_1, default_2")]:
        assert f"Gather from [{replicasets}]" in str(db.sql(f"EXPLAIN SELECT * FROM a WHERE country {condition}"))
    for other, gathers in [("b", 1), ("c", 2)]:
        text = f"SELECT count(*) FROM a JOIN {other} USING (country, id)"
        assert (db.sql(text), str(db.sql(f"EXPLAIN {text}")).count("Gather")) == ([[1999]], gathers)
    db.sql("DROP TABLE a, b, c")


@pytest.mark.sampled(every=2)
@pytest.mark.parametrize("engine", ["memtx", "vinyl"])
@pytest.mark.no_errors
def test_no_request_fails_and_no_row_is_missed_during_relocations(tiers, engine):
    db, name = tiers[0], f"round_{engine}"
    rows, (reader, writer, caller) = customers(db, name, engine), map(Client, tiers[1:])
    deploy(db, name, f"function role.functions.n(v) return #box.space.{name}.index[1]:select(v) end")
    db.call("crud.insert", name, [999, 99, "DE"])

    def read(number):
        wanted = sorted(row for row in rows if row[1] == number % 7)
        assert sorted(reader.sql(f"SELECT * FROM {name} WHERE v = ? AND id >= 0", number % 7)) == wanted
        assert sorted(reader.call("crud.select", name, [["==", "v", number % 7]])["rows"]) == wanted
        assert reader.sql(f"SELECT count(*) FROM {name} WHERE id + 1 > 0") == [[2001]]

    def write(number):
        key, add = -1 - number, [["+", "v", 1]]
        assert not writer.call("crud.insert_many", name, [[key, 10, c] for c in COUNTRIES]).get("errors")
        writer.call("crud.upsert_many", name, [[[key, 0, c], add] for c in COUNTRIES])
        assert writer.sql(f"UPDATE {name} SET v = v + 1 WHERE id = ? AND v = 11", key) == 4
        writer.call("crud.upsert", name, [key, 0, "AT"], add)
        assert writer.call("crud.delete", name, ["AT", key])["rows"] == [[key, 13, "AT"]]

    def call(_):
        assert caller.call("call", name, ["DE", 999], "write", f"{name}.n", [99]) == 1

    with Loop(read), Loop(call), Loop(write) as writing:
        for change in ROUND_TRIP * 2:
            db.sql(f"ALTER TABLE {name} {change}{WAIT}")
    assert db.sql(f"SELECT v, count(*) FROM {name} WHERE id < 0 GROUP BY v") == [[12, 3 * writing.count]]
    assert local_rows(tiers[2], name) == local_rows(tiers[3], name) == []
    db.sql(f"DROP TABLE {name}")


@pytest.mark.slow
@short_and_long("queries", 100, 1000)
def test_random_queries_during_relocations_match_postgresql(tiers, server, queries):
    db, mover, rng, peer = tiers[0], Client(tiers[3]), random.Random(1), server.connect(f"moving_{queries}")
    rows = customers(db, "m")
    peer.execute("CREATE TABLE m (id INT, v INT, country TEXT)")
    peer.cursor().executemany("INSERT INTO m VALUES (%s, %s, %s)", rows)

    def move(number):
        for tier in ("default", "eu"):
            mover.call("set_weight", f"{tier}_1", number % 3)
        mover.sql(f"ALTER TABLE m {ROUND_TRIP[number % len(ROUND_TRIP)]}{WAIT}")

    def condition():
        column, values = rng.choice([("id", range(500)), ("v", range(7)), ("country", [*COUNTRIES, "E"])])
        form = rng.choice(["= {!r}", "> {!r}", "<= {!r}", "<> {!r}", "IN ({!r}, {!r})", "BETWEEN {!r} AND {!r}"])
        return f"{column} {form.format(*sorted(rng.sample(values, 2)))}"

    try:
        with Loop(move) as moving:
            for _ in itertools.takewhile(
                lambda n: n < queries or moving.is_alive() and moving.count < 7, itertools.count()
            ):
                where = f"{condition()} {rng.choice(['AND', 'AND', 'OR'])} {condition()}"
                change = f"UPDATE m SET v = (v + 1) % 7 WHERE id = {rng.randrange(500)}"
                assert db.sql(change) == postgres.run(peer, change)
                text = f"SELECT * FROM m WHERE {where} ORDER BY country, id"
                assert list(map(tuple, db.sql(text))) == postgres.run(peer, text), text
        db.sql("DROP TABLE m")
    finally:
        for tier in ("default", "eu"):
            db.call("set_weight", f"{tier}_1", 1)
    wait_settled(db)


@pytest.mark.slow
def test_a_relocation_completes_after_a_master_crash_at_any_step(factory):
    file = factory.folder / "failpoint"
    cluster = start_with_tier(factory.cluster(4, 2, env={"PICODATA_FAILPOINTS": str(file)}), 2)
    cluster[0].sql(PLAIN)
    fill(cluster[0], 3000, 200)
    for deleted, (point, tier) in enumerate(
        zip(["stored", "copied", "sealed", "cleaning"], ["eu", "default"] * 2, strict=True), 1
    ):
        file.write_text(f"relocation.{point} exit\n")
        masters = {r["master"] for r in cluster[0].status()["replicasets"]}
        db = next(instance for instance in cluster if instance.name not in masters)
        db.sql(f"ALTER TABLE t SET TIER {tier}")
        (dead,) = wait_until(lambda: [i for i in cluster if not i.is_running()], "a master to die")
        wait_until(lambda d=db, key=deleted: d.call("crud.delete", "t", key), "a write")
        wait_until(
            lambda d=db: all(name.startswith("copies") for name in pending_work(d)), "the rows to arrive without it"
        )
        dead.disconnect()
        dead.start()
        wait_settled(cluster.wait_ready()[0])
        wanted = [3000 - deleted if instance.config.get("tier", "default") == tier else 0 for instance in cluster]
        assert [len(local_rows(instance, "t")) for instance in cluster] == wanted


def test_a_relocation_shows_progress_blocks_conflicting_ddl_and_can_be_cancelled(tiers):
    db = tiers[0]
    db.sql(PLAIN)
    fill(db, 20_000, 1000)
    db.call("balance", 1)
    try:
        assert "continues" in expect_error("UNKNOWN", db.sql, f"ALTER TABLE t SET TIER eu{WAIT} OPTION (TIMEOUT = 2)")
        item = wait_until(lambda: (item := pending_work(db)["t to tier eu"])["ends_in_s"] and item, "an estimate")
        assert 0 < item["bytes_done"] < item["bytes_total"] < 21 * MIB and item["why"] == "ALTER TABLE t SET TIER eu"
        db.call("balance", "off")
        for text in ["ALTER TABLE t SET TIER default", "DROP TABLE t", "TRUNCATE t", "DROP TIER eu"]:
            expect_error("IN_USE", db.sql, text)
        assert local_bytes(tiers[2]) > 0 and db.call("crud.len", "t") == 20_000
        db.sql(f"ALTER TABLE t CANCEL MOVE{WAIT}")
    finally:
        db.call("balance", "on")
    assert (local_bytes(tiers[2]), db.sql("SELECT count(*) FROM t")) == (0, [[20_000]])
    db.sql("DROP TABLE t")


def test_a_rollback_says_that_its_migrations_wait_for_a_paused_relocation(tiers):
    db = tiers[0]
    db.sql("CREATE TABLE held (id INT PRIMARY KEY)")
    deploy(db, "patient")
    migration = "CREATE TABLE added (id INT PRIMARY KEY);\n-- down\nDROP TABLE added"
    deploy(db, "patient", version="2", more={"migrations/001_added.sql": migration})
    db.call("balance", "off")
    try:
        db.sql("ALTER TABLE held SET TIER eu")
        assert "waits_for" not in db.call("role.status", "patient"), "it has no migration to run"
        message = expect_error(
            "UNKNOWN", db.call, "role.rollback", "patient", {"down": True, "timeout": LATE_TIMEOUT_S}
        )
        status = db.call("role.status", "patient")
    finally:
        db.call("balance", "on")
    try:
        wait_until(lambda: db.call("role.status", "patient")["state"] == "healthy", "the rollback to end")
        expect_error("NO_SUCH_TABLE", db.sql, "SELECT * FROM added")
        db.sql("DROP TABLE held")
    finally:
        assert status["state"] == "migrating"
        assert "picodata balance on" in message and "picodata balance on" in status["waits_for"]


def test_tasks_tokens_idempotency_keys_and_schedules_relocate_with_their_rows(tiers):
    db, key, place = tiers[0], ["DE", 0], {"table": "w"}
    customers(db, "w")
    code = """local function add(tx) tx.update('w', tx.key, {{'+', 'v', 1}}) end
    role.tasks.add, role.tasks.outside, role.tasks.tick = add, {apply = add}, function() end
    function role.tasks.relay(tx) tx.submit{task = 'w.add', table = 'w', key = {'DE', 0}} end"""
    deploy(db, "w", code)
    db.call(
        "schedule.set", "s", {"task": "w.tick", **place, "key": key, "every": 0.1, "missed": "all", "overlap": True}
    )
    periods = """SELECT extract(epoch FROM CAST(substr(idempotency_key, 3) AS TIMESTAMPTZ))
        FROM _pico_task WHERE task = 'w.tick' ORDER BY 1"""
    done, later = run(db, "w.add", key, **place, idempotency_key="k"), submit(db, "w.add", key, **place, delay=999)
    submit(db, "w.outside", key, **place)
    token = db.call("task.claim")[0]["token"]
    wait_until(lambda: db.sql(periods), "a period")
    db.sql(f"ALTER TABLE w {GERMANS}{WAIT}")
    assert local_rows(tiers[0], "_pico_task_row") == local_rows(tiers[1], "_pico_task_row") == []
    assert run(db, "w.add", key, **place, idempotency_key="k") == done
    assert db.call("task.finish", token)["state"] == "done"
    db.call("task.retry", later)
    assert wait_finished(db, later)["state"] == run(db, "w.relay", ["US", 0], **place)["state"] == "done"
    db.sql("""BEGIN; UPDATE w SET v = v + 1 WHERE country = 'DE' AND id = 0;
        INSERT INTO _pico_task (task, on_table, key) VALUES ('w.add', 'w', '["DE", 0]'); COMMIT""")
    now = time.time()
    wait_until(lambda: db.call("crud.get", "w", key)["rows"][0][1] == 6 and db.sql(periods)[-1][0] > now, "all effects")
    assert {round(float(b - a), 3) for (a,), (b,) in itertools.pairwise(db.sql(periods))} == {0.1}
    expect_error("NO_SUCH_TASK", db.call, "task.get", "0" * 32)
    db.call("schedule.drop", "s")
    db.sql("DROP TABLE w")


ASCENDING = {
    "BIGINT": ["-9223372036854775807", "-1", "0", "7", "9223372036854775807"],
    "DECIMAL(10, 2)": ["-1.5", "0", "1", "1.01", "10"],
    "DOUBLE PRECISION": ["-1e300", "0", "0.1", "1", "1e300"],
    "REAL": ["-2", "0", "0.25", "1", "1024"],
    "TEXT": ["''", "'B'", "'a'", "'a '", "'я'"],
    "CHAR(3)": ["''", "'A'", "'AB'", "'ABC'", "'B'"],
    "BYTEA": [r"'\x'", r"'\x00'", r"'\x7f'", r"'\x80'", r"'\xff'"],
    "UUID": [f"'{digit * 8}-0000-4000-8000-000000000000'" for digit in "0179f"],
    "DATE": ["'0001-01-01'", "'1969-12-31'", "'1970-01-01'", "'2026-02-28'", "'9999-12-31'"],
    "TIMESTAMPTZ": [f"'2026-01-01 12:00:00{zone}'" for zone in ("+09", "+01", "+00", "-01", "-09")],
}


@pytest.mark.sampled(every=3)
@pytest.mark.parametrize("ty", ASCENDING)
def test_a_rule_relocates_exactly_the_rows_that_match_its_condition(tiers, ty):
    db, values = tiers[0], ASCENDING[ty]
    db.sql(f"CREATE TABLE typed (k {ty}, n INT, PRIMARY KEY (k, n))")
    db.sql(f"INSERT INTO typed VALUES {', '.join(f'({value}, {n})' for n, value in enumerate(values))}")
    for condition, taken in [("k IN ({1}, {4})", [1, 4]), ("k > {1} AND k <= {3}", [2, 3])]:
        db.sql(f"ALTER TABLE typed ADD RULE r WHERE {condition.format(*values)} IN TIER eu{WAIT}")
        assert sorted(row[1] for instance in tiers[2:] for row in local_rows(instance, "typed")) == taken
        for n, value in enumerate(values):
            assert db.sql(f"SELECT n FROM typed WHERE k = {value} AND n = {n}") == [[n]]
            for sign, meets in [("=", [n]), ("<", range(n)), (">=", range(n, len(values)))]:
                assert db.sql(f"SELECT n FROM typed WHERE k {sign} {value} ORDER BY n") == [[n] for n in meets]
        db.sql(f"ALTER TABLE typed DROP RULE r{WAIT}")
    db.sql("DROP TABLE typed")


def test_tasks_relocate_with_their_table_after_it_is_renamed(tiers):
    db = tiers[0]
    deploy(db, "n", "function role.tasks.read(tx) return tx.get('renamed', tx.key).rows[1][2] end")
    db.sql("CREATE TABLE n (id INT PRIMARY KEY, v INT) DISTRIBUTED BY (id) IN TIER eu")
    db.sql("INSERT INTO n VALUES (1, 7)")
    task = submit(db, "n.read", 1, table="n", delay=999)
    db.sql("ALTER TABLE n RENAME TO renamed")
    db.sql("CREATE TABLE n (id INT PRIMARY KEY)")
    db.sql(f"ALTER TABLE n SET TIER eu{WAIT}")
    db.sql(f"ALTER TABLE renamed SET TIER default{WAIT}")
    db.call("task.retry", task)
    assert wait_finished(db, task)["result"] == 7
    db.sql("DROP TABLE n")
    db.sql("DROP TABLE renamed")


BAD = [
    ("ALTER TABLE k ADD RULE x WHERE v = 1 IN TIER eu", "INVALID_STATEMENT", '"v" is not in the sharding key'),
    ("ALTER TABLE k ADD RULE x WHERE id BETWEEN 9 AND 20 IN TIER eu", "INVALID_STATEMENT", 'overlaps rule "low"'),
    ("ALTER TABLE k ADD RULE x WHERE id > 30 AND id < 20 IN TIER eu", "INVALID_STATEMENT", "no row can satisfy"),
    ("ALTER TABLE k ADD RULE x WHERE id IN (11, NULL) IN TIER eu", "INVALID_STATEMENT", "not a valid key"),
    ("ALTER TABLE k ADD RULE x WHERE id = 10.5 IN TIER eu", "INVALID_STATEMENT", "10.5"),
    ("ALTER TABLE k ADD RULE x WHERE id = v IN TIER eu", "INVALID_STATEMENT", "not a literal"),
    ("ALTER TABLE k ADD RULE x WHERE id <> 1 IN TIER eu", "SYNTAX", "BETWEEN"),
    ("ALTER TABLE k ADD RULE low WHERE id = 50 IN TIER eu", "ALREADY_EXISTS", '"low"'),
    ("ALTER TABLE k DROP RULE lov", "INVALID_STATEMENT", 'did you mean "low"'),
    ("ALTER TABLE k CANCEL MOVE", "INVALID_STATEMENT", '"k"'),
    ("ALTER TABLE k, g SET TIER eu", "INVALID_STATEMENT", '"g" is global'),
    ("ALTER TABLE k, kk SET TIER eu", "NO_SUCH_TABLE", '"kk"'),
    ("ALTER TABLE k SET TIER defalt", "CONFIG", 'did you mean "default"'),
    ("ALTER TABLE k SET TIER typo", "CONFIG", "no instance has regoin=eu (the nearest is region=eu)"),
    ("ALTER TABLE k SET TIER both_", "CONFIG", "disk=ssd, region=eu together"),
    ("CREATE TABLE x (id INT PRIMARY KEY) DISTRIBUTED BY (id) IN TIER typo", "CONFIG", "no complete replicaset"),
    ("DROP TIER eu", "IN_USE", "rows of k"),
    ("CREATE TIER eu", "ALREADY_EXISTS", '"eu"'),
    ("CREATE TIER x WITH (replication_facter = 2)", "ARGUMENT", "replication_factor"),
    ("CREATE TIER x WITH (replication_factor = -1)", "ARGUMENT", "from 1 to 31"),
    ("CREATE TIER x WITH (inside = 'eu')", "ARGUMENT", "region=eu"),
    ("ALTER TIER eu SET (min_in_sync = 2)", "ARGUMENT", "above replication_factor"),
    ("ALTER TIER eu SET (bucket_count = 5)", "UNSUPPORTED", "SET TIER"),
    ("ALTER TIER eu SET (inside = 'region=us')", "CONFIG", '"i3"'),
]


def test_invalid_tier_statements_name_the_cause_and_change_nothing(tiers):
    db = tiers[0]
    owner, other = user(db, "owner"), user(db, "other")
    db.sql("CREATE TABLE k (id INT PRIMARY KEY, v INT); CREATE TABLE g (id INT PRIMARY KEY) DISTRIBUTED GLOBALLY")
    db.sql("ALTER TABLE k ADD rule TEXT; ALTER TABLE k DROP rule")
    db.sql("ALTER TABLE k OWNER TO owner")
    result = owner.call("sql", f"ALTER TABLE k ADD RULE low WHERE id >= -5 AND id < 10 IN TIER eu{WAIT}")
    assert "each value is one bucket" in result["warnings"][-1]
    wait_settled(db)
    db.call("set_labels", "i1", {"disk": "ssd"})
    db.sql("CREATE TIER typo WITH (inside = 'regoin=eu')")
    db.sql("CREATE TIER both_ WITH (inside = 'region=eu, disk=ssd')")
    wait_for_reason(db, "tier typo", "regoin")
    version = db.sql("SELECT * FROM _pico_tier, _pico_rule, _pico_table")
    for text, code, words in BAD:
        assert words in expect_error(code, db.sql, text), text
    expect_error("ACCESS_DENIED", other.sql, "ALTER TABLE k DROP RULE low")
    assert "inside region=eu" in expect_error("CONFIG", db.call, "set_labels", "i3", {})
    assert db.sql("SELECT * FROM _pico_tier, _pico_rule, _pico_table") == version
    for text in ["DROP TIER typo", "DROP TIER both_", "DROP TIER IF EXISTS typo", "DROP TABLE k, g"]:
        db.sql(text)


@pytest.mark.slow
def test_rows_of_a_rule_are_not_stored_elsewhere_when_its_tier_is_down_or_full(factory):
    cluster = factory.cluster(1).start()
    db, options = cluster[0], "inside = 'region=eu', can_vote = false"
    (inside,) = add_tier(cluster, "eu", 1, options, failure_domain={"region": "eu"}, memtx_memory=64 * MIB)
    outside = cluster.add(tier="eu", failure_domain={"region": "us"}).start()
    assert outside.exit_code() != 0 and "instances inside region=eu" in outside.log()
    db.sql(PLAIN)
    db.sql(f"ALTER TABLE t ADD RULE plus WHERE id > 0 IN TIER eu{WAIT}")
    text = "INSERT INTO t SELECT n + ?, repeat('x', 5000) FROM generate_series(1, 200) AS s(n)"
    assert 'rule "plus"' in expect_error("STORAGE", lambda: [db.sql(text, first) for first in range(0, 15_000, 200)])
    inside.kill()
    wait_until(lambda: db.state_of(inside) == "Offline", "the tier to be down")
    assert 'rule "plus"' in expect_error("TIMEOUT", db.call, "crud.replace", "t", [1, ""], {"timeout": 0.3})
    assert 'rule "plus"' in expect_error(
        "TIMEOUT", db.call, "sql", "INSERT INTO t VALUES (1, '')", [], {"timeout": 0.3}
    )
    for text in [
        "BEGIN; INSERT INTO t VALUES (1, ''); COMMIT",
        "INSERT INTO t SELECT 1, ''",
        "UPDATE t SET body = '' WHERE id > 5",
    ]:
        with pytest.raises(tarantool.error.DatabaseError, match='rule "plus"'):
            db.call("sql", text, [], {"timeout": 1})
    db.sql("INSERT INTO t VALUES (-1, '')")
    assert db.sql("SELECT * FROM t WHERE id < 0") == local_rows(db, "t") == [[-1, ""]]
    inside.start()
    cluster.wait_ready()
    db.sql(f"ALTER TABLE t DROP RULE plus{WAIT}")
    assert db.call("sql", f"DROP TIER eu{WAIT}")["warnings"] == ["instance i2 is expelled with its tier"]
    inside.exit_code()
    assert db.sql("SELECT name FROM _pico_tier") == [["default"]]


def test_a_cluster_recovers_from_losing_whole_tiers_that_held_the_majority(factory):
    cluster = factory.cluster(1).start()
    db, lost = cluster[0], add_tier(cluster, "eu", 2) + add_tier(cluster, "idle", 2)
    db.sql(PLAIN)
    fill(db, 100, 100)
    db.sql(f"ALTER TABLE t ADD RULE high WHERE id > 50 IN TIER eu{WAIT}")
    db.call("balance", "off")
    db.sql("ALTER TABLE t DROP RULE high")
    assert 7000 < db.call("plan")["bytes"] < 7500
    wait_until(lambda: all(i["voter"] for i in db.status()["instances"]), "five voters")
    for instance in lost:
        instance.kill()
    wait_until(lambda: not db.status()["leader"], "the majority to be missed")
    names = {"lost": [instance.name for instance in lost]}
    plan = db.call("recover", names)
    assert "DROP RULE high is cancelled" in plan["summary"]
    db.call("recover", {**names, "confirm": plan["confirm"]})
    wait_for_reason(db, "balance eu", "start an instance in its tier")
    wait_until(lambda: db.call("sql", "ALTER TABLE t ADD IF NOT EXISTS v INT"), "the move to be over")
    db.sql("DROP TIER idle")
    assert 'rule "high"' in expect_error("TIMEOUT", db.call, "crud.replace", "t", [51, ""], {"timeout": 0.3})
    new = join(cluster, tier="eu")
    wait_settled(db)
    db.sql("INSERT INTO t VALUES (51, '', 1)")
    assert (db.sql("SELECT count(*) FROM t"), local_rows(new, "t")) == ([[51]], [[51, "", 1]])
