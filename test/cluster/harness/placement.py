"""Helpers for the tests of balancing, tiers and membership."""

import itertools
import threading

from harness import wait_until
from harness.waiting import WAIT_S

MIB = 1 << 20
FILL = """local name, first, last, bytes, tenant = ...
local body, rows = ('x'):rep(bytes), {}
for id = first, last do
    table.insert(rows, tenant ~= nil and {tenant, id, body} or {id, body})
    if #rows * (bytes + 200) > 1e6 or id == last then
        local answer = require('picodata').crud.replace_many(name, rows, {noreturn = true, timeout = 60})
        assert(answer == nil or answer.errors == nil)
        rows = {}
    end
end"""
PLAIN = "CREATE TABLE t (id INT PRIMARY KEY, body TEXT)"
BY_TENANT = "CREATE TABLE t (tenant INT, id INT, body TEXT, PRIMARY KEY (tenant, id)) DISTRIBUTED BY (tenant)"


def fill(db, rows, row_bytes, tenant=None):
    """Inserts rows with ids from 1 into the table t."""
    db.eval(FILL, "t", 1, rows, row_bytes, tenant)


def pending_work(db):
    return {item["name"]: item for item in db.status()["work"]}


def wait_for_reason(db, name, words):
    """Waits until the pending work item `name` has these words in its reason."""
    return wait_until(lambda: words in pending_work(db)[name]["why"], f"'{name}' to say '{words}'", 60)


def wait_settled(db, timeout_s=WAIT_S):
    """Waits until the cluster has no pending work."""

    def is_at_rest():
        if left := pending_work(db):
            raise KeyError(left)
        return True

    wait_until(is_at_rest, "all work to end", timeout_s)


def is_balanced(db, replicasets=3):
    """Whether this many replicasets own buckets, their sizes are within 10% of each other, and no work is
    pending."""
    status = db.status()
    sizes = [one["bytes"] or 0 for one in status["replicasets"] if one["buckets"]]
    is_even = max(sizes) - min(sizes) <= max(sum(sizes) / len(sizes) / 10, 50_000)
    return len(sizes) == replicasets and is_even and not status["work"]


def join(cluster, **config):
    """Starts one more instance, and waits until the cluster knows it."""
    instance = cluster.add(**config).start()
    wait_until(lambda: cluster.running()[0].state_of(instance), f"{instance.name} to join")
    return instance


def add_tier(cluster, name, size, options="bucket_count = 70", **config):
    """Creates a tier, starts its instances and returns them."""
    cluster[0].sql(f"CREATE TIER {name} WITH ({options})")
    instances = [join(cluster, tier=name, **config) for _ in range(size)]
    wait_settled(cluster[0])
    cluster.wait_ready()
    return instances


def start_with_tier(cluster, size):
    """Starts a cluster whose last `size` instances belong to the tier `eu`."""
    founders, others = cluster[:-size], cluster[-size:]
    for instance in founders:
        instance.config["peers"] = [founder.address for founder in founders]
        instance.start()
    factor = cluster.wait_ready().config["replication_factor"]
    cluster[0].sql(f"CREATE TIER eu WITH (replication_factor = {factor}, bucket_count = 700)")
    for instance in others:
        instance.config["tier"] = "eu"
        instance.start()
    wait_settled(cluster.wait_ready()[0])
    return cluster


def local_rows(instance, table):
    """Returns the rows in an instance's local space, including those hidden from queries."""
    return [row[1:] for row in instance.eval("return box.space[...]:select()", table)[0]]


def local_bytes(instance):
    return instance.eval("return box.space.t:bsize()")[0]


class Loop(threading.Thread):
    """Calls `step(number)` in a loop during a `with` block, and raises its error at the end of the block."""

    def __init__(self, step):
        super().__init__(daemon=True)
        self.step, self.is_over, self.error, self.count = step, False, None, 0

    def run(self):
        try:
            for number in itertools.takewhile(lambda _: not self.is_over, itertools.count()):
                self.step(number)
                self.count += 1
        except BaseException as error:
            self.fail(error)

    def fail(self, error):
        self.error = error

    def __enter__(self):
        self.start()
        wait_until(lambda: self.count or self.error, "the first step")
        return self

    def __exit__(self, *_):
        self.is_over = True
        self.join()
        if self.error:
            raise self.error
