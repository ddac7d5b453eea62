"""Roles and tasks while instances die, stop and join, and buckets move."""

import collections
import contextlib
import itertools
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
import tarantool

from harness import wait_until
from harness.errors import expect_error
from harness.programs import (
    CRASH,
    Client,
    deploy,
    keys_on,
    notes,
    run,
    submit,
    wait_finished,
    wait_for_state,
    wait_idle,
)
from harness.workers import Worker

WHO = "function role.functions.who() return {me(), VERSION} end\n"
ADD = """local function add(tx) tx.upsert('t', {tx.key, 1}, {{'+', 'v', 1}}) end
role.tasks.add, role.tasks.outside = add, {apply = add}
role.tasks.slow = {apply = add, compute = function()
    note('computed') while not rawget(outside, 'go') do fiber.sleep(0.01) end
end}
function role.tasks.pass(tx, key) add(tx) tx.submit{task = 'w.add', table = 't', key = key} end
"""


def running_on(db, role):
    return {i["name"] for i in db.call("role.status", role)["instances"] if i["state"] == "running"}


def total(db):
    return wait_until(lambda: db.sql("SELECT sum(v) FROM t"), "the sum")[0][0]


@contextlib.contextmanager
def restarting(cluster):
    """Restarts every process that exits, as a service manager does. Yields the list of their exit statuses."""
    statuses, restarted = [], set()

    def restart_exited(_):
        for instance in cluster:
            if not instance.is_running():
                statuses.append(instance.exit_code())
                restarted.add(instance.start())
        time.sleep(0.02)

    manager = Worker(restart_exited)
    manager.start()
    try:
        yield statuses
    finally:
        manager.finish()
        # A process gets SIGKILL when the thread that started it ends, so these exits are planned.
        for instance in restarted:
            instance.kill()
            instance.exit_code()


def test_a_returning_or_new_instance_serves_the_current_role_version(factory):
    cluster = factory.cluster(3).start()
    db, away = cluster[0], cluster[2]
    deploy(db, "z", "function role.start() fiber.sleep(0.3) rawset(outside, 'z', true) end")
    deploy(db, "a", WHO)
    away.kill()
    wait_until(lambda: db.state_of(away) == "Offline", "its absence")
    deploy(db, "a", WHO + "function role.start() note(outside.z) end", "2", needs=["z"])
    for late in (away.start(), cluster.add().start()):
        assert wait_until(lambda i=late: i.call("role.call", "a.who", [], {"on": i.name}), "a call") == [late.name, "2"]
        assert notes(late, "a") == [True]
    cluster.stop()
    cluster.start()
    assert db.connection.call("a.who")[0][1] == "2"


def test_role_placement_follows_labels_failure_domains_and_crashes(factory):
    cluster = factory.cluster(1)
    for zone in "aab":
        cluster.add(failure_domain={"zone": zone}, labels={"kind": "compute"})
    db = cluster.start()[0]
    wait_until(lambda: db.sql("SELECT count(*) FROM _pico_instance WHERE labels = 'kind=compute'") == [[3]], "labels")
    deploy(db, "r", WHO + "function role.start() note(1) end", place={"copies": 2, "labels": {"kind": "compute"}})
    holders = running_on(db, "r")
    assert len(holders) == 2 and "i4" in holders and holders == {i.name for i in cluster if notes(i, "r")}
    assert db.call("role.call", "r.who")[0] in holders
    db.call("set_labels", "i4", {})
    assert running_on(db, "r") == {"i2", "i3"}
    db.call("set_labels", "i1", {"kind": "compute"})
    victim = cluster.by_name(max(running_on(db, "r")))
    victim.kill()
    wait_until(lambda: running_on(db, "r") == {"i1", "i2", "i3"} - {victim.name}, "a replacement")


def test_a_role_placed_on_masters_follows_a_switchover_and_stops_at_shutdown(factory):
    cluster = factory.pairs()
    name, master, replica, db = cluster.pick()
    code = "function role.start() note('start') end function role.stop() note('stop') require('log').info('bye') end"
    deploy(db, "r", code, place="masters")
    db.call("switchover", name)
    wait_until(lambda: (notes(master, "r"), notes(replica, "r")) == (["start", "stop"], ["start"]), "the move")
    replica.stop()
    assert "bye" in replica.log()


def test_a_singleton_role_never_runs_on_two_instances_at_once(factory, tmp_path):
    cluster, beats = factory.cluster(3).start(), tmp_path / "beats"
    code = f"""function role.start()
        local life = me() .. ':' .. require('uuid').str()
        fiber.create(function() while true do
            local file = io.open('{beats}', 'a') file:write(life, '\\n') file:close() fiber.sleep(0.01)
        end end)
    end"""

    def lives():
        return [life for life, _ in itertools.groupby(beats.read_text().split())]

    def holder():
        return cluster.by_name(lives()[-1].split(":")[0])

    for version in "12":
        deploy(cluster[0], "r", code, version, {"settle": 0.1}, place="one")
    first = holder()
    first.kill()
    wait_until(lambda: holder() is not first, "another holder")
    first.start()
    cluster.wait_ready()
    # Without a majority the holder cannot renew its lease, so it must stop.
    others = [instance for instance in cluster if instance is not holder()]
    for other in others:
        other.pause()
    wait_until(lambda: time.time() - beats.stat().st_mtime > 1, "the holder to stop")
    before = len(lives())
    for other in others:
        other.resume()
    wait_until(lambda: len(lives()) > before, "the role to go on")
    assert len(lives()) == len(set(lives())) >= 4


def test_a_version_that_crashes_its_instance_is_rolled_back(factory):
    cluster = factory.cluster(3).start()
    deploy(cluster[2], "r", WHO)
    assert "went away" in expect_error(
        "ROLE_FAILED", deploy, cluster[2], "r", f"function role.start() {CRASH} end", "2"
    )
    assert cluster[0].exit_code() == 3 and len(cluster.running()) == 2
    cluster[0].start()
    cluster.wait_ready()
    assert cluster[0].call("role.call", "r.who", [], {"on": "i1"}) == ["i1", "1"]


def test_a_role_that_hangs_in_c_causes_a_failover_and_its_process_exits(factory):
    name, master, replica, db = factory.pairs().pick()
    deploy(db, "r", "function role.functions.hang() return ('a'):rep(30000):find('.-.-.-b') end")
    expect_error("UNKNOWN", db.call, "role.call", "r.hang", [], {"on": master.name})
    assert master.exit_code() == 70 and "hangs where it cannot be interrupted" in master.log()
    assert db.replicaset(name)["master"] == replica.name


STEPS = {
    "schema": ("CREATE TABLE made (id INT PRIMARY KEY); CREATE INDEX i ON t (v)", "SELECT count(*) + 1 FROM made"),
    "rows": ("UPDATE t SET v = v + 1", "SELECT DISTINCT v FROM t"),
    "global": ("UPDATE g SET v = v + 1", "SELECT v FROM g"),
    "rights": ("CREATE ROLE made", "SELECT count(*) FROM _pico_user WHERE name = 'made'"),
}
DEATHS = [(step, "migration.step_done") for step in STEPS]
DEATHS += [("schema", "migration.step_begins"), ("schema", "schema.rows_prepared")]
DEATHS += [("rows", "commit.prepared"), ("rows", "home.decided")]


@pytest.mark.sampled(every=3)
@pytest.mark.parametrize(("step", "point"), DEATHS)
def test_a_migration_statement_runs_once_although_the_leader_dies(factory, tmp_path, step, point):
    file = tmp_path / "failpoints"
    cluster = factory.pairs(env={"PICODATA_FAILPOINTS": str(file)})
    db = cluster.pick()[2]
    db.sql("CREATE TABLE g (id INT PRIMARY KEY, v INT) DISTRIBUTED GLOBALLY")
    db.sql("INSERT INTO g VALUES (1, 0)")
    db.call("crud.insert_many", "t", [[key, 0] for key in range(2000)])
    file.write_text(f"{point} exit")
    statement, check = STEPS[step]
    assert deploy(db, "r", more={"migrations/1.sql": statement})["migrations"] == ["migrations/1.sql"]
    assert len(cluster.running()) == 3 and db.sql(check) == [[1]]


@pytest.mark.sampled(every=2)
@pytest.mark.parametrize("point", ["task.committing", "task.committed", "task.claimed", "task.delivered"])
def test_a_master_crash_at_any_task_step_neither_repeats_nor_loses_tasks(factory, tmp_path, point):
    file = tmp_path / "failpoints"
    cluster = factory.pairs(env={"PICODATA_FAILPOINTS": str(file)})
    db = cluster.pick()[2]
    deploy(db, "w", ADD)
    db.call("task.pause", "default")
    for key in range(100):
        submit(db, "w.pass", key, 1000 + key)
    once = {key: submit(db, "w.add", key, semantics="at_most_once") for key in range(2000, 2020)}
    file.write_text(f"{point} exit")
    wait_until(lambda: db.call("task.resume", "default") is None, "the end of the pause")
    wait_idle(db)
    states = {key: db.call("task.get", task)["state"] for key, task in once.items()}
    assert len(cluster.running()) == 3 and set(states.values()) <= {"done", "lost"}
    assert point != "task.claimed" or "lost" in states.values()
    done = [*range(100), *range(1000, 1100), *(key for key, state in states.items() if state == "done")]
    assert db.sql("SELECT id, v FROM t ORDER BY id") == [[key, 1] for key in done]


def test_a_task_does_not_run_before_it_is_replicated(factory):
    name, master, replica, db = factory.pairs().pick()
    deploy(db, "w", "function role.tasks.a() note('ran') end")
    db.call("set_setting", "offline_after_ms", 20_000)
    (key,) = keys_on(db, name, 1)
    replica.pause()
    with ThreadPoolExecutor() as pool:
        task = pool.submit(run, Client(master), "w.a", key)
        wait_until(lambda: master.eval("return box.space._pico_task_row:len()")[0], "its row")
        expect_error("TIMEOUT", master.call, "task.get", row_id(master), {"timeout": 0.3})
        assert notes(master, "w") == []
        replica.resume()
        assert task.result()["state"] == "done"


def row_id(master):
    """Returns the id of the only task."""
    return "".join(
        f"{part % 2**64:016x}" for part in master.eval("return box.space._pico_task_row:select()[1]")[0][1:3]
    )


@pytest.mark.parametrize("event", ["death", "move"])
def test_running_tasks_idempotency_keys_and_schedules_survive_a_failover_or_bucket_move(factory, event):
    name, master, _, db = factory.pairs().pick()
    db.call("set_labels", db.name, {"kind": "compute"})
    deploy(db, "w", ADD + "function role.tasks.tick() end", place={"labels": {"kind": "compute"}})
    (key,) = keys_on(db, name, 1)
    schedule = {"task": "w.tick", "table": "t", "key": key, "every": 0.1, "missed": "all", "overlap": True}
    db.call("schedule.set", "s", schedule)
    done, slow = run(db, "w.add", key, idempotency_key="k"), submit(db, "w.slow", key)
    later, _ = submit(db, "w.add", key, delay=1000), submit(db, "w.outside", key)
    token = db.call("task.claim")[0]["token"]
    wait_for_state(db, slow, "running")
    text = """SELECT extract(epoch FROM CAST(substr(idempotency_key, 3) AS TIMESTAMPTZ))
        FROM _pico_task WHERE task = 'w.tick'"""
    wait_until(lambda: db.sql(text), "a period at the old master")
    if event == "death":
        master.kill()
    else:
        db.call("set_weight", name, 0)
        wait_until(lambda: db.replicaset(name)["buckets"] == 0, "the move")
    assert run(db, "w.add", key, idempotency_key="k") == done
    assert db.call("task.finish", token)["state"] == "done"
    db.eval("rawset(_G, 'go', true)")
    db.call("task.retry", later)
    assert [wait_finished(db, task)["state"] for task in (slow, later)] == ["done", "done"]
    assert (total(db), notes(db, "w")) == (4, ["computed"])
    now = time.time()
    wait_until(lambda: max(db.sql(text))[0] > now, "a period at the new master")
    assert {round(float(b - a), 3) for (a,), (b,) in itertools.pairwise(sorted(db.sql(text)))} == {0.1}


POISONS = {
    "transaction": "role.tasks.a = function(tx, is_poison) if is_poison then die() end add(tx) end",
    "compute": "role.tasks.a = {apply = add, compute = function(t) fiber.sleep(0.01) return t.args[1] and die() end}",
    "apply": "role.tasks.a = {compute = function() end, apply = function(tx) if tx.args[1] then die() end add(tx) end}",
}


@pytest.mark.sampled(every=3)
@pytest.mark.parametrize("part", POISONS)
def test_only_the_task_that_crashes_its_instance_is_marked_dead(factory, part):
    cluster = factory.pairs()
    name, master, _, db = cluster.pick()
    db.call("set_labels", (master if part == "compute" else db).name, {"kind": "compute"})
    deploy(db, "w", f"{ADD} local function die() {CRASH} end {POISONS[part]}", place={"labels": {"kind": "compute"}})
    db.call("task.pause", "default")
    tasks = [submit(db, "w.a", key, n == 20) for n, key in enumerate(keys_on(db, name, 40))]
    with restarting(cluster) as statuses:
        db.call("task.resume", "default")
        tasks = [wait_finished(db, task) for task in tasks]
        assert total(db) == 39
    assert collections.Counter(task["state"] for task in tasks) == {"done": 39, "dead": 1}
    assert "ended or hung its process" in tasks[20]["error"] and 1 < len(statuses) <= 3


def test_a_role_whose_start_crashes_the_instance_is_held_back_so_it_can_be_reconfigured(factory):
    cluster = factory.cluster(1).start()
    db, code = cluster[0], f"function role.start(config) if config.is_bad then {CRASH} end end"
    deploy(db, "r", code, config={"is_bad": {"type": "boolean", "default": False}})
    with restarting(cluster):
        with pytest.raises(tarantool.error.NetworkError):
            Client(db).call("role.configure", "r", {"is_bad": True})
        wait_until(lambda: Client(db).call("role.status", "r")["state"] == "unhealthy", "the role to be held back")
        assert Client(db).call("role.configure", "r", {"is_bad": False})["state"] == "healthy"


def test_follow_up_tasks_are_delivered_even_when_they_fill_the_task_memory(factory):
    db = factory.cluster(1, memtx_memory=100 << 20).start()[0]
    code = """function role.tasks.large() note(1) end
    function role.tasks.cause(tx) tx.submit{task = 'w.large', queue = 'narrow', args = {('x'):rep(100000)}} end"""
    deploy(db, "w", code)
    db.call("set_setting", "task_memory_percent", 1)
    db.call("task.set_queue", "narrow", {"waiting_max": 1})
    for queue in ("narrow", "default"):
        db.call("task.pause", queue)
    causes = [submit(db, "w.cause", attempts=1) for _ in range(18)]
    db.call("task.resume", "default")
    wait_finished(db, causes[12])
    db.call("task.set_queue", "narrow", {"waiting_max": 100})
    db.call("task.resume", "narrow")
    wait_until(lambda: len(notes(db, "w")) == 18, "all follow-ups")


def test_a_failed_global_write_is_not_recorded_as_migrated_by_the_next_leader(factory, tmp_path):
    file = tmp_path / "failpoints"
    cluster = factory.pairs(env={"PICODATA_FAILPOINTS": str(file)})
    db = cluster.pick()[2]
    db.sql("CREATE TABLE g (id INT PRIMARY KEY) DISTRIBUTED GLOBALLY")
    db.sql("INSERT INTO g VALUES (1)")
    file.write_text("migration.step_done exit")
    expect_error("ROLE_FAILED", deploy, db, "r", more={"migrations/1.sql": "INSERT INTO g VALUES (2), (1)"})
    assert len(cluster.running()) == 3 and db.sql("SELECT id FROM g") == [[1]]


def test_a_singleton_role_moves_with_its_running_tasks_and_upgrades_on_its_new_instance(factory):
    db, other = factory.cluster(2).start()
    code = """role.tasks.a = {compute = function()
        rawset(outside, 'computing', fiber.self())
        fiber.sleep(me() == 'i1' and 1000 or 0)
        return me()
    end}"""
    db.call("set_labels", db.name, {"kind": "old"})
    deploy(db, "r", code, place={"copies": "one", "labels": {"kind": "old"}})
    task = submit(db, "r.a", timeout=1000)
    wait_until(lambda: db.eval("return rawget(_G, 'computing') ~= nil")[0], "the computation")
    db.call("set_labels", other.name, {"kind": "old"})
    db.call("set_labels", db.name, {"kind": "new"})
    assert wait_finished(db, task)["result"] == other.name
    assert db.eval("return computing:status()")[0] == "dead"
    code += " function role.start() assert(me() == 'i1') end"
    deploy(db, "r", code, "2", place={"copies": "one", "labels": {"kind": "new"}})
    assert running_on(db, "r") == {db.name}
