"""Tasks that are claimed: by `compute` in the cluster, and by workers outside. Schedules."""

import itertools
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime, timedelta

import pytest
from harness import wait_until
from programs import Client, deploy, ended, in_state, refusal, run, submit, user

ROLE = """
local function store(tx, result) tx.upsert('t', {tx.key, result}, {{'+', 'v', result}}) end
role.tasks.render = {queue = 'video', apply = store}
role.tasks.plain = {}
role.tasks.square = {compute = function(task) fiber.sleep(0.01) return task.args[1] ^ 2 end, apply = store}
role.tasks.lua = {compute = function(task)
    return loadstring('local task, fiber, me = ... ' .. task.args[1])(task, fiber, me)
end}
function role.tasks.tick() end
"""
NUMBERS = itertools.count(1)


@pytest.fixture(scope="module")
def cluster(shared_workshop):
    cluster = shared_workshop.pairs()
    cluster[0].call("set_labels", "i4", {"kind": "compute"})
    deploy(cluster[0], "w", ROLE, place={"labels": {"kind": "compute"}})
    return cluster


@pytest.fixture
def db(cluster):
    return cluster[0]


@pytest.fixture
def key():
    return next(NUMBERS)


@pytest.fixture
def queue(key):
    return f"q{key}"


def claim(db, queue, **options):
    return db.call("task.claim", {"queue": queue, **options})


def waiting_calls(instance):
    return instance.eval("return box.stat.net().REQUESTS.current")[0]


def test_compute_runs_where_the_role_is_placed_and_apply_at_the_key(db, key):
    assert run(db, "w.square", key, 12)["result"] == 144
    assert db.sql("SELECT v FROM t WHERE id = ?", key) == [[144]]
    task = run(db, "w.lua", None, "if task.attempt == 1 then task.retry(0) end return {me(), task.id}")
    assert (task["result"], task["attempt"]) == (["i4", task["id"]], 2)
    assert "VALUE_OUT_OF_RANGE" in run(db, "w.square", key, 10**6, attempts=1)["error"]


def test_compute_that_takes_too_long_is_interrupted(db):
    hangs = "while true do pcall(fiber.sleep, 100) end"
    assert "time ran out" in run(db, "w.lua", None, hangs, timeout=0.1, attempts=1)["error"]
    lost = run(db, "w.lua", None, hangs, timeout=0.1, semantics="at_most_once")
    assert (lost["state"], lost["worker"], lost["attempt"]) == ("lost", "i4", 1)


def test_a_worker_ends_a_task_through_any_instance_with_statements(cluster, db, key):
    task = submit(db, "w.render", key, "film")
    assert "video" in db.call("task.get", task)["waits_for"]
    (claimed,) = claim(cluster[1], "video", max=4)
    assert (claimed["id"], claimed["key"], claimed["args"], claim(db, "video")) == (task, key, ["film"], [])
    token, insert = claimed["token"], "INSERT INTO t VALUES (?, 1)"
    refusal("INVALID_STATEMENT", db.call, "task.finish", token, 5, {"sql": [[insert, [key]], [insert, [-key]]]})
    refusal("LIMIT_EXCEEDED", db.call, "task.finish", token, "x" * 600_000)
    refusal("FOREIGN_CLUSTER", db.call, "task.finish", token[:48] + "0" * 16)
    refusal("ARGUMENT", db.call, "task.finish", task)
    for instance in cluster:
        assert instance.call("task.finish", token, 5, {"sql": [[insert, [key]]]})["state"] == "done"
    refusal("STALE_TOKEN", db.call, "task.fail", token, "too late")
    assert db.sql("SELECT v FROM t WHERE id = ?", key) == [[6]]


def test_a_late_finish_counts_unless_the_task_was_given_to_another(db, queue):
    task = submit(db, "w.plain", queue=queue)
    (first,) = claim(db, queue, lease=0.05)
    (second,) = claim(db, queue, lease=0.05, wait=30)
    refusal("STALE_TOKEN", db.call, "task.finish", first["token"])
    in_state(db, task, "waiting")
    assert db.call("task.extend", second["token"], 60)["state"] == "running" and claim(db, queue) == []
    db.call("task.extend", second["token"], 0.01)
    in_state(db, task, "waiting")
    assert db.call("task.finish", second["token"], 7)["result"] == 7 and claim(db, queue) == []


def test_fail_and_cancel_void_the_token(db, key, queue):
    task = submit(db, "w.render", key, queue=queue)
    for end in (
        lambda token: db.call("task.fail", token, "no", {"retry_after": 0}),
        lambda _: db.call("task.cancel", task),
    ):
        token = claim(db, queue, wait=30)[0]["token"]
        end(token)
        refusal("STALE_TOKEN", db.call, "task.finish", token, 1)
    db.call("task.retry", task)
    assert "apply" in refusal("PROCEDURE", db.call, "task.finish", claim(db, queue)[0]["token"], "no number")
    assert db.call("task.fail", claim(db, queue, wait=30)[0]["token"], "no", {"give_up": True})["state"] == "dead"


def test_at_most_once_is_never_given_out_twice(db, queue):
    task = submit(db, "w.plain", queue=queue, semantics="at_most_once")
    claim(db, queue, lease=0.05, worker="press-3")
    assert (ended(db, task)["state"], claim(db, queue)) == ("lost", [])
    assert "press-3" in ended(db, task)["error"]
    db.call("task.retry", task)
    assert len(claim(db, queue)) == 1


def test_a_queue_limits_what_runs(db, key, queue):
    db.call("task.set_queue", queue, {"running_max": 2})
    tasks = [submit(db, "w.plain", key, queue=queue) for _ in range(4)]
    first, _ = claim(db, queue, max=10)
    assert "running tasks" in db.call("task.get", tasks[2])["waits_for"]
    db.call("task.finish", first["token"])
    assert [task["id"] for task in claim(db, queue, max=10)] == [tasks[2]]


def test_each_task_wakes_one_worker_wherever_it_waits_and_none_that_has_left(cluster, db, queue):
    leave = """local address, queue = ...
    local gone = require('net.box').connect(address)
    gone:call('picodata.task.claim', {{queue = queue, wait = 60}}, {is_async = true}) gone:ping() gone:close()"""
    db.eval(leave, f"admin:secret@{db.address}", queue)
    with ThreadPoolExecutor(40) as pool:
        workers = [pool.submit(claim, Client(cluster[n % 4]), queue, wait=30) for n in range(40)]
        wait_until(lambda: all(waiting_calls(instance) > 10 for instance in cluster), "the workers to wait")
        tasks = {submit(db, "w.plain", queue=queue) for _ in workers}
        assert {task["id"] for worker in workers for task in worker.result()} == tasks


def test_a_worker_needs_the_right_to_the_task_and_to_its_own_statements(db, key, queue):
    hand = user(db, "hand")
    submit(db, "w.render", key, queue=queue)
    plain = submit(db, "w.plain", key, queue=queue)
    refusal("ACCESS_DENIED", claim, hand, queue)
    db.sql("GRANT EXECUTE ON FUNCTION w.plain TO hand")
    (task,) = claim(hand, queue, max=2)
    refusal("ACCESS_DENIED", hand.call, "task.finish", claim(db, queue)[0]["token"], 1)
    refusal("ACCESS_DENIED", hand.call, "task.finish", task["token"], 1, {"sql": [f"DELETE FROM t WHERE id = {key}"]})
    assert hand.call("task.finish", task["token"], 1) == {"id": plain, "state": "done"}


def periods(db, schedule):
    rows = db.sql("SELECT idempotency_key FROM _pico_task WHERE starts_with(idempotency_key, ?)", f"{schedule}@")
    return sorted(datetime.fromisoformat(key.split("@")[1]) for (key,) in rows)


def test_a_schedule_fires_each_period_once_until_it_is_dropped(db):
    schedule = {"task": "w.tick", "every": 0.05, "missed": "all", "overlap": True}
    for count in (5, 10):
        db.call("schedule.set", "often", schedule)
        wait_until(lambda count=count: len(periods(db, "often")) >= count, "periods")
    assert db.sql("SELECT task, every FROM _pico_schedule WHERE name = 'often'") == [["w.tick", 0.05]]
    db.call("schedule.drop", "often")
    fired = periods(db, "often")
    assert {b - a for a, b in itertools.pairwise(fired)} == {timedelta(seconds=0.05)}
    run(db, "w.tick", delay=0.2)
    assert periods(db, "often") == fired


def test_a_period_is_skipped_while_the_one_before_runs(db, key, queue):
    db.call("schedule.set", "slow", {"task": "w.plain", "table": "t", "key": key, "queue": queue, "every": 0.05})
    (first,) = claim(db, queue, wait=30)
    assert claim(db, queue, wait=0.3) == []
    db.call("task.finish", first["token"])
    assert claim(db, queue, wait=30)[0]["key"] == key
    db.call("schedule.drop", "slow")


def test_schedules_of_a_role_come_and_go_with_its_versions(db):
    code = "function role.tasks.a() end"
    deploy(db, "timed", code, schedules={"a": {"task": "timed.a", "every": 0.05}})
    wait_until(lambda: periods(db, "timed.a"), "a period")
    refusal("ARGUMENT", db.call, "schedule.drop", "timed.a")
    wrong = {"b": {"task": "timed.a", "every": 1, "table": "nothing", "key": 1}}
    assert "nothing" in refusal("ROLE_FAILED", deploy, db, "timed", code, "2", schedules=wrong)
    deploy(db, "timed", code, "2", schedules={"b": {"task": "timed.a", "cron": "0 3 * * *", "zone": "Europe/Berlin"}})
    assert db.sql("SELECT name, zone FROM _pico_schedule WHERE task = 'timed.a'") == [["timed.b", "Europe/Berlin"]]


def test_a_wrong_schedule_is_named(db):
    for timing, words in [
        ({"cron": "* * *"}, "3 fields"),
        ({"cron": "0 0 30 feb *"}, "never"),
        ({"cron": "@daily", "zone": "Europe/Berln"}, "Europe/Berlin"),
        ({"cron": "@daily", "every": 5}, "either"),
        ({"every": 0}, "every"),
    ]:
        assert words in refusal("ARGUMENT", db.call, "schedule.set", "wrong", {"task": "w.tick", **timing})
    refusal("NO_SUCH_TASK", db.call, "schedule.drop", "wrong")
    assert (
        "18:00:00"
        in db.call("schedule.set", "b", {"task": "w.tick", "cron": "0 3 * * *", "zone": "Asia/Tokyo"})["next_at"]
    )
