"""Tasks on a cluster without faults: transactions, failures, keys, follow-ups, queues, SQL, privileges, bad
input."""

import itertools
import json
from decimal import Decimal

import pytest

from harness import wait_until
from harness.errors import expect_error
from harness.programs import deploy, keys_on, notes, run, submit, task_spec, user, wait_finished, wait_for_state

pytestmark = pytest.mark.long_timers

ROLE = """
local function add(tx, amount) tx.upsert('t', {tx.key, amount}, {{'+', 'v', amount}}) end
function role.tasks.add(tx, amount) add(tx, amount) return tx.get('t', tx.key).rows[1][2] end
function role.tasks.echo(_, value) return value end
function role.tasks.note(_, what) note(what) end
function role.tasks.lua(tx, code)
    if tx.key then add(tx, 1) end
    return assert(loadstring('local tx, fiber, outside = ... ' .. code))(tx, fiber, outside)
end
function role.tasks.then_submit(tx, task) add(tx, 1) return tx.submit(task).id end
"""
KEYS = itertools.count(1000)


@pytest.fixture(scope="module")
def cluster(shared_factory):
    cluster = shared_factory.pairs(memtx_memory=256 << 20)
    db = cluster[0]
    assert db.sql("SELECT * FROM _pico_task") == []
    db.sql("CREATE TABLE lines (id INT, n INT CHECK (n > 0), PRIMARY KEY (id, n)) DISTRIBUTED BY (id)")
    db.sql("CREATE TABLE rates (id INT PRIMARY KEY, v INT) DISTRIBUTED GLOBALLY")
    db.sql("CREATE TABLE disk (id INT PRIMARY KEY) USING vinyl")
    db.sql("INSERT INTO rates VALUES (1, 7)")
    deploy(db, "w", ROLE)
    return cluster


@pytest.fixture
def db(cluster):
    return cluster[0]


@pytest.fixture
def key():
    return next(KEYS)


def value(db, key):
    return db.sql("SELECT sum(v) FROM t WHERE id = ?", key)[0][0]


def keys_on_both_replicasets(db, key):
    """Returns two keys of one replicaset and one key of the other."""
    return [*keys_on(db, "default_1", 2, key * 1000), *keys_on(db, "default_2", 1, key * 1000)]


def test_a_task_submitted_on_any_instance_runs_on_the_master_that_owns_its_key(cluster, db, key):
    assert [run(instance, "w.add", key, 5)["result"] for instance in cluster] == [5, 10, 15, 20]
    task = run(db, "w.add", [key], 1, semantics="at_most_once")
    assert db.call("task.get", task["id"]) == task
    assert (task["state"], task["key"], task["args"], task["attempt"]) == ("done", key, [1], 1)
    shown = db.sql(
        "SELECT task, state, on_table, key, args, result, semantics FROM _pico_task WHERE id = ?", task["id"]
    )
    assert shown == [["w.add", "done", "t", f"[{key}]", "[1]", "21", "at_most_once"]]


def test_a_task_transaction_reads_and_writes_its_bucket_and_reads_global_tables(db, key):
    code = """tx.insert('lines', {tx.key, 1}) tx.replace_object('lines', {id = tx.key, n = 2})
    tx.sql('INSERT INTO lines VALUES (?, 3), (?, 4)', {tx.key, tx.key}) tx.delete('lines', {tx.key, 2})
    assert(not pcall(tx.sql, 'INSERT INTO lines VALUES (?, 5), (?, 1)', {tx.key, tx.key}))
    return {tx.select('lines', {{'==', 'id', tx.key}}, {fields = {'n'}}).rows, tx.get('rates', 1).rows,
        tx.select('rates').rows, tx.sql('SELECT v FROM t WHERE id = ?', {tx.key}).rows}"""
    task = run(db, "w.lua", key, code, attempts=1, table="lines")
    assert task.get("result") == [[[1], [3], [4]], [[1, 7]], [[1, 7]], [[1]]], task


FAILING_HANDLERS = {
    "error('boom')": "boom",
    "tx.insert('lines', {tx.key, 0})": "CHECK_VIOLATION",
    "pcall(tx.replace, 't', {tx.key + 1, 1})": "not in the bucket",
    "pcall(tx.sql, 'DELETE FROM t WHERE id = ?', {tx.key + 1})": "not in the bucket",
    "pcall(tx.select, 'lines', {{'==', 'id', tx.key + 1}})": "not in the bucket",
    "tx.select('lines')": "whole sharding key",
    "tx.sql('SELECT count(*) FROM t')": "by primary key",
    "tx.sql('UPDATE rates SET v = 1 WHERE id = 1')": "compute",
    "pcall(tx.replace, 'rates', {1, 1})": "compute",
    "pcall(tx.replace, 'disk', {tx.key})": "compute",
    "pcall(picodata.crud.len, 't')": "compute",
    "pcall(fiber.sleep, 0)": "compute",
    "pcall(fiber.create, print)": "compute",
    "local c = fiber.channel() while true do pcall(c.get, c) end": "compute",
    "outside.require('fiber').create(function() end)": "compute",
    "pcall(box.commit)": "compute",
    "pcall(box.rollback)": "compute",
    "while true do end": "lua_busy_max_ms",
    "return print": "cannot be encoded",
    "return ('x'):rep(600000)": "512",
    "for _ = 1, 2000 do tx.submit{task = 'w.echo'} end": "follow-ups at most",
}


@pytest.mark.parametrize("code", FAILING_HANDLERS)
def test_a_failing_handler_changes_nothing_and_does_not_affect_other_tasks(db, key, code):
    queue = f"q{key}"
    db.call("task.pause", queue)
    tasks = [submit(db, "w.lua", key, body, attempts=1, queue=queue) for body in ("", code, "")]
    db.call("task.resume", queue)
    tasks = [wait_finished(db, task) for task in tasks]
    assert [task["state"] for task in tasks] == ["done", "dead", "done"]
    assert FAILING_HANDLERS[code] in tasks[1]["error"]
    assert value(db, key) == 2 and db.sql("SELECT v FROM rates") == [[7]]


def test_a_keyless_task_cannot_access_sharded_rows_and_tx_expires_with_its_handler(cluster, db):
    assert "`table` and `key`" in run(db, "w.lua", None, "tx.get('t', 1)", attempts=1)["error"]
    run(db, "w.lua", None, "rawset(outside, 'kept', tx)")
    late = [i.eval("return rawget(_G, 'kept') and tostring(select(2, pcall(kept.get, 't', 1)))")[0] for i in cluster]
    assert any("outside of the handler" in (result or "") for result in late)


@pytest.mark.parametrize("code", ["pcall(tx.give_up, 'poor')", "return nil, 'poor'", "return false, 'poor'"])
def test_a_failure_reported_without_raising_rolls_back_the_effects(db, key, code):
    task = run(db, "w.lua", key, code, attempts=1)
    assert (task["state"], value(db, key)) == ("dead", None) and "poor" in task["error"]
    assert run(db, "w.lua", key, "return false")["result"] is False


def test_task_arguments_submitted_through_sql_keep_all_digits(db):
    args = "[[0.1,1234567890123456.78,18446744073709551615]]"
    ((task,),) = db.sql("INSERT INTO _pico_task (task, args) VALUES ('w.echo', ?) RETURNING id", args)
    assert wait_finished(db, task)["result"] == [0.1, Decimal("1234567890123456.78"), 2**64 - 1]
    assert db.sql("SELECT args, result FROM _pico_task WHERE id = ?", task) == [[args, args[1:-1]]]


def test_the_handler_controls_retries(db, key):
    task = run(db, "w.lua", key, "if tx.attempt < 4 then tx.retry(0.01) end return tx.attempt")
    assert (task["result"], value(db, key)) == (4, 1)
    assert run(db, "w.lua", key, "assert(tx.attempt == 2)")["state"] == "done"
    assert run(db, "w.lua", key, "tx.retry()", attempts=1)["state"] == "dead"
    assert run(db, "w.lua", key, "error('once')", semantics="at_most_once")["attempt"] == 1
    dead = run(db, "w.lua", key, "if tx.get('t', tx.key).rows[1][2] < 9 then tx.give_up('poor') end")
    assert (dead["state"], dead["attempt"]) == ("dead", 1) and "poor" in dead["error"]
    run(db, "w.add", key, 9)
    db.call("task.retry", dead["id"])
    assert wait_finished(db, dead["id"])["state"] == "done"
    expect_error("IN_USE", db.call, "task.retry", dead["id"])
    assert db.call("task.cancel", dead["id"])["state"] == "done"


@pytest.mark.parametrize("semantics", ["exactly_once", "at_most_once"])
def test_tx_retry_does_not_use_an_attempt(db, key, semantics):
    task = run(db, "w.lua", key, "if tx.attempt <= 12 then tx.retry(0) end", attempts=1, semantics=semantics)
    assert (task["state"], task["attempt"], task.get("errors"), value(db, key)) == ("done", 13, None, 1)


def test_failed_attempts_are_kept_and_logged(cluster, db, key):
    task = run(db, "w.lua", key, "error('jam ' .. tx.attempt, 0)", attempts=2)
    errors = [(failed["attempt"], failed["error"].partition(" (traceback: ")[0]) for failed in task["errors"]]
    assert errors == [(1, "PROCEDURE: jam 1"), (2, "PROCEDURE: jam 2")]
    assert db.sql("SELECT state, attempt FROM _pico_task WHERE id = ?", task["id"]) == [["dead", 2]]

    def lines():
        return [line for instance in cluster for line in instance.log().splitlines() if task["id"] in line]

    failed, dead = wait_until(lambda: len(lines()) == 2 and lines(), "two lines in the log")
    assert "w.lua" in failed and "attempt 1 failed" in failed and "jam 1" in failed
    assert "is dead after attempt 2" in dead and "jam 2" in dead


def test_cancel_and_retry_accept_lists_of_tasks(db, key):
    tasks = [submit(db, "w.echo", None, n, delay=1000) for n in range(5)]
    assert [task["state"] for task in db.call("task.cancel", tasks)] == ["cancelled"] * 5
    *retried, unknown = db.call("task.retry", [*tasks, "0" * 32])
    assert ([task["id"] for task in retried], unknown["code"]) == (tasks, "NO_SUCH_TASK")
    assert [wait_finished(db, task)["result"] for task in tasks] == list(range(5))
    assert db.call("task.cancel", []) == []
    expect_error("ARGUMENT", db.call, "task.cancel", [tasks[0], 7])
    expect_error("LIMIT_EXCEEDED", db.call, "task.cancel", tasks * 201)


def test_follow_ups_of_one_transaction_reach_an_ordered_queue_in_order(db, key):
    cause, near, far = keys_on_both_replicasets(db, key)
    db.call("task.set_queue", "steps", {"ordered": True, "waiting_max": 20})
    code = """local ids = {}
    for n = 1, 30 do ids[n] = tx.submit{task = 'w.add', table = 't', key = %d, args = {1}, queue = 'steps'}.id end
    return ids"""
    for target in (near, far):
        tasks = run(db, "w.lua", cause, code % target)["result"]
        assert [wait_finished(db, task)["result"] for task in tasks] == list(range(1, 31))
    rows = ", ".join([f"('w.add', 't', '[{far}]', '[1]', 'steps')"] * 30)
    insert = (
        f"INSERT INTO _pico_task (task, on_table, key, args, queue) VALUES ('w.echo', 't', '[{cause}]', '[1]', 'steps')"
    )
    tasks = db.sql(f"{insert}, {rows} RETURNING id")[1:]
    assert [wait_finished(db, task)["result"] for (task,) in tasks] == list(range(31, 61))


def test_tasks_can_be_delayed_expire_and_be_cancelled(db, key):
    later = submit(db, "w.add", key, 1, run_at="2100-01-01 00:00:00+01")
    assert db.call("task.get", later)["run_at"].startswith("2099-12-31")
    assert "run_at" in expect_error("TIMEOUT", db.call, "task.wait", later, {"timeout": 0.05})
    assert db.call("task.cancel", later)["state"] == "cancelled"
    delayed = run(db, "w.add", key, 2, delay=0.3)["id"]
    waited = "SELECT ended_at > created_at + INTERVAL '0.1' SECOND FROM _pico_task WHERE id = ?"
    assert db.sql(waited, delayed) == [[True]]
    db.call("task.pause", "stale")
    assert run(db, "w.add", key, 4, queue="stale", expires=0.1)["state"] == "expired"
    assert value(db, key) == 2


def test_the_same_idempotency_key_returns_the_same_task(cluster, db, key):
    tasks = [run(instance, "w.add", key, 5, idempotency_key="a") for instance in cluster]
    assert all(task == tasks[0] for task in tasks) and value(db, key) == 5
    again = db.call("task.submit", task_spec("w.add", [key], 5.0, idempotency_key="a"))
    assert again == {"id": tasks[0]["id"], "state": "done", "result": 5}
    expect_error("IDEMPOTENCY_MISMATCH", submit, db, "w.add", key, 6, idempotency_key="a")
    expect_error("IDEMPOTENCY_MISMATCH", submit, db, "w.echo", key, 5, idempotency_key="a")
    assert submit(db, "w.add", key, 5, idempotency_key="a", table="lines") != again["id"]
    same = {submit(db, "w.echo", None, args, idempotency_key="map") for args in ({"a": 1, "b": 2}, {"b": 2, "a": 1})}
    assert len(same) == 1
    brief = run(db, "w.echo", key, 1, idempotency_key="brief", remember=1)["id"]
    wait_until(lambda: db.sql("SELECT id FROM _pico_task WHERE id = ?", brief) == [], "the key to be forgotten")


def test_arguments_and_results_of_the_maximum_size_are_accepted(db):
    text = "x" * ((512 << 10) - 6)
    assert run(db, "w.echo", None, text)["result"] == text


def test_follow_ups_are_created_only_if_the_submitting_task_commits(db, key):
    cause, *targets = keys_on_both_replicasets(db, key)
    for target in targets:
        follow_up = f"tx.submit{{task = 'w.add', table = 't', key = {target}, args = {{100}}}}"
        assert run(db, "w.lua", cause, follow_up + " error('no')", attempts=1)["state"] == "dead"
        ids = {
            run(db, "w.then_submit", cause, task_spec("w.add", target, 1, idempotency_key="k"))["result"] for _ in "ab"
        }
        assert len(ids) == 1 and wait_finished(db, ids.pop())["result"] == 1
        run(db, "w.then_submit", cause, task_spec("w.add", target, 2, idempotency_key="k"))
        text = "SELECT state, substr(error, 1, 20) FROM _pico_task WHERE CAST(key AS TEXT) = ? ORDER BY 1"
        expected = [["dead", "IDEMPOTENCY_MISMATCH"], ["done", None]]
        wait_until(lambda t=target, text=text, rows=expected: db.sql(text, f"[{t}]") == rows, "the mismatch")
        assert value(db, target) == 1


def test_a_full_queue_refuses_tasks_and_lets_follow_ups_wait(db, key):
    cause, _, target = keys_on_both_replicasets(db, key)
    db.call("task.set_queue", "small", {"waiting_max": 2, "paused": True})
    first, _ = (submit(db, "w.add", target, 1, queue="small", idempotency_key=k) for k in "ab")
    assert "is full: 2 tasks" in expect_error("QUEUE_FULL", submit, db, "w.add", target, 1, queue="small")
    assert submit(db, "w.add", target, 1, queue="small", idempotency_key="a") == first
    assert "resumed" in db.call("task.get", first)["waits_for"]
    late = run(db, "w.then_submit", cause, task_spec("w.add", target, 10, queue="small"))["result"]
    assert db.sql("SELECT state FROM _pico_task WHERE id = ?", late) == [["waiting"]]
    db.call("task.resume", "small")
    assert wait_finished(db, late)["result"] == 12
    assert db.sql("SELECT waiting_max, paused FROM _pico_queue WHERE name = 'small'") == [[2, False]]


def test_the_task_memory_limit_evicts_history_but_not_idempotency_keys(factory):
    db = factory.cluster(1).start()[0]
    db.sql("CREATE TABLE t (id INT PRIMARY KEY, v INT)")
    deploy(db, "w", ROLE)
    db.call("set_setting", "task_memory_percent", 1)
    for _ in range(400):
        wait_until(lambda: run(db, "w.add", 1, 1, "x" * 10_000), "free capacity")

    def fill():
        for n in range(400):
            run(db, "w.add", 2, 1, "x" * 10_000, idempotency_key=str(n))

    first = wait_until(lambda: run(db, "w.add", 2, 1, "x" * 10_000, idempotency_key="0"), "free capacity")
    assert "task_memory_percent" in expect_error("QUEUE_FULL", fill)
    assert run(db, "w.add", 2, 1, "x" * 10_000, idempotency_key="0") == first
    assert db.sql("INSERT INTO t VALUES (3, 3)") == 1 and value(db, 1) == 400


def test_higher_priority_runs_first_and_an_ordered_queue_keeps_the_order_per_key(cluster, db, key):
    db.call("task.pause", "ranked")
    tasks = [submit(db, "w.note", key, rank, queue="ranked", priority=rank) for rank in (0, -5, 9, 1)]
    db.call("task.resume", "ranked")
    wait_finished(db, tasks[1])
    assert [rank for instance in cluster for rank in notes(instance, "w")] == [9, 1, 0, -5]
    db.call("task.set_queue", "line", {"ordered": True})
    head = submit(db, "w.lua", key, "tx.retry(1000)", queue="line")
    tasks = [submit(cluster[n % 4], "w.add", key, 1, queue="line", priority=n) for n in range(20)]
    assert run(db, "w.echo", key + 1, queue="line")["state"] == "done"
    assert head in db.call("task.get", tasks[5])["waits_for"]
    db.call("task.cancel", head)
    assert [wait_finished(db, task)["result"] for task in tasks] == list(range(1, 21))


def test_sql_can_submit_tasks_alone_and_in_transactions(db, key):
    own, near, far = keys_on_both_replicasets(db, key)
    insert = "INSERT INTO _pico_task (task, on_table, key, args) VALUES ('w.add', 't', ?, '[5]')"
    assert wait_finished(db, db.sql(insert + " RETURNING id", f"[{far}]")[0][0])["result"] == 5
    both = f"BEGIN; {insert}; {insert}; INSERT INTO t VALUES (?, 0); COMMIT"
    assert db.sql(both, near, far, own) == 3
    expect_error("DUPLICATE_KEY", db.sql, both, near, far, own)
    many = "INSERT INTO _pico_task (task, on_table, key, args, run_at) SELECT 'w.add', 't', id, '[1]', now() FROM t"
    assert db.sql(many + " WHERE id IN (?, ?)", own, far) == 2
    wait_until(lambda: [value(db, k) for k in (own, near, far)] == [1, 5, 11], "their effects")
    assert "args" in expect_error("WRONG_TYPE", db.sql, insert.replace("[5]", "[5"), own)
    assert "w.add" in expect_error("NO_SUCH_FUNCTION", db.sql, insert.replace("add", "ad"), own)
    assert "cancel" in expect_error("INVALID_STATEMENT", db.sql, "DELETE FROM _pico_task")
    for text in ("DROP TABLE", "TRUNCATE", "DELETE FROM"):
        expect_error("NO_SUCH_TABLE", db.sql, f"{text} _pico_task_row")
    expect_error("ACCESS_DENIED", db.call, "drop_table", "_pico_task_row")


def test_a_procedure_runs_as_a_task_with_the_same_privileges_as_a_call(db, key):
    db.sql("CREATE PROCEDURE put(k INT, n INT) LANGUAGE sql AS $$ INSERT INTO t VALUES (k, n) $$")
    body = "picodata.crud.update('t', k, {{'+', 'v', 1}}) assert(is_good)"
    db.sql(f"CREATE PROCEDURE bump(k INT, is_good BOOLEAN) LANGUAGE lua AS $$ {body} $$")
    clerk = user(db, "clerk", "EXECUTE ON PROCEDURE put")
    assert "ACCESS_DENIED" in run(clerk, "put", key, key, 1, attempts=1)["error"]
    assert run(db, "put", key, key, 3)["result"] == {"row_count": 1}
    assert [run(db, "bump", key, key, is_good, attempts=1)["state"] for is_good in (True, False)] == ["done", "dead"]
    assert "not in the bucket" in run(db, "put", key, -key, 3, attempts=1)["error"]
    assert value(db, key) == 4


def test_task_data_is_visible_only_to_its_submitter_and_operators(db, key):
    ann, bob = user(db, "ann", "EXECUTE ON FUNCTION w.add"), user(db, "bob", "pg_read_all_data")
    expect_error("ACCESS_DENIED", submit, bob, "w.add", key, 1)
    expect_error("ACCESS_DENIED", bob.sql, "INSERT INTO _pico_task (task) VALUES ('w.add')")
    task = run(ann, "w.add", key, 4711)["id"]
    text = "SELECT state, args, result FROM _pico_task WHERE id = ?"
    for reader in (ann, user(db, "olga", "pico_operator")):
        assert reader.sql(text, task) == [["done", "[4711]", "4711"]]
    assert bob.sql(text, task) == [["done", None, None]]
    assert not {"args", "result", "key"} & set(bob.call("task.get", task))
    expect_error("ACCESS_DENIED", bob.call, "task.cancel", task)
    expect_error("ACCESS_DENIED", bob.sql, "SELECT args FROM _pico_task_row")
    expect_error("NO_SUCH_TABLE", bob.call, "crud.select", "_pico_task_row")


def test_a_task_waits_for_a_version_with_its_handler(db):
    deploy(db, "gone", "function role.tasks.a() return VERSION end")
    task = submit(db, "gone.a", delay=1000)
    deploy(db, "gone", version="2")
    db.call("task.retry", task)
    assert "a healthy version with the handler gone.a" in wait_for_state(db, task, "waiting")["waits_for"]
    assert "1 tasks" in expect_error("IN_USE", db.call, "role.drop", "gone")
    db.call("role.drop", "gone", {"force": True})
    deploy(db, "gone", "function role.tasks.a() return VERSION end", "3")
    assert (wait_finished(db, task)["result"], wait_finished(db, task)["attempt"]) == ("3", 1)


BAD = [
    ({"task": "w.ad"}, "NO_SUCH_FUNCTION", "w.add"),
    ({"task": None}, "ARGUMENT", "missing"),
    ({"table": "line", "key": 1}, "NO_SUCH_TABLE", "lines"),
    ({"table": "t"}, "ARGUMENT", "both"),
    ({"table": "rates", "key": 1}, "ARGUMENT", "global"),
    ({"table": "t", "key": [1, 2]}, "ARGUMENT", "primary key"),
    ({"table": "t", "key": 1.5}, "VALUE_OUT_OF_RANGE", "id"),
    ({"prioriti": 1}, "ARGUMENT", '"priority"'),
    ({"priority": 101}, "ARGUMENT", "-100 to 100"),
    ({"args": {"a": 1}}, "ARGUMENT", "array"),
    ({"args": ["x" * (512 << 10)]}, "LIMIT_EXCEEDED", "512"),
    ({"args": json.loads("[" * 50 + "]" * 50)}, "LIMIT_EXCEEDED", "deeper"),
    ({"semantics": "twice"}, "ARGUMENT", "at_most_once"),
    ({"run_at": "2027-02-30"}, "ARGUMENT", "run_at"),
    ({"run_at": 1_800_000_000_000}, "ARGUMENT", "seconds"),
    ({"delay": float("nan")}, "ARGUMENT", "delay"),
    ({"idempotency_key": "k", "remember": 31 * 86400}, "ARGUMENT", "remember"),
]


def test_an_invalid_submit_is_refused_with_the_reason_and_creates_no_task(db):
    for options, code, words in BAD:
        assert words in expect_error(code, db.call, "task.submit", {"task": "w.add", "queue": "never", **options})
    expect_error("ARGUMENT", db.eval, "require('picodata').task.submit{task = 'w.add', args = {print}}")
    expect_error("ARGUMENT", db.call, "task.get", "я" * 16)
    expect_error("NO_SUCH_TASK", db.call, "task.wait", "0" * 32)
    assert db.sql("SELECT count(*) FROM _pico_task WHERE queue = 'never'") == [[0]]


def test_handlers_wait_for_role_start_and_every_instance_has_the_configuration(cluster, db):
    code = """local n
    function role.start(config) assert(not rawget(outside, 'is_broken') or config.n == 2) n = config.n end
    function role.stop() n = nil end
    function role.tasks.started() return n + 0 end
    function role.functions.given() return role_config().n end"""
    deploy(db, "late", code, place="masters", config={"n": {"type": "integer", "default": 1}})
    for instance in cluster:
        instance.eval("rawset(_G, 'is_broken', true)")
    expect_error("ROLE_FAILED", db.call, "role.configure", "late", {"n": 13})
    task = submit(db, "late.started", semantics="at_most_once")
    assert "healthy version" in db.call("task.get", task)["waits_for"]
    db.call("role.configure", "late", {"n": 2})
    assert wait_finished(db, task)["result"] == 2
    assert [db.call("role.call", "late.given", [], {"on": instance.name}) for instance in cluster] == [2] * 4


def test_a_wait_timeout_reports_the_tasks_last_error(db):
    task = submit(db, "w.lua", None, "tx.retry(1000, 'no paper')")
    wait_until(lambda: "error" in db.call("task.get", task), "the first attempt")
    assert "attempt 2, after PROCEDURE: no paper" in expect_error(
        "TIMEOUT", db.call, "task.wait", task, {"timeout": 0.1}
    )
    db.call("task.cancel", task)
