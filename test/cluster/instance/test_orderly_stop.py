"""SIGTERM: running work finishes or is handed over, and clients of other instances notice nothing."""

import contextlib
import itertools
import signal
from concurrent.futures import ThreadPoolExecutor

import pytest

from harness import PASSWORD, pg, wait_until
from harness.errors import expect_error
from harness.programs import Client, deploy, keys_on, notes, submit, wait_finished, wait_for_state
from harness.workers import Worker

pytestmark = [pytest.mark.default_timers, pytest.mark.no_errors]

# `hold` blocks until the test inserts the row `id` into the table gate.
ROLE = """
local function hold(id)
    note(id)
    while #picodata.crud.get('gate', id).rows == 0 do fiber.sleep(0.02) end
end
function role.functions.book(id)
    hold(id)
    picodata.crud.replace('t', {id, 1})
    return me()
end
function role.functions.brief(id)
    fiber.sleep(0.01)
    return picodata.crud.replace('t', {id, 1}) and true
end
role.tasks.export = {timeout = 3600, compute = function(task) hold(task.args[1]) return me() end}
role.tasks.pause = {compute = function() fiber.sleep(0.01) end}
function role.tasks.once() end
"""
PROCEDURE = """CREATE PROCEDURE slow(k INT) LANGUAGE lua ON TABLE t (k) AS $$
    require('log').info('procedure %d holds', k)
    while #picodata.crud.get('gate', k).rows == 0 do require('fiber').sleep(0.02) end
    picodata.crud.replace('t', {k, 1})
$$"""
# The requests of one connection begin in order, so the claim is waiting when the ping returns.
BEGIN_CLAIM = """
local connection = require('net.box').connect(...)
rawset(_G, 'idle_connection', connection)
rawset(_G, 'idle_claim', connection:call('picodata.task.claim', {{wait = 3600}}, {is_async = true}))
assert(connection:ping())
"""
# Begins writes of the global table g at a steady rate, whether or not the earlier ones have ended.
BEGIN_WRITES = """
local fiber, picodata = require('fiber'), require('picodata')
rawset(_G, 'writes', {begun = 0, ended = 0, errors = {}})
local function write(id)
    local ok, err = pcall(picodata.sql, 'INSERT INTO g VALUES (?)', {id}, {timeout = 60})
    if not ok then table.insert(writes.errors, tostring(err)) end
    writes.ended = writes.ended + 1
end
fiber.create(function()
    while not writes.is_over do
        writes.begun = writes.begun + 1
        fiber.create(write, writes.begun)
        fiber.sleep(0.01)
    end
end)
"""
NUMBERS = itertools.count(1)


def start_with_role(cluster):
    cluster.start().wait_in_sync()
    cluster[0].sql("CREATE TABLE t (id INT PRIMARY KEY, v INT)")
    cluster[0].sql("CREATE TABLE gate (id INT PRIMARY KEY)")
    deploy(cluster[0], "w", ROLE)
    return cluster


@pytest.fixture(scope="module")
def three(shared_factory):
    cluster = start_with_role(shared_factory.cluster(3, replication_factor=3))
    cluster[0].sql(PROCEDURE)
    return cluster


@pytest.fixture
def cluster(three):
    three[0].call("set_setting", "role_drain_s", 30)
    yield three
    restart_stopped(three)


def restart_stopped(cluster):
    for instance in cluster:
        if not instance.is_running():
            instance.disconnect()
            instance.start()
    cluster.wait_ready().wait_in_sync()


def master_and_other(cluster):
    master = cluster.master_of("default_1")
    return master, other_than(cluster, master)


def other_than(cluster, instance):
    return next(other for other in cluster if other is not instance)


def begin_stop(instance):
    """Sends SIGTERM and waits until the instance has begun to stop."""
    before = instance.log().count("stopping: running work")
    instance.process.send_signal(signal.SIGTERM)
    wait_until(lambda: instance.log().count("stopping: running work") > before, "the stop to begin")


def test_running_calls_finish_on_a_stopping_master(cluster):
    master, db = master_and_other(cluster)
    at_key, named, own, procedure = keys = [next(NUMBERS) for _ in range(4)]
    with ThreadPoolExecutor() as pool:
        calls = [
            pool.submit(Client(db).call, "call", "t", at_key, "write", "w.book", [at_key], {"timeout": 60}),
            pool.submit(Client(db).call, "role.call", "w.book", [named], {"on": master.name, "timeout": 60}),
            pool.submit(Client(master).call, "role.call", "w.book", [own], {"timeout": 60}),
        ]
        called = pool.submit(Client(db).sql, "CALL slow(?)", procedure)
        db.eval(BEGIN_CLAIM, f"admin:{PASSWORD}@{master.address}")
        wait_until(lambda: {at_key, named, own} <= set(notes(master, "w")), "the calls")
        wait_until(lambda: f"procedure {procedure} holds" in master.log(), "the procedure")
        begin_stop(master)
        assert db.eval("return idle_claim:wait_result(60)") == [[[]]]
        assert "stopping" in expect_error("NOT_READY", master.sql, "SELECT 1")
        assert master.status()["name"] == master.name
        # A long call does not keep short ones waiting.
        assert db.call("call", "t", 0, "write", "w.brief", [0]) is True
        db.call("crud.insert_many", "gate", [[key] for key in keys])
        assert [call.result() for call in calls] == [master.name] * 3
        called.result()
    assert master.exit_code() == 0
    assert db.sql("SELECT count(*) FROM t WHERE id BETWEEN ? AND ?", keys[0], keys[-1]) == [[4]]


def test_procedures_that_ignore_errors_are_interrupted(factory):
    db = factory.cluster(1).start()[0]
    db.call("set_setting", "role_drain_s", 1)
    db.sql("CREATE TABLE t (id INT PRIMARY KEY)")
    db.sql("""CREATE PROCEDURE endless(k INT) LANGUAGE lua ON TABLE t (k) AS $$
        local fiber = require('fiber')
        local function loop() while true do pcall(fiber.sleep, 0.1) end end
        fiber.new(loop)
        require('log').info('the loop begins')
        loop()
    $$""")
    with ThreadPoolExecutor() as pool:
        called = pool.submit(Client(db).sql, "CALL endless(1)")
        wait_until(lambda: "the loop begins" in db.log(), "the procedure")
        begin_stop(db)
        assert "interrupted because the instance is stopping" in str(called.exception())
    assert db.exit_code() == 0


def test_the_compute_step_of_an_at_most_once_task_finishes_before_shutdown(cluster):
    key = next(NUMBERS)
    task = submit(cluster[0], "w.export", None, key, semantics="at_most_once")
    worker = cluster.by_name(wait_for_state(cluster[0], task, "running")["worker"])
    db = other_than(cluster, worker)
    begin_stop(worker)
    wait_until(lambda: db.replicaset("default_1")["master"] not in (None, worker.name), "another master")
    db.sql("INSERT INTO gate VALUES (?)", key)
    assert (wait_finished(db, task)["result"], worker.exit_code()) == (worker.name, 0)


def test_a_role_placed_on_masters_is_not_stopped_while_a_task_is_computing(cluster):
    code = """
    function role.start() role.is_open = true end
    function role.stop() role.is_open = false end
    role.tasks.use = {compute = function(task) hold(task.args[1]) return role.is_open end}"""
    master, db = master_and_other(cluster)
    deploy(db, "m", ROLE + code, place="masters")
    key = next(NUMBERS)
    task = submit(db, "m.use", None, key, semantics="at_most_once")
    wait_until(lambda: key in notes(master, "m"), "the compute")
    logged = len(master.log())
    begin_stop(master)
    wait_until(lambda: "has taken over as master" in master.log()[logged:], "the handover")
    db.sql("INSERT INTO gate VALUES (?)", key)
    assert (wait_finished(db, task)["result"], master.exit_code()) == (True, 0)
    restart_stopped(cluster)
    db.call("role.drop", "m")


def test_a_compute_step_interrupted_by_shutdown_is_retried_without_using_an_attempt(cluster):
    cluster[0].call("set_setting", "role_drain_s", 1)
    key = next(NUMBERS)
    task = submit(cluster[0], "w.export", None, key, attempts=1)
    for _ in range(3):
        worker = cluster.by_name(wait_for_state(cluster[0], task, "running")["worker"])
        wait_until(lambda worker=worker: key in notes(worker, "w"), "the compute")
        worker.stop()
        assert "was interrupted" in other_than(cluster, worker).call("task.get", task)["error"]
        restart_stopped(cluster)
    cluster[0].sql("INSERT INTO gate VALUES (?)", key)
    assert wait_finished(cluster[0], task)["state"] == "done"


def test_clients_of_other_instances_see_no_error(cluster):
    master, db = master_and_other(cluster)

    def run(client, task, **options):
        assert client.call("task.run", {"task": task, **options})["state"] == "done"

    actions = [
        lambda client, n: client.call("crud.replace", "t", [-n, n]),
        lambda client, n: client.sql("UPDATE t SET v = v + 1 WHERE id < 0 AND id % 7 = 0"),
        lambda client, n: client.sql("SELECT count(*), sum(v) FROM t"),
        lambda client, n: client.call("call", "t", 0, "write", "w.brief", [0]),
        lambda client, n: client.call("role.call", "w.brief", [0], {"on": "all"}),
        lambda client, n: run(client, "w.pause", semantics="at_most_once"),
        lambda client, n: run(client, "w.once", semantics="at_most_once"),
    ]
    pairs = [(act, Client(db)) for act in actions]
    clients = [Worker(lambda n, act=act, client=client: act(client, n % 50 + 1)) for act, client in pairs]

    def await_progress():
        for client in clients:
            wait_until(lambda c=client, before=client.rounds: c.failure or c.rounds > before + 2, "a client")

    for client in clients:
        client.start()
    for stopped in (master, next(one for one in cluster if one not in (master, db))):
        await_progress()
        stopped.stop()
        await_progress()
        restart_stopped(cluster)
    for client in clients:
        client.finish()


def test_an_instance_that_lags_in_raft_sends_no_proposal_to_a_stopping_leader(factory):
    cluster = factory.cluster(3)
    for instance in cluster:
        instance.env = {"PICODATA_FAILPOINTS": str(instance.folder / "failpoint")}
    db = cluster.start()[0]
    db.call("set_setting", "offline_after_ms", 20_000)
    wait_until(lambda: sum(one["voter"] for one in db.status()["instances"]) == 3, "three voters")
    db.sql("CREATE TABLE g (id INT PRIMARY KEY) DISTRIBUTED GLOBALLY")
    leader = cluster.leader()
    lagging = other_than(cluster, leader)
    lagging.sql("INSERT INTO g VALUES (0)")

    failpoint = lagging.folder / "failpoint"
    failpoint.write_text("raft.written park 3000")
    lagging.eval(BEGIN_WRITES)
    wait_until(lambda: not failpoint.exists(), "the slow write of the log")
    leader.stop()
    assert leader.exit_code() == 0
    lagging.eval("writes.is_over = true")
    wait_until(lambda: lagging.eval("return writes.ended == writes.begun")[0], "the writes to end")
    errors, count = lagging.eval("return writes.errors, writes.begun")
    assert errors == []
    assert lagging.sql("SELECT count(*) FROM g WHERE id > 0") == [[count]]


def test_a_whole_cluster_restart_is_not_counted_as_a_task_crash(factory):
    cluster = start_with_role(factory.cluster(2)).wait_balanced()
    master = cluster.master_of("default_1")
    worker = other_than(cluster, master)
    master.call("set_setting", "role_drain_s", 1)
    master.call("set_labels", worker.name, {"kind": "compute"})
    deploy(master, "w", ROLE, "2", place={"labels": {"kind": "compute"}})
    task = submit(master, "w.export", keys_on(master, "default_1", 1)[0], 1)
    wait_for_state(master, task, "running")
    master.stop()
    worker.stop()
    cluster.start()
    error = wait_until(lambda: master.call("task.get", task).get("error"), "the end of the attempt")
    assert "was interrupted" in error


@pytest.mark.parametrize("point", ["move.stored", "move.finishing"])
def test_the_source_of_a_bucket_move_exits_normally(factory, tmp_path, point):
    failpoint = tmp_path / "failpoint"
    cluster = factory.cluster(1, env={"PICODATA_FAILPOINTS": str(failpoint)}).start()
    source = cluster[0]
    source.sql("CREATE TABLE t (id INT PRIMARY KEY)")
    source.sql("INSERT INTO t SELECT * FROM generate_series(1, 100)")
    failpoint.write_text(f"{point} park 600000")
    destination = cluster.add().start()
    wait_until(lambda: not failpoint.exists(), "the move to pause")
    cluster.wait_ready()
    source.stop()
    assert source.exit_code() == 0
    destination.kill()
    cluster.start().wait_balanced()
    assert source.sql("SELECT count(*), sum(id) FROM t") == [[100, 5050]]


def test_an_instance_with_an_open_scan_exits_normally(factory):
    cluster = pg.start(factory.cluster(2), tls=False)
    db, scanned = cluster.wait_balanced()
    db.call("set_setting", "role_drain_s", 1)
    db.sql("CREATE TABLE t (id INT PRIMARY KEY, body TEXT)")
    db.sql("INSERT INTO t SELECT i, repeat('x', 600) FROM generate_series(1, 60000) s (i)", timeout=60)
    with contextlib.closing(pg.connect(db)) as driver:
        # The rows do not fit the buffers on their way, so the scan waits for the client.
        driver.execute("BEGIN; DECLARE c CURSOR FOR SELECT * FROM t; FETCH c")
        wait_until(lambda: all(it["scans"] for it in db.call("queries")["instances"]), "the scans to open")
        scanned.stop()
    assert scanned.exit_code() == 0


@pytest.mark.long_timers
def test_a_stopping_leader_finishes_a_slow_write_of_another_instance(factory, tmp_path):
    failpoint = tmp_path / "failpoint"
    cluster = factory.cluster(3, replication_factor=3, env={"PICODATA_FAILPOINTS": str(failpoint)}).start()
    cluster.wait_in_sync()
    leader = cluster.leader()
    gateway = next(it for it in cluster if it is not leader)
    gateway.sql("CREATE TABLE g (id INT PRIMARY KEY) DISTRIBUTED GLOBALLY")
    failpoint.write_text("raft.proposed park 3500")
    with ThreadPoolExecutor() as pool:
        write = pool.submit(gateway.sql, "INSERT INTO g VALUES (1)", timeout=60)
        wait_until(lambda: not failpoint.exists(), "the proposal")
        leader.stop()
        assert write.result() == 1
