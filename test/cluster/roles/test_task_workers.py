"""Tasks that are claimed, by `compute` in the cluster or by external workers, and schedules."""

import itertools
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime, timedelta

import pytest

from harness import wait_until
from harness.errors import expect_error
from harness.programs import Client, deploy, notes, run, submit, user, wait_finished, wait_for_state
from harness.settings import changed_settings

pytestmark = pytest.mark.long_timers

ROLE = """
local function store(tx, result) tx.upsert('t', {tx.key, result}, {{'+', 'v', result}}) end
role.tasks.render = {queue = 'video', apply = store}
role.tasks.plain = {}
role.tasks.square = {compute = function(task) fiber.sleep(0.01) return task.args[1] ^ 2 end, apply = store}
role.tasks.lua = {compute = function(task)
    return loadstring('local task, fiber, me, note = ... ' .. task.args[1])(task, fiber, me, note)
end}
function role.tasks.tick() end
"""
NUMBERS = itertools.count(1)


@pytest.fixture(scope="module")
def cluster(shared_factory):
    cluster = shared_factory.pairs()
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


def test_the_compute_step_runs_on_the_roles_instance_and_apply_on_the_keys_master(db, key):
    assert run(db, "w.square", key, 12)["result"] == 144
    assert db.sql("SELECT v FROM t WHERE id = ?", key) == [[144]]
    task = run(db, "w.lua", None, "if task.attempt == 1 then task.retry(0) end return {me(), task.id}")
    assert (task["result"], task["attempt"]) == (["i4", task["id"]], 2)
    assert "VALUE_OUT_OF_RANGE" in run(db, "w.square", key, 10**6, attempts=1)["error"]


def test_a_compute_step_that_takes_too_long_is_interrupted(db):
    hangs = "while true do pcall(fiber.sleep, 100) end"
    assert "timed out waiting" in run(db, "w.lua", None, hangs, timeout=0.1, attempts=1)["error"]
    lost = run(db, "w.lua", None, hangs, timeout=0.1, semantics="at_most_once")
    assert (lost["state"], lost["worker"], lost["attempt"]) == ("lost", "i4", 1)


def test_cancel_stops_a_compute_step_before_the_next_task_of_its_key_begins(cluster, db, key, queue):
    db.call("task.set_queue", queue, {"ordered": True})
    endless = "while true do note(task.id) pcall(fiber.sleep, 0.01) end"
    first = submit(db, "w.lua", key, endless, queue=queue)
    second = submit(db, "w.lua", key, "note(task.id) fiber.sleep(0.1) note(task.id)", queue=queue)
    wait_until(lambda: first in notes(cluster[3], "w"), "the compute")
    assert db.call("task.cancel", first)["state"] == "cancelled"
    assert wait_finished(db, second)["state"] == "done"
    steps = notes(cluster[3], "w")
    assert steps[steps.index(second) :] == [second, second]


def test_a_compute_step_interrupted_by_an_upgrade_does_not_count_as_an_attempt(db):
    code = "role.tasks.long = {compute = function() if VERSION == '1' then fiber.sleep(1000) end return VERSION end}"
    with changed_settings(db, role_drain_s=1):
        deploy(db, "renewed", code)
        task = submit(db, "renewed.long", attempts=1)
        wait_for_state(db, task, "running")
        deploy(db, "renewed", code, "2")
        assert wait_finished(db, task)["result"] == "2"


def test_extend_without_a_duration_reuses_the_last_lease_length(db, queue):
    def lease_s():
        shown = db.call("task.get", task)
        return (datetime.fromisoformat(shown["lease_until"]) - datetime.fromisoformat(shown["created_at"])).seconds

    task = submit(db, "w.plain", queue=queue, timeout=3000)
    token = claim(db, queue, lease=600)[0]["token"]
    db.call("task.extend", token)
    assert 600 <= lease_s() < 1200
    db.call("task.extend", token, 1200)
    db.call("task.extend", token)
    assert 1200 <= lease_s() < 3000


def test_a_worker_postpones_a_task_without_using_an_attempt(db, queue):
    submit(db, "w.plain", queue=queue, attempts=1)
    token = claim(db, queue)[0]["token"]
    expect_error("ARGUMENT", db.call, "task.fail", token, "busy", {"use_attempt": False})
    assert db.call("task.fail", token, "busy", {"retry_after": 0, "use_attempt": False})["state"] == "waiting"
    assert db.call("task.fail", claim(db, queue, wait=30)[0]["token"], "no", {"retry_after": 0})["state"] == "dead"


def test_waits_end_when_their_connection_has_closed(cluster, db, queue):
    task = submit(db, "w.plain", queue=queue)
    leave = """local address, id = ...
    local gone = require('net.box').connect(address)
    for _ = 1, 100 do gone:call('picodata.task.wait', {id, {timeout = 3600}}, {is_async = true}) end
    gone:ping() gone:close()"""
    for instance in cluster:
        instance.eval(leave, f"admin:secret@{instance.address}", task)
    wait_until(lambda: all(waiting_calls(instance) < 100 for instance in cluster), "the waits to end")


def test_a_worker_can_finish_a_task_with_sql_through_any_instance(cluster, db, key):
    task = submit(db, "w.render", key, "film")
    assert "video" in db.call("task.get", task)["waits_for"]
    (claimed,) = claim(cluster[1], "video", max=4)
    assert (claimed["id"], claimed["key"], claimed["args"], claim(db, "video")) == (task, key, ["film"], [])
    token, insert = claimed["token"], "INSERT INTO t VALUES (?, 1)"
    expect_error("INVALID_STATEMENT", db.call, "task.finish", token, 5, {"sql": [[insert, [key]], [insert, [-key]]]})
    expect_error("LIMIT_EXCEEDED", db.call, "task.finish", token, "x" * 600_000)
    expect_error("FOREIGN_CLUSTER", db.call, "task.finish", token[:48] + "0" * 16)
    expect_error("ARGUMENT", db.call, "task.finish", task)
    for instance in cluster:
        assert instance.call("task.finish", token, 5, {"sql": [[insert, [key]]]})["state"] == "done"
    expect_error("STALE_TOKEN", db.call, "task.fail", token, "too late")
    assert db.sql("SELECT v FROM t WHERE id = ?", key) == [[6]]


def test_a_late_finish_is_accepted_unless_the_task_was_claimed_again(db, queue):
    task = submit(db, "w.plain", queue=queue)
    (first,) = claim(db, queue, lease=0.05)
    (second,) = claim(db, queue, lease=0.05, wait=30)
    expect_error("STALE_TOKEN", db.call, "task.finish", first["token"])
    wait_for_state(db, task, "waiting")
    assert db.call("task.extend", second["token"], 60)["state"] == "running" and claim(db, queue) == []
    db.call("task.extend", second["token"], 0.01)
    wait_for_state(db, task, "waiting")
    assert db.call("task.finish", second["token"], 7)["result"] == 7 and claim(db, queue) == []


def test_fail_and_cancel_invalidate_the_token(db, key, queue):
    task = submit(db, "w.render", key, queue=queue)
    for end in (
        lambda token: db.call("task.fail", token, "no", {"retry_after": 0}),
        lambda _: db.call("task.cancel", task),
    ):
        token = claim(db, queue, wait=30)[0]["token"]
        end(token)
        expect_error("STALE_TOKEN", db.call, "task.finish", token, 1)
    db.call("task.retry", task)
    assert "apply" in expect_error("PROCEDURE", db.call, "task.finish", claim(db, queue)[0]["token"], "no number")
    assert db.call("task.fail", claim(db, queue, wait=30)[0]["token"], "no", {"give_up": True})["state"] == "dead"


def test_an_at_most_once_task_is_never_claimed_twice(db, queue):
    task = submit(db, "w.plain", queue=queue, semantics="at_most_once")
    claim(db, queue, lease=0.05, worker="press-3")
    assert (wait_finished(db, task)["state"], claim(db, queue)) == ("lost", [])
    assert "press-3" in wait_finished(db, task)["error"]
    db.call("task.retry", task)
    assert len(claim(db, queue)) == 1


def test_running_max_limits_the_running_tasks_of_a_queue(db, key, queue):
    db.call("task.set_queue", queue, {"running_max": 2})
    tasks = [submit(db, "w.plain", key, queue=queue) for _ in range(4)]
    first, _ = claim(db, queue, max=10)
    assert "running tasks" in db.call("task.get", tasks[2])["waits_for"]
    db.call("task.finish", first["token"])
    assert [task["id"] for task in claim(db, queue, max=10)] == [tasks[2]]


def test_each_task_wakes_one_connected_worker_on_any_instance(cluster, db, queue):
    leave = """local address, queue = ...
    local gone = require('net.box').connect(address)
    gone:call('picodata.task.claim', {{queue = queue, wait = 60}}, {is_async = true}) gone:ping() gone:close()"""
    db.eval(leave, f"admin:secret@{db.address}", queue)
    with ThreadPoolExecutor(40) as pool:
        workers = [pool.submit(claim, Client(cluster[n % 4]), queue, wait=30) for n in range(40)]
        wait_until(lambda: all(waiting_calls(instance) > 10 for instance in cluster), "the workers to wait")
        tasks = {submit(db, "w.plain", queue=queue) for _ in workers}
        assert {task["id"] for worker in workers for task in worker.result()} == tasks


def test_a_worker_needs_privileges_for_the_task_and_for_its_statements(db, key, queue):
    worker = user(db, "hand")
    submit(db, "w.render", key, queue=queue)
    plain = submit(db, "w.plain", key, queue=queue)
    expect_error("ACCESS_DENIED", claim, worker, queue)
    db.sql("GRANT EXECUTE ON FUNCTION w.plain TO hand")
    (task,) = claim(worker, queue, max=2)
    expect_error("ACCESS_DENIED", worker.call, "task.finish", claim(db, queue)[0]["token"], 1)
    expect_error(
        "ACCESS_DENIED", worker.call, "task.finish", task["token"], 1, {"sql": [f"DELETE FROM t WHERE id = {key}"]}
    )
    assert worker.call("task.finish", task["token"], 1) == {"id": plain, "state": "done"}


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


def test_a_period_is_skipped_while_the_previous_one_runs(db, key, queue):
    db.call("schedule.set", "slow", {"task": "w.plain", "table": "t", "key": key, "queue": queue, "every": 0.05})
    (first,) = claim(db, queue, wait=30)
    assert claim(db, queue, wait=0.3) == []
    db.call("task.finish", first["token"])
    assert claim(db, queue, wait=30)[0]["key"] == key
    db.call("schedule.drop", "slow")


def test_a_roles_schedules_are_replaced_with_each_version(db):
    code = "function role.tasks.a() end"
    deploy(db, "timed", code, schedules={"a": {"task": "timed.a", "every": 0.05}})
    wait_until(lambda: periods(db, "timed.a"), "a period")
    expect_error("ARGUMENT", db.call, "schedule.drop", "timed.a")
    wrong = {"b": {"task": "timed.a", "every": 1, "table": "nothing", "key": 1}}
    assert "nothing" in expect_error("ROLE_FAILED", deploy, db, "timed", code, "2", schedules=wrong)
    deploy(db, "timed", code, "2", schedules={"b": {"task": "timed.a", "cron": "0 3 * * *", "zone": "Europe/Berlin"}})
    assert db.sql("SELECT name, zone FROM _pico_schedule WHERE task = 'timed.a'") == [["timed.b", "Europe/Berlin"]]


def progress(db, name, columns):
    return db.sql(f"SELECT {columns} FROM _pico_schedule WHERE name = ?", name)[0]


def test_a_schedule_shows_its_runs_and_the_task_that_blocks_it(cluster, db, queue):
    db.call("schedule.set", "held", {"task": "w.plain", "queue": queue, "every": 0.05})
    (first,) = claim(db, queue, wait=30)
    db.call("task.fail", first["token"], "later", {"retry_after": 1000})
    wait_until(lambda: progress(db, "held", "skipped")[0] > 2, "skipped periods")
    columns = "last_task, last_run_at < last_skipped_at, last_run_at < next_run_at, problem"
    *shown, problem = progress(cluster[1], "held", columns)
    assert shown == [first["id"], True, True] and first["id"] in problem and "next attempt" in problem
    assert sum(instance.log().count("schedule held skips periods") for instance in cluster) == 1
    expect_error("IN_USE", db.call, "schedule.run", "held")
    db.call("schedule.drop", "held")


def test_a_roles_schedule_can_be_paused_and_run_manually(db):
    code, schedules = "function role.tasks.a() end", {"a": {"task": "halted.a", "every": 0.05, "missed": "all"}}
    deploy(db, "halted", code, schedules=schedules)
    db.call("schedule.pause", "halted.a")
    deploy(db, "halted", code, "2", schedules=schedules)
    assert progress(db, "halted.a", "paused, next_run_at") == [True, None]
    fired = periods(db, "halted.a")
    task = wait_until(lambda: db.call("schedule.run", "halted.a"), "the last period to end")["id"]
    assert wait_finished(db, task)["state"] == "done"
    run(db, "w.tick", delay=0.2)
    assert (len(periods(db, "halted.a")), progress(db, "halted.a", "last_task")) == (len(fired) + 1, [task])
    db.call("schedule.resume", "halted.a")
    resumed = wait_until(lambda: periods(db, "halted.a")[len(fired) + 1 :], "periods")
    assert resumed[0] - periods(db, "halted.a")[len(fired)] > timedelta(seconds=0.1)
    db.call("role.drop", "halted", {"force": True})
    for function in ("pause", "resume", "run"):
        expect_error("NO_SUCH_TASK", db.call, f"schedule.{function}", "halted.a")


def test_a_role_is_unhealthy_while_the_table_of_its_schedule_is_missing(db):
    db.sql("CREATE TABLE books (id INT PRIMARY KEY)")
    schedules = {"a": {"task": "closing.a", "every": 0.05, "table": "books", "key": 1}}
    deploy(db, "closing", "function role.tasks.a() end", schedules=schedules)
    db.sql("ALTER TABLE books RENAME TO ledgers")
    status = db.call("role.status", "closing")
    assert status["state"] == "unhealthy" and "books" in status["broken_schedules"][0]
    assert "books" in progress(db, "closing.a", "problem")[0]
    fired = len(periods(db, "closing.a"))
    db.sql("CREATE TABLE books (id INT PRIMARY KEY)")
    wait_until(lambda: len(periods(db, "closing.a")) > fired + 1, "periods")
    assert db.call("role.status", "closing")["state"] == "healthy"
    db.call("role.drop", "closing", {"force": True})


def test_the_schedule_limit_applies_to_roles_too(factory):
    db = factory.cluster(1).start()[0]

    def deploy_with(name, count, version="1"):
        schedules = {f"s{n}": {"task": f"{name}.a", "cron": "@yearly"} for n in range(count)}
        return deploy(db, name, "function role.tasks.a() end", version, schedules=schedules)

    for name in "abcd":
        deploy_with(name, 250)
    assert "1001" in expect_error("LIMIT_EXCEEDED", deploy_with, "e", 1)
    expect_error("LIMIT_EXCEEDED", db.call, "schedule.set", "s", {"task": "a.a", "every": 1})
    deploy_with("a", 250, "2")
    assert db.sql("SELECT count(next_run_at) FROM _pico_schedule") == [[1000]]


def test_a_schedule_whose_times_are_all_skipped_has_no_next_run(db):
    options = {"task": "w.tick", "cron": "* 2 * mar sunL", "zone": "Europe/Berlin"}
    assert db.call("schedule.set", "never", options) == {"next_at": None}
    db.call("schedule.drop", "never")


def test_an_invalid_schedule_is_refused_with_the_reason(db):
    for timing, words in [
        ({"cron": "* * *"}, "3 fields"),
        ({"cron": "0 0 30 feb *"}, "never"),
        ({"cron": "@daily", "zone": "Europe/Berln"}, "Europe/Berlin"),
        ({"cron": "@daily", "every": 5}, "either"),
        ({"every": 0}, "every"),
    ]:
        assert words in expect_error("ARGUMENT", db.call, "schedule.set", "wrong", {"task": "w.tick", **timing})
    expect_error("NO_SUCH_TASK", db.call, "schedule.drop", "wrong")
    assert (
        "18:00:00"
        in db.call("schedule.set", "b", {"task": "w.tick", "cron": "0 3 * * *", "zone": "Asia/Tokyo"})["next_at"]
    )
