"""Benchmarks bucket moves under 1,000 puts per second: `python -m bench.moves [CASE_NUMBER...]`.

If TARANTOOL_VSHARD names a checkout of tarantool/vshard, vshard runs alternately with picodata. Both use the first
master as the router. vshard has 15 senders, its fastest setting, and its writes do not wait for replicas.
"""

import argparse
import collections
import json
import os
import pathlib
import statistics
import subprocess
import tempfile
import time
import uuid

from bench.operations import machine, table
from harness import PASSWORD, Cluster, lua, wait_until
from harness.placement import BY_TENANT, wait_settled

ROWS, TURNS, BEFORE_S, WAIT_S = 300_000, 3, 3, 300
Case = collections.namedtuple("Case", "name copies row_bytes buckets before after")
CASES = [
    Case("2 to 3 replicasets of two, rows of 100 B", 2, 100, 3000, (1, 1, 0), (1, 1, 1)),
    Case("the same, rows of 1 KB", 2, 1000, 3000, (1, 1, 0), (1, 1, 1)),
    Case("rows of 100 B, no replicas", 1, 100, 3000, (1, 1, 0), (1, 1, 1)),
    Case("all rows in one bucket, no replicas", 1, 100, 2, (1, 0), (0, 1)),
    Case("the same with a replica", 2, 100, 2, (1, 0), (0, 1)),
]
FILL = """local count, bytes, tenant = ...
for first = 1, count, 500 do
    local rows = {}
    for id = first, first + 499 do table.insert(rows, {tenant ~= nil and tenant or id, id, ('x'):rep(bytes)}) end
    PUT_MANY('t', rows)
end"""
STORAGE = """
vshard = require('vshard')
local config, me = CONFIG, UUID
function weigh(weights)
    for id, weight in pairs(weights) do config.sharding[id].weight = weight end
    vshard.storage.cfg(config, me)
    vshard.storage.rebalancer_wakeup()
end
weigh({})
function route() vshard.router.cfg(config) return vshard.router.bootstrap({if_not_bootstrapped = true}) end
function bucket_of(tenant) return vshard.router.bucket_id_mpcrc32(tenant) end
function store(row) return box.space.t:replace(row) end
function put(_, row)
    row[4] = bucket_of(row[1])
    return assert(vshard.router.callrw(row[4], 'store', {row}, {timeout = 60}))
end
function fetch(key) return box.space.t:get(key) end
function get(_, key) return assert(vshard.router.callrw(bucket_of(key[1]), 'fetch', {key}, {timeout = 60})) end
function put_many(_, rows)
    local fiber = require('fiber')
    local ends = fiber.channel(#rows)
    for _, row in ipairs(rows) do fiber.create(function() ends:put(put('t', row)) end) end
    for _ in ipairs(rows) do ends:get() end
end
if not box.info.ro then
    box.schema.space.create('t'):create_index('primary', {parts = {{1, 'integer'}, {2, 'integer'}}})
    box.space.t:create_index('bucket_id', {parts = {{4, 'unsigned'}}, unique = false})
    box.schema.user.grant('storage', 'super')
    box.schema.user.passwd('admin', PASSWORD)
end
"""


class Picodata:
    GET, PUT, PUT_MANY = "picodata.crud.get", "picodata.crud.replace", "require('picodata').crud.replace_many"

    def __init__(self, cluster, case):
        self.case, self.router = case, cluster.start().master_of("default_1")
        self.router.call("set_setting", "move_buckets_max", min(100, case.buckets // 2))
        self.weigh(case.before)
        wait_settled(self.router)
        self.router.sql(BY_TENANT)

    def weigh(self, weights):
        for number, weight in enumerate(weights, 1):
            self.router.call("set_weight", f"default_{number}", weight)

    def move(self):
        """Sets the new weights and waits until the buckets have their new owners."""
        self.weigh(self.case.after)
        share = self.case.buckets * 0.97 / sum(self.case.after)

        def has_moved():
            status = self.router.status()
            return status["replicasets"][-1]["buckets"] > share and all(
                m["phase"] != "copying" for m in status["moves"]
            )

        wait_until(has_moved, "the moves", WAIT_S)

    def is_clean(self):
        return not self.router.status()["moves"]

    def bucket_of(self, tenant):
        return self.router.call("bucket_id", "t", [tenant, 0])

    def count(self):
        return self.router.sql("SELECT count(*) FROM t")[0][0]


class Vshard:
    GET, PUT, PUT_MANY = "get", "put", "put_many"

    def __init__(self, cluster, case):
        self.case, self.router, self.masters = case, cluster[0], cluster[:: case.copies]
        self.ids, sharding = [str(uuid.uuid4()) for _ in case.before], {}
        uuids = {instance: str(uuid.uuid4()) for instance in cluster}
        for at, instance in enumerate(cluster):
            home = sharding.setdefault(self.ids[at // case.copies], {"weight": case.before[at // case.copies]})
            member = {"uri": f"storage:{PASSWORD}@{instance.address}", "master": instance in self.masters}
            home.setdefault("replicas", {})[uuids[instance]] = {"name": instance.name, **member}
        config = {"sharding": sharding, "bucket_count": case.buckets, "rebalancer_max_sending": 15}
        config |= {"memtx_memory": 1 << 30, "feedback_enabled": False, "log": "log", "replication_connect_quorum": 0}
        source = os.environ["TARANTOOL_VSHARD"]
        env = {**os.environ, "LUA_PATH": f"{source}/?.lua;{source}/?/init.lua;;"}
        for instance in cluster:
            code = STORAGE.replace("CONFIG", lua(config)).replace("UUID", lua(uuids[instance]))
            (instance.folder / "peer.lua").write_text(code.replace("PASSWORD", lua(PASSWORD)))
            quiet = {"stdin": subprocess.DEVNULL, "stderr": subprocess.DEVNULL}
            instance.process = subprocess.Popen(["tarantool", "peer.lua"], cwd=instance.folder, env=env, **quiet)
        wait_until(
            lambda: all(i.eval("return 1") for i in cluster) and self.router.eval("return route()")[0], "vshard", 90
        )

    def buckets(self, status):
        return [master.eval("return box.space._bucket.index.status:count(...)", status)[0] for master in self.masters]

    def move(self):
        if self.case.buckets == 2:
            for master in self.masters:
                master.eval("vshard.storage.rebalancer_disable()")
            self.router.eval("assert(vshard.storage.bucket_send(2, ..., {timeout = 60}))", self.ids[1])
            return
        for master in self.masters:
            master.eval("weigh(...)", dict(zip(self.ids, self.case.after, strict=True)))
        wait_until(lambda: self.buckets("active")[-1] > self.case.buckets * 0.99 / 3, "the moves", WAIT_S)

    def is_clean(self):
        return sum(self.buckets(None)) == sum(self.buckets("active"))

    def bucket_of(self, tenant):
        return self.router.eval("return bucket_of(...)", tenant)[0]

    def count(self):
        return sum(master.eval("return box.space.t:len()")[0] for master in self.masters)


def measure(system, cluster, case):
    """Measures the time until the buckets have moved. CPU time and longest waits also cover deleting the old
    copies."""
    db = system(cluster, case)
    tenants = [next(n for n in range(99) if db.bucket_of(n) == bucket) for bucket in (2, 1) if case.buckets == 2]
    db.router.eval(FILL.replace("PUT_MANY", db.PUT_MANY), ROWS, case.row_bytes, *tenants[:1])
    words = [
        pathlib.Path(__file__).with_suffix(".lua"),
        f"admin:{PASSWORD}@{db.router.address}",
        db.PUT,
        case.row_bytes,
    ]
    with subprocess.Popen(
        ["tarantool", *map(str, words + tenants)], stdin=subprocess.PIPE, stdout=subprocess.PIPE
    ) as writer:
        time.sleep(2 * BEFORE_S)
        began, cpu_s = time.monotonic(), sum(instance.cpu_s() for instance in cluster)
        db.move()
        figures = {"s": time.monotonic() - began}
        wait_until(db.is_clean, "the old copies to be deleted", WAIT_S)
        figures["s with deleting"] = time.monotonic() - began
        figures["CPU s"] = sum(instance.cpu_s() for instance in cluster) - cpu_s
        puts = json.loads(writer.communicate()[0])
    for name, since, until in [("before", began - BEFORE_S, began), ("meanwhile", began, began + figures["s"])]:
        times = [took * 1e3 for sent, took, *_ in puts if since <= sent < until]
        figures[f"p99 ms {name}"] = statistics.quantiles(times, n=100)[98]
    for name, wanted in zip(["longest ms to it", "longest ms to others"], tenants, strict=False):
        figures[name] = max(took * 1e3 for sent, took, tenant, _ in puts if tenant == wanted and sent >= began)
    return figures, sum(not is_done for *_, is_done in puts) + abs(db.count() - ROWS - len(puts))


def turn(system, case):
    with tempfile.TemporaryDirectory(prefix="picodata-bench-") as folder:
        cluster = Cluster(
            folder, len(case.before) * case.copies, case.copies, memtx_memory=1 << 30, bucket_count=case.buckets
        )
        try:
            return measure(system, cluster, case)
        finally:
            cluster.kill()


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("cases", nargs="*", type=int, help=f"from 1 to {len(CASES)}; all by default")
    cases = [CASES[number - 1] for number in parser.parse_args().cases] or CASES
    print(
        f"\n## Moves\n\n{machine()}\n\n{table(['300,000 rows', '', 'medians', 'errors, rows missed or doubled'], [])}"
    )
    systems = [Picodata, Vshard] if "TARANTOOL_VSHARD" in os.environ else [Picodata]
    for case in cases:
        turns = [{system: turn(system, case) for system in systems} for _ in range(TURNS)]
        for system in systems:
            figures, errors = zip(*(one[system] for one in turns), strict=True)
            medians = "; ".join(f"{statistics.median(one[name] for one in figures):.2f} {name}" for name in figures[0])
            print(f"| {case.name} | {system.__name__.lower()} | {medians} | {sum(errors)} |", flush=True)


if __name__ == "__main__":
    main()
