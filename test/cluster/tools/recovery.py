"""Measures how long writes are unavailable after a fault: `python -m tools.recovery --rounds 20` prints a table.

An unaffected instance starts a write to one key every 5 ms. The figure is the time from the fault to the first
acknowledgement of a write that began after it. For an instance that rejoins without data, it is the time from its
start until it is in sync.
"""

import argparse
import itertools
import pathlib
import tempfile
import time

from harness import Cluster, network, wait_until

LOAD = """
    local key = ...
    local fiber, clock, crud = require('fiber'), require('clock'), require('picodata').crud
    _G.acknowledged, _G.failed, _G.is_loaded = {}, {}, true
    fiber.create(function()
        while _G.is_loaded do
            fiber.create(function()
                local began = clock.monotonic()
                local ok, err = pcall(crud.replace, 't', {key, 1})
                if ok then
                    table.insert(_G.acknowledged, {began, clock.monotonic()})
                else
                    table.insert(_G.failed, {began, tostring(err)})
                end
            end)
            fiber.sleep(0.005)
        end
    end)
"""
BULK_ROWS = 1_000_000
CHUNK_ROWS = 20_000
SETTLE_S = 60
WRITES_AT_REST = 600
# The time that a process needs to load the module.
PROCESS_START_S = 0.1


class Bench:
    def __init__(self, cluster, net):
        self.cluster, self.net = cluster, net
        cluster[0].sql("CREATE TABLE t (id INT PRIMARY KEY, v INT)")
        cluster[0].call("crud.insert_many", "t", [[i, 0] for i in range(1000)])
        self.wait_in_sync()

    def wait_in_sync(self):
        self.cluster.wait_ready(SETTLE_S)
        self.cluster.wait_in_sync(SETTLE_S)

    def pick(self, leads=False):
        """Returns a master, a key of its replicaset, and an instance outside it. With `leads` the master is also the
        Raft leader; otherwise it is in another replicaset than the leader."""
        leader = self.cluster.leader()
        status = leader.status()
        replicaset_of = {i["name"]: i["replicaset"] for i in status["instances"]}
        name = next(r["name"] for r in status["replicasets"] if (r["name"] == replicaset_of[leader.name]) == leads)
        if leads and self.cluster.master_of(name) is not leader:
            leader.call("switchover", name, leader.name)
        master = self.cluster.master_of(name)
        gateway = next(i for i in self.cluster if replicaset_of[i.name] != name and i is not leader)
        found = master.eval(
            """
            for id = 0, 999 do
                if box.space.t:get({require('picodata').bucket_id('t', id), id}) ~= nil then return id end
            end"""
        )
        return master, found[0], gateway

    def measure(self, fault, end, leads):
        """Returns the milliseconds from the fault to the first successful write."""
        master, key, gateway = self.pick(leads)
        gateway.eval(LOAD, key)
        wait_until(lambda: gateway.eval("return #_G.acknowledged > 20")[0], "writes before the fault")
        began = fault(master)
        first = wait_until(lambda: self.first_after(gateway, began), "writes after the fault")
        gateway.eval("_G.is_loaded = false")
        end(master)
        self.wait_in_sync()
        return (first - began) * 1e3

    @staticmethod
    def first_after(gateway, began):
        code = """
            local began, first = ...
            for _, ack in ipairs(_G.acknowledged) do
                if ack[1] > began and (first == nil or ack[2] < first) then first = ack[2] end
            end
            return first"""
        result = gateway.eval(code, began)
        return result[0] if result else None

    def kill(self, leads=False):
        def kill(master):
            began = time.monotonic()
            master.kill()
            return began

        return self.measure(kill, lambda master: master.start(), leads)

    def pause(self, leads=False):
        def pause(master):
            master.pause()
            return time.monotonic()

        return self.measure(pause, lambda master: master.resume(), leads)

    def part(self, leads=False):
        def cut(master):
            host = self.cluster.instances.index(master)
            self.net.partition([host], [h for h in range(len(self.cluster)) if h != host])
            return time.monotonic()

        return self.measure(cut, lambda master: self.net.heal(), leads)

    def switch_over(self):
        """Returns the longest write pause during a switchover, and the errors of failed writes."""
        master, key, gateway = self.pick()
        name = next(r["name"] for r in gateway.status()["replicasets"] if r["master"] == master.name)
        gateway.eval(LOAD, key)
        wait_until(lambda: gateway.eval("return #_G.acknowledged > 20")[0], "writes before")
        gateway.call("switchover", name)
        written = gateway.eval("return #_G.acknowledged")[0]
        wait_until(lambda: gateway.eval("return #_G.acknowledged")[0] > written + 20, "writes after")
        gateway.eval("_G.is_loaded = false")
        acks = sorted(ack[1] for ack in gateway.eval("return _G.acknowledged")[0])
        failed = [error for _, error in gateway.eval("return _G.failed")[0]]
        self.wait_in_sync()
        return max(b - a for a, b in itertools.pairwise(acks)) * 1e3, failed

    def kill_leader(self):
        """Kills the Raft leader. Returns the longest write pause in another replicaset, and the errors of failed
        writes."""
        _, key, gateway = self.pick()
        gateway.eval(LOAD, key)
        wait_until(lambda: gateway.eval("return #_G.acknowledged > 20")[0], "writes before the fault")
        leader = self.cluster.leader()
        leader.kill()
        wait_until(lambda: gateway.status()["leader"] not in (None, leader.name), "another leader")
        time.sleep(0.5)
        gateway.eval("_G.is_loaded = false")
        acks = sorted(ack[1] for ack in gateway.eval("return _G.acknowledged")[0])
        failed = [error for _, error in gateway.eval("return _G.failed")[0]]
        leader.start()
        self.wait_in_sync()
        return max(b - a for a, b in itertools.pairwise(acks)) * 1e3, failed


def p99(taken):
    return sorted(taken)[len(taken) * 99 // 100]


def rejoin(folder):
    """Restarts a diverged old master with a million rows. Returns the seconds until it is in sync; the latencies of
    other writes in milliseconds before, during and after its process start; and the number of failed writes."""
    cluster = Cluster(folder, 3, replication_factor=3, memtx_memory=512 << 20).start()
    try:
        gateway = cluster[0]
        gateway.sql("CREATE TABLE t (id INT PRIMARY KEY, v INT)")
        for start in range(0, BULK_ROWS, CHUNK_ROWS):
            gateway.call("crud.insert_many", "t", [[i, 0] for i in range(start, start + CHUNK_ROWS)])
        name = gateway.status()["replicasets"][0]["name"]
        wait_until(lambda: len(gateway.status()["replicasets"][0]["in_sync"]) == 3, "all to be in sync")
        old = cluster.master_of(name)
        others = [i for i in cluster if i is not old]
        for other in others:
            other.eval("box.cfg{replication = {}}")
        old.eval(
            """
            local before = box.info.lsn
            require('fiber').create(function() require('picodata').crud.replace('t', {1, 1}) end)
            while box.info.lsn == before do require('fiber').sleep(0.001) end"""
        )
        old.kill()
        wait_until(lambda: others[0].status()["replicasets"][0]["master"] in {i.name for i in others}, "a master")
        gateway = others[0]
        wait_until(lambda: gateway.in_sync(name) == {i.name for i in others}, "the others to be in sync")
        gateway.eval(LOAD, 2)
        wait_until(lambda: gateway.eval("return #_G.acknowledged")[0] > 20, "the first writes")
        rested = time.monotonic()
        wait_until(lambda: gateway.eval("return #_G.acknowledged")[0] >= WRITES_AT_REST, "writes at rest", SETTLE_S)
        began = time.monotonic()
        old.start()
        in_sync = lambda: old.name in gateway.status()["replicasets"][0]["in_sync"]  # noqa: E731
        wait_until(in_sync, "the old master to be in sync", SETTLE_S)
        ended = time.monotonic()
        gateway.eval("_G.is_loaded = false")
        writes, failed = gateway.eval("return _G.acknowledged")[0], gateway.eval("return #_G.failed")[0]
        running = began + PROCESS_START_S

        def taken_ms(since, until):
            return [(end - begin) * 1e3 for begin, end in writes if since <= begin < until]

        return ended - began, taken_ms(rested, began), taken_ms(began, running), taken_ms(running, ended), failed
    finally:
        cluster.kill()


def line(name, values):
    values = sorted(values)
    print(f"| {name} | {values[len(values) // 2]:.0f} ms | {values[-1]:.0f} ms | {len(values)} |", flush=True)


def format_failures(measured):
    """Formats the number of failed writes and their errors."""
    errors = [error for _, failed in measured for error in failed]
    return "\n  ".join([str(len(errors)), *errors])


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--rounds", type=int, default=20)
    parser.add_argument(
        "--rejoins", type=int, default=5, help="how many times an old master with a million rows rejoins"
    )
    options = parser.parse_args()
    reason = network.unavailable_reason()
    net = None if reason else network.Network(6)
    cluster = None
    with tempfile.TemporaryDirectory(prefix="picodata-recovery-") as folder:
        try:
            cluster = Cluster(pathlib.Path(folder) / "a", 6, replication_factor=3, network=net).start().wait_balanced()
            bench = Bench(cluster, net)
            print("| fault of a master, to the first acknowledged write | median | worst | rounds |\n|---|---|---|---|")
            line("kill -9", [bench.kill() for _ in range(options.rounds)])
            line("SIGSTOP", [bench.pause() for _ in range(options.rounds)])
            if net:
                line("partition", [bench.part() for _ in range(options.rounds)])
            line("kill -9 of one that leads Raft", [bench.kill(leads=True) for _ in range(options.rounds)])
            line("SIGSTOP of one that leads Raft", [bench.pause(leads=True) for _ in range(options.rounds)])
            if net:
                line("partition of one that leads Raft", [bench.part(leads=True) for _ in range(options.rounds)])
            planned = [bench.switch_over() for _ in range(options.rounds)]
            line("planned switchover: longest pause", [pause for pause, _ in planned])
            leaders = [bench.kill_leader() for _ in range(options.rounds)]
            line("kill -9 of the Raft leader: longest pause elsewhere", [pause for pause, _ in leaders])
            print("\nwrites that failed during a switchover:", format_failures(planned))
            print("writes that failed elsewhere:", format_failures(leaders))
        finally:
            if cluster:
                cluster.kill()
            if net:
                net.close()
        if not options.rejoins:
            return
        rejoins = [rejoin(pathlib.Path(folder) / f"rejoin-{n}") for n in range(options.rejoins)]
        seconds = sorted(seconds for seconds, *_ in rejoins)
        print(f"an old master with a tail in sync again, 1M rows: {seconds[len(seconds) // 2]:.2f} s after its start")
        # Pool the runs: each has only a few hundred writes, so its own p99 would rest on two of them.
        at_rest, starting, running = (list(itertools.chain(*(r[part] for r in rejoins))) for part in (1, 2, 3))
        print(
            f"p99 of others' writes, {len(rejoins)} times: {p99(at_rest):.1f} ms at rest, "
            f"{p99(starting + running):.1f} ms meanwhile ({p99(starting):.1f} ms while the process starts, "
            f"{p99(running):.1f} ms from then on); {sum(r[4] for r in rejoins)} failed"
        )


if __name__ == "__main__":
    main()
