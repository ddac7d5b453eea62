"""`picodata task` and `picodata schedule`."""

import csv
import io
import json

import pytest

from harness import programs, wait_until
from harness.cli import address, run

CODE = """function role.tasks.echo(tx, ...) return {key = tx.key, args = {...}} end
local runs = 0
function role.tasks.flaky(tx)
    runs = runs + 1
    if runs == 1 then tx.give_up('no "luck"\\n\\27[2J') end
end"""


@pytest.fixture(scope="module")
def db(shared_factory):
    db = shared_factory.cluster(1).start()[0]
    db.sql("CREATE TABLE t (id INT PRIMARY KEY)")
    programs.deploy(db, "shop", CODE)
    return db


def output(db, line, *more, status=0):
    code, out, err = run(*line.split(), *more, address(db))
    assert code == status, out + err
    return out if "--json" in line or "--csv" in line else out + err


def test_a_task_is_submitted_with_its_key_and_awaited(db):
    task = json.loads(output(db, "task submit shop.echo --table t --key -17 --wait --json", '["a:b", 2]'))
    assert (task["state"], task["result"]) == ("done", {"key": -17, "args": ["a:b", 2]})
    assert json.loads(output(db, "task show --json", task["id"]))["result"] == task["result"]
    ids = {json.loads(output(db, "task submit shop.echo --idempotency-key once --json"))["id"] for _ in range(2)}
    assert len(ids) == 1 and "done" in output(db, "task wait", *ids)


def test_a_dead_task_is_listed_shown_and_retried(db):
    id = json.loads(output(db, "task submit shop.flaky --queue odd'name --wait --json", status=1))["id"]
    listed, shown = output(db, "task list --state dead --queue odd'name"), output(db, "task show", id)
    assert id in listed and 'no "luck"' in listed and "attempt 1 failed" in shown and "\x1b" not in listed + shown
    (row,) = csv.DictReader(io.StringIO(output(db, "task list --task shop.flaky --csv")))
    assert row["id"] == id and 'no "luck"\n' in row["error"]
    out = output(db, "task retry", f"{'0' * 32},{id}", status=1)
    assert "1 task retried" in out and f"{'0' * 32}: " in out and "1 task could not be retried" in out
    assert programs.wait_finished(db, id)["state"] == "done"
    assert "could not be cancelled" in output(db, "task cancel", id, status=1)


def test_the_tasks_of_a_paused_queue_are_counted_and_cancelled_in_batches(db):
    def counts():
        (queue,) = [queue for queue in json.loads(output(db, "task queues --json")) if queue["queue"] == "bulk"]
        return queue["paused"], queue["waiting"], queue["cancelled"]

    output(db, "task pause bulk")
    for count in (1000, 1):
        db.sql("INSERT INTO _pico_task (task, queue) VALUES " + ", ".join(["('shop.echo', 'bulk')"] * count))
    wait_until(lambda: counts() == (True, 1001, 0), "the tasks to be delivered")
    other = programs.submit(db, "shop.echo", delay=3600)
    assert "has not finished within the timeout" in output(db, "task wait --timeout 0", other, status=1)
    assert "the newest 2 tasks" in output(db, "task list --queue bulk --limit 2")
    assert output(db, "task cancel --state waiting --queue bulk --dry-run") == "1001 tasks would be cancelled\n"
    assert "1001 tasks cancelled" in output(db, "task cancel --state waiting --queue bulk")
    output(db, "task resume bulk")
    assert counts() == (False, 0, 1001) and db.call("task.get", other)["state"] == "waiting"


def test_a_schedule_is_listed_paused_and_run(db):
    db.call("schedule.set", "yearly", {"task": "shop.echo", "cron": "@yearly", "args": [7]})
    for action, is_paused in [("pause", True), ("resume", False)]:
        output(db, f"schedule {action} yearly")
        assert [schedule["paused"] for schedule in json.loads(output(db, "schedule list --json"))] == [is_paused]
    assert "@yearly" in output(db, "schedule list")
    assert json.loads(output(db, "schedule run yearly --wait --json"))["result"] == {"args": [7]}
