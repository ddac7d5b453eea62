"""Tasks and schedules while a replicaset is down for so long that requests to it fail immediately."""

from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime

from harness import wait_until
from harness.errors import expect_error
from harness.programs import Client, deploy, keys_on, notes, submit

ROLE = """
role.tasks.outside = {}
function role.tasks.tick(tx) note(tx.idempotency_key) end
"""


def test_task_waits_worker_claims_and_queue_pauses_survive_an_outage(factory):
    cluster = factory.cluster(3).start().wait_balanced()
    db = cluster.leader()
    db.sql("CREATE TABLE t (id INT PRIMARY KEY)")
    deploy(db, "w", ROLE)
    masters = {cluster.master_of(name): name for name in ("default_1", "default_2", "default_3")}
    down = next(instance for instance in cluster if instance is not db)
    (near,), (far,) = keys_on(db, masters[db], 1), keys_on(db, masters[down], 1)
    awaited = submit(db, "w.outside", far, queue="far")
    schedule = {"task": "w.tick", "table": "t", "key": far, "every": 0.5, "missed": "all", "overlap": True}
    db.call("schedule.set", "s", schedule)
    db.call("schedule.pause", "s")
    with ThreadPoolExecutor() as pool:
        wait = pool.submit(Client(db).call, "task.wait", awaited, {"timeout": 80})
        claim = pool.submit(Client(db).call, "task.claim", {"queue": "near", "wait": 80})
        down.kill()
        get = ("task.get", awaited, {"timeout": 1})
        wait_until(lambda: "no member in sync" in expect_error("TIMEOUT", db.call, *get), "requests to fail at once")
        expect_error("TIMEOUT", db.call, "task.wait", awaited, {"timeout": 3})
        assert db.call("task.claim", {"queue": "empty", "wait": 0.5}) == []
        task = submit(db, "w.outside", near, queue="near")
        assert [claimed["id"] for claimed in claim.result()] == [task]
        assert "stays paused" in expect_error("TIMEOUT", db.call, "schedule.resume", "s")

        down.disconnect()
        down.start()
        cluster.wait_ready()
        db.call("task.cancel", awaited)
        assert wait.result()["state"] == "cancelled"
    resumed_at = datetime.now(UTC)
    db.call("schedule.resume", "s")
    first = wait_until(lambda: notes(down, "w"), "a period")[0]
    assert datetime.fromisoformat(first.removeprefix("s@")) > resumed_at
