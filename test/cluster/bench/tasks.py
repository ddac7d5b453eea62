"""Benchmarks roles and tasks, and prints tables: `python -m bench.tasks [PART...]`.

If TARANTOOL_QUEUE names a checkout of tarantool/queue, its `fifottl` runs alternately for comparison.
"""

import argparse
import collections
import contextlib
import json
import os
import pathlib
import statistics
import subprocess
import tempfile
import time

from bench.operations import KEY, Cpu, load, load_calls, machine, table
from harness import PASSWORD, Cluster, Instance, wait_until
from harness.programs import Client, deploy, keys_on, run, submit, task_spec

TASKS, TURNS, MILLION = 100_000, 3, 1_000_000
LOGIN = f"admin:{PASSWORD}"
LOAD = {"in_flight": 128, "milliseconds": 600_000, "keys": TASKS, "login": LOGIN}
ROLE = """local clock = require('clock')
local function add(tx) tx.upsert('t', {tx.key, 1}, {{'+', 'v', 1}}) end
role.tasks.add, role.tasks.outside = add, {apply = add}
function role.start() end
function role.functions.echo(value) return value end
function role.tasks.since(_, time) return clock.time() - time end
function role.tasks.now() return clock.time() end
"""
PEER = """
box.cfg{listen = 'ADDRESS', memtx_memory = 2^30, feedback_enabled = false, log = 'log'}
local fiber, tube = require('fiber'), require('queue').create_tube('tube', 'fifottl')
local t = box.schema.space.create('t')
t:create_index('primary')
function put(key) return tube:put(key) end
function take() return tube:take(0) end
function finish(task) t:upsert({task[3], 1}, {{'+', 2, 1}}) tube:ack(task[1]) end
function drain()
    local ends = fiber.channel(128)
    for _ = 1, 128 do fiber.create(function() for task in take do finish(task) end ends:put(true) end) end
    for _ = 1, 128 do ends:get() end
end
box.schema.user.passwd('admin', 'PASSWORD')
"""


@contextlib.contextmanager
def started(folder, size):
    cluster = Cluster(folder, size, replication_factor=2, memtx_memory=2 << 30)
    try:
        cluster.start().wait_balanced().wait_in_sync()
        cluster[0].sql("CREATE TABLE t (id INT PRIMARY KEY, v INT)")
        deploy(cluster[0], "bench", ROLE)
        cluster[0].call("task.set_queue", "default", {"waiting_max": 2 * MILLION})
        yield cluster, [cluster.master_of(one["name"]) for one in cluster[0].status()["replicasets"]]
    finally:
        cluster.kill()


@contextlib.contextmanager
def started_peer(folder):
    if not (source := os.environ.get("TARANTOOL_QUEUE")):
        yield None
        return
    peer = Instance(folder, name="peer")
    folder.mkdir(parents=True, exist_ok=True)
    (folder / "peer.lua").write_text(PEER.replace("ADDRESS", peer.address).replace("PASSWORD", PASSWORD))
    env = {**os.environ, "LUA_PATH": f"{source}/?.lua;{source}/?/init.lua;;"}
    peer.process = subprocess.Popen(["tarantool", "peer.lua"], cwd=folder, env=env)
    try:
        wait_until(lambda: peer.eval("return 1"), "the peer")
        yield peer
    finally:
        peer.kill()


def clients(instance, kind, count):
    command = ["tarantool", pathlib.Path(__file__).with_suffix(".lua"), f"{LOGIN}@{instance.address}", kind, str(count)]
    return subprocess.Popen(command, stdout=subprocess.PIPE, text=True)


def result(process):
    return json.loads(process.communicate()[0])


def fill(db, count, task="bench.add", **options):
    load_calls(db, "task.submit", task_spec(task, KEY, **options), requests=count, **LOAD)


def drain(db, keys):
    """Resumes the queue and waits for a final low-priority task on each of these keys."""
    last = [submit(db, "bench.add", key, priority=-1) for key in keys]
    db.call("task.resume", "default")
    for task in last:
        Client(db).call("task.wait", task)


def percentiles(seconds):
    cuts = statistics.quantiles(seconds, n=100)
    return f"p50 {cuts[49] * 1e3:.2f} ms, p99 {cuts[98] * 1e3:.2f} ms"


def resident(instance):
    return int(pathlib.Path(f"/proc/{instance.process.pid}/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE")


def rates(folder, size=2):
    figures = collections.defaultdict(list)

    @contextlib.contextmanager
    def timed(what, masters, instances):
        of_masters, of_all, began = Cpu(masters), Cpu(instances), time.monotonic()
        yield
        figures[what].append((TASKS / (time.monotonic() - began), of_masters.per(TASKS)[1], of_all.per(TASKS)[0]))

    with started(folder, size) as (cluster, masters), started_peer(folder / "peer") as peer:
        db = masters[0]
        keys = [keys_on(db, one["name"], 1)[0] for one in db.status()["replicasets"]]
        for _ in range(TURNS):
            db.call("task.pause", "default")
            with timed("crud.replace", masters, cluster):
                load_calls(db, "crud.replace", "t", [KEY, 1], requests=TASKS, **LOAD)
            with timed("submit", masters, cluster):
                fill(db, TASKS)
            with timed("run in the database", masters, cluster):
                drain(db, keys)
            fill(db, TASKS, "bench.outside")
            with timed("claim and finish", masters, cluster):
                result(clients(db, "workers", TASKS))
            if peer and size == 2:
                put = {"function": "put", "arguments": "91,", "requests": TASKS, **LOAD}
                with timed("peer: put", [peer], [peer]):
                    load(peer, "call", **put)
                with timed("peer: run in the database", [peer], [peer]):
                    peer.connect(timeout_s=600).call("drain")
                load(peer, "call", **put)
                with timed("peer: take and ack", [peer], [peer]):
                    result(clients(peer, "peer_workers", TASKS))
    for what, turns in figures.items():
        rate, tx, cpu = map(statistics.median, zip(*turns, strict=True))
        yield what, f"{rate:.0f}/s, {tx:.1f} us of masters' tx threads, {cpu:.1f} us in all"


def two_replicasets(folder):
    return ((f"two replicasets: {what}", figure) for what, figure in rates(folder, 4))


def backlog(folder):
    """Measures the cost of a backlog of lowest-priority tasks with the same queue and handler."""

    def cost_us(db):
        tx_ns = pathlib.Path(f"/proc/{db.process.pid}/schedstat")
        fill(db, 1000)
        last, before = submit(db, "bench.add", 1, priority=-1), int(tx_ns.read_text().split()[0])
        code = "local task = require('picodata').task task.resume('default') task.wait(...) task.pause('default')"
        db.eval(code, last)
        spent, ((done,),) = int(tx_ns.read_text().split()[0]) - before, db.sql("SELECT sum(v) FROM t")
        db.sql("DELETE FROM t")
        return spent / done / 1000

    def stored(db):
        return db.eval(
            "local rows = box.space._pico_task_row return box.slab.info().items_used + rows.index[0]:bsize()"
        )[0]

    with started(folder, 2) as (_, (db,)):
        db.call("task.pause", "default")
        few = statistics.median(cost_us(db) for _ in range(15))
        rows, process = stored(db), resident(db)
        fill(db, MILLION, priority=-2)
        rows, process = (stored(db) - rows) / MILLION, (resident(db) - process) / MILLION
        yield "a task, with 1M waiting", f"{rows:.0f} B in memtx, {process:.0f} B of the master's process"
        many = statistics.median(cost_us(db) for _ in range(15))
        yield "a run with 1M waiting against 1,000", f"{many:.1f} us, {few:.1f} us: {many / few:.2f}"


def latencies(folder):
    def p99_us(db):
        get = {**LOAD, "in_flight": 1, "milliseconds": 2000}
        return statistics.median(load_calls(db, "crud.get", "t", KEY, **get)["p99_us"] for _ in range(TURNS))

    with started(folder, 2) as (_, (db,)):
        took = [time.sleep(0.005) or run(db, "bench.since", key, time.time())["result"] for key in range(1000)]
        yield "submit to handler, at rest", percentiles(took)
        db.call("schedule.set", "s", {"task": "bench.now", "every": 0.02, "missed": "all", "overlap": True})
        time.sleep(8)
        db.call("schedule.drop", "s")
        periods = db.sql("""SELECT CAST(result AS TEXT),
            extract(epoch FROM CAST(substr(idempotency_key, 3) AS TIMESTAMPTZ))
            FROM _pico_task WHERE task = 'bench.now' AND state = 'done'""")
        yield "lateness of a schedule", percentiles([float(ran) - float(due) for ran, due in periods])
        at_rest, before = p99_us(db), resident(db)
        with clients(db, "idle", 10_000) as idle:
            idle.stdout.readline()
            beside, each = p99_us(db), (resident(db) - before) / 10_000
            idle.kill()
        yield "10,000 idle workers", f"{each / 1000:.1f} KB each; p99 of gets {beside:.0f} us, {at_rest:.0f} us without"


def failover(folder):
    with started(folder, 4) as (cluster, _):
        name, master, _, db = cluster.pick()
        db.call("task.pause", "default")
        fill(db, 2 * TASKS)
        db.call("task.resume", "default")
        began = time.time()
        master.kill()
        successor = wait_until(lambda: (now := db.replicaset(name)["master"]) != master.name and now, "a new master")
        drain(db, keys_on(db, name, 1))
        ((first,),) = db.sql("SELECT extract(epoch FROM min(ended_at)) FROM _pico_task WHERE worker = ?", successor)
        yield (
            "kill -9 of a master with 100,000 waiting, to the next task's end",
            f"{(float(first) - began) * 1e3:.0f} ms",
        )


def deploys(folder):
    more = {"prices.lua": "".join(f"function price_{n}(cents) return cents * {n} + 1 end\n" for n in range(1900))}
    with started(folder, 4) as (_, (db, _)):
        began = time.monotonic()
        deploy(db, "large", ROLE + "require('prices')", more=more)
        yield "deploy of 100 KB to 4 instances", f"{(time.monotonic() - began) * 1e3:.0f} ms"
        at_rest, meanwhile = [], []
        for version in range(2, 2 + TURNS):
            at_rest.append(result(clients(db, "steady", 22_000)))
            calls = clients(db, "steady", 22_000)
            deploy(db, "bench", ROLE, str(version), {"settle": 1}, more=more)
            meanwhile.append(result(calls))
        before, during = (statistics.median(turn["p99_ms"] for turn in turns) for turns in (at_rest, meanwhile))
        errors = sum(turn["errors"] for turn in meanwhile)
        yield "upgrade under 5,000 calls a second", f"{errors} errors; p99 {during:.2f} ms, {before:.2f} ms at rest"


def main():
    parts = (rates, two_replicasets, backlog, latencies, failover, deploys)
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("parts", nargs="*", help=f"of {', '.join(part.__name__ for part in parts)}; all by default")
    chosen = parser.parse_args().parts
    print(f"\n## Roles and tasks\n\n{machine()}\n\n{table(['what', 'result'], [])}")
    for part in parts:
        if part.__name__ in chosen or not chosen:
            with tempfile.TemporaryDirectory(prefix="picodata-bench-") as folder:
                for what, figure in part(pathlib.Path(folder)):
                    print(f"| {what} | {figure} |", flush=True)


if __name__ == "__main__":
    main()
