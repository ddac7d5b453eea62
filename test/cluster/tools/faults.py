"""Injects faults into a running cluster, one at a time, for the tools and tests that check a load under them."""

import argparse
import collections
import contextlib
import itertools
import pathlib
import random
import shutil
import tempfile
import time

from harness import Cluster, network, wait_until
from harness.placement import start_with_tier
from harness.power import Power
from harness.waiting import WAIT_S

SETTLE_S = WAIT_S
CLOCK_OFFSETS_S = [-3600, -61, -2, 0, 2, 61, 3600]
FAKETIME = next(pathlib.Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1"), None)
# Every commit on two replicasets reaches these.
COMMIT_FAILPOINTS = [
    *("commit.preparing", "commit.prepared", "commit.decided"),
    *("participant.preparing", "participant.prepared", "participant.finishing", "participant.finished"),
    *("home.deciding", "home.decided", "home.delivered"),
]

# The kinds of faults, each with the names of the methods that inject them.
KINDS = {
    "kills": ["kill_master", "kill_any", "kill_leader"],
    "pauses": ["pause_master"],
    "power": ["lose_power"],
    "planned": ["stop", "hand_over"],
    "stops": ["stop"],
    "members": ["exchange"],
    "folders": ["wipe", "restore"],
    "partitions": ["part_master", "part_one_way", "part_minority", "part_from_raft"],
}
# The kinds for a load of transactions on two replicasets. They need an instrumented cluster.
TRANSACTION_KINDS = {name: KINDS[name] for name in ("kills", "pauses", "planned", "partitions")} | {
    "commits": ["crash_in_commit", "stall_in_commit"],
    "clocks": ["jump_clocks"],
    "moves": ["move_buckets"],
}


def unavailable_kinds():
    """Returns the kinds of faults that this machine cannot inject, with the reasons."""
    no_clocks = None if FAKETIME else "clock jumps need the Debian package libfaketime"
    return {kind: why for kind, why in [("partitions", network.unavailable_reason()), ("clocks", no_clocks)] if why}


def instrument(cluster):
    """Gives the instances of a cluster that has not started a shared file of failpoints, and a wall clock each."""
    for instance in cluster:
        instance.env = {"PICODATA_FAILPOINTS": str(cluster.folder / "failpoints")}
        if FAKETIME:
            instance.env |= {
                "LD_PRELOAD": str(FAKETIME),
                "FAKETIME_TIMESTAMP_FILE": str(instance.folder / "clock"),
                "FAKETIME_CACHE_DURATION": "1",
                # Leases rely on the monotonic clock, which setting the time does not change.
                "FAKETIME_DONT_FAKE_MONOTONIC": "1",
                "FAKETIME_FORCE_MONOTONIC_FIX": "0",
            }
            replace_text(instance.folder / "clock", "+0")


def replace_text(path, text):
    """Writes a file so that no reader sees a part of it."""
    written = pathlib.Path(f"{path}-next")
    written.write_text(f"{text}\n")
    written.rename(path)


class Faults:
    """Each fault is a method. `injected` counts them by name."""

    def __init__(self, cluster, net, seed, kinds=KINDS):
        self.cluster, self.net, self.seed = cluster, net, seed
        lacking = {"partitions": net is None, "clocks": FAKETIME is None}
        self.kinds = {kind: names for kind, names in kinds.items() if not lacking.get(kind)}
        self.rng = random.Random(seed)
        self.injected = collections.Counter()
        # The instance that was sent SIGTERM and has not been restarted yet.
        self.stopping = None

    def inject_fault(self, kind=None):
        """Injects one fault and waits for the cluster to recover."""
        name = self.rng.choice(self.kinds[kind] if kind else list(itertools.chain(*self.kinds.values())))
        self.injected[name] += 1
        getattr(self, name)()
        self.settle()

    def shuffled_kinds(self, seconds):
        """Yields all kinds in a random order, again and again, until `seconds` have passed."""
        deadline = time.monotonic() + seconds
        rounds = (self.rng.sample(list(self.kinds), len(self.kinds)) for _ in itertools.count())
        return itertools.takewhile(lambda _: time.monotonic() < deadline, itertools.chain.from_iterable(rounds))

    def settle(self):
        self.cluster.wait_ready(SETTLE_S)
        self.cluster.wait_in_sync(SETTLE_S)

    def master(self):
        status = self.cluster.running()[0].status()
        return self.cluster.by_name(self.rng.choice([r["master"] for r in status["replicasets"] if r["master"]]))

    def sleep_during_fault(self):
        time.sleep(self.rng.uniform(0.5, 3.0))

    def kill_master(self):
        self.kill(self.master())

    def kill_any(self):
        self.kill(self.rng.choice(self.cluster.instances))

    def kill_leader(self):
        self.kill(self.cluster.leader())

    def kill(self, victim):
        victim.kill()
        self.sleep_during_fault()
        victim.start()

    def lose_power(self):
        """Simulates a power loss on a random instance, which loses its latest WAL writes."""
        victim = self.rng.choice(self.cluster.instances)
        power = Power(victim)
        time.sleep(self.rng.uniform(0.05, 0.5))
        victim.kill()
        self.sleep_during_fault()
        power.lose()
        victim.start()

    def stop(self):
        victim = self.rng.choice(self.cluster.instances)
        self.stop_in_order(victim)
        victim.start()

    def stop_in_order(self, victim):
        self.stopping = victim
        victim.stop()
        self.sleep_during_fault()
        self.stopping = None

    def wipe(self):
        """An instance loses its folder and starts with only itself in `peers`, as if to bootstrap; it must be
        refused."""
        victim = self.rng.choice(self.cluster.instances)
        victim.kill()
        shutil.rmtree(victim.config["data_dir"])
        self.sleep_during_fault()
        peers, victim.config["peers"] = victim.config["peers"], [victim.address]
        logged = len(victim.log())
        assert victim.start().exit_code(SETTLE_S) == 1
        assert "exists with another data folder" in victim.log()[logged:]
        victim.config["peers"] = peers
        self.replace_itself(victim)

    def replace_itself(self, victim):
        """Restarts an instance that has lost its data with `replaces`, as the guide describes."""
        gateway = self.cluster.running()[0]
        wait_until(lambda: gateway.state_of(victim) != "Online", f"{victim.name} to be missed", SETTLE_S)
        shutil.rmtree(victim.config["data_dir"])
        victim.config["replaces"] = victim.name
        victim.start()
        del victim.config["replaces"]

    def restore(self):
        """An instance restarts from a copy of its folder that lacks the writes of the last seconds."""
        victim = self.rng.choice(self.cluster.instances)
        folder, copy = victim.config["data_dir"], victim.folder / "copy"
        self.stop_in_order(victim)
        shutil.copytree(folder, copy)
        victim.start()
        self.settle()
        self.sleep_during_fault()
        victim.kill()
        shutil.rmtree(folder)
        copy.rename(folder)
        logged = len(victim.log())
        victim.start()
        wait_until(lambda: not victim.is_running() or "is online" in victim.log()[logged:], "its start", SETTLE_S)
        if not victim.is_running():
            # It had discarded its data and rejoined after the copy was made.
            assert victim.exit_code() == 1 and "the cluster has replaced" in victim.log()[logged:]
            self.replace_itself(victim)

    def hand_over(self):
        gateway = self.cluster[0]
        gateway.call("switchover", self.rng.choice(gateway.status()["replicasets"])["name"])

    def exchange(self):
        """Expels an instance and starts a new one on its host."""
        victim, gateway = self.rng.sample(self.cluster.instances, 2)
        # Under faults the outcome can be unknown; repeating the expel is harmless.
        wait_until(lambda: gateway.call("expel", victim.name) or True, "the expulsion", SETTLE_S)
        victim.exit_code(SETTLE_S)
        self.cluster.replace(victim).start()

    def pause_master(self):
        victim = self.master()
        victim.pause()
        self.sleep_during_fault()
        victim.resume()

    def hosts(self, *instances):
        return [self.cluster.instances.index(i) for i in instances]

    def part(self, group, one_way=False):
        others = [h for h in range(len(self.cluster)) if h not in group]
        if one_way:
            for a, b in itertools.product(group, others):
                self.net.cut(a, b)
        else:
            self.net.partition(group, others)
        self.sleep_during_fault()
        self.net.heal()

    def part_master(self):
        self.part(self.hosts(self.master()))

    def part_one_way(self):
        self.part(self.hosts(self.master()), one_way=True)

    def part_minority(self):
        self.part(self.hosts(*self.rng.sample(self.cluster.instances, 2)))

    def part_from_raft(self):
        """Partitions a replicaset from all others; its members still reach each other and their clients."""
        status = self.cluster[0].status()
        name = self.rng.choice(status["replicasets"])["name"]
        present = [i for i in status["instances"] if i["state"] != "Expelled"]
        members = [self.cluster.by_name(i["name"]) for i in present if i["replicaset"] == name]
        self.part(self.hosts(*members))

    def _reach_failpoint(self, action):
        """Returns the first instance that reaches a random step of a commit, where it performs the action."""
        path, point = self.cluster.folder / "failpoints", self.rng.choice(COMMIT_FAILPOINTS)
        replace_text(path, f"{point} {action}")
        # The process renames the file to one that has its id.
        (taken,) = wait_until(lambda: list(path.parent.glob("failpoints.*")), f"a commit to reach {point}", SETTLE_S)
        taken.unlink()
        return next(instance for instance in self.cluster if taken.suffix == f".{instance.process.pid}")

    def crash_in_commit(self):
        victim = self._reach_failpoint("exit")
        victim.exit_code()
        self.kill(victim)

    def stall_in_commit(self):
        milliseconds = self.rng.randint(500, 5000)
        self._reach_failpoint(f"stall {milliseconds}")
        time.sleep(milliseconds / 1000)

    def set_clock(self, instance, offset_s):
        replace_text(instance.env["FAKETIME_TIMESTAMP_FILE"], f"{offset_s:+}")

        def has_jumped():
            before, (theirs,) = time.time(), instance.eval("return require('clock').time()")
            return before - 0.5 < theirs - offset_s < time.time() + 0.5

        wait_until(has_jumped, f"the clock of {instance.name} to jump", SETTLE_S)

    def jump_clocks(self):
        """Sets the wall clocks of a master and of any instance. They stay wrong during the next faults."""
        for instance in (self.master(), self.rng.choice(self.cluster.instances)):
            self.set_clock(instance, self.rng.choice(CLOCK_OFFSETS_S))

    def move_buckets(self):
        """Waits only for the first buckets to arrive, so that the next fault can hit the rest of the move."""
        gateway = self.cluster[0]
        first, second = gateway.status()["replicasets"]
        owners = "SELECT first_bucket, replicaset FROM _pico_bucket ORDER BY 1"
        before = wait_until(lambda: gateway.sql(owners), "the owners of the buckets", SETTLE_S)
        weights = [(2, 1), (1, 2)][self.injected["move_buckets"] % 2]
        for weight in zip((first["name"], second["name"]), weights, strict=True):
            wait_until(lambda w=weight: gateway.call("set_weight", *w) or True, "the weight to be set", SETTLE_S)
        wait_until(lambda: gateway.sql(owners) != before, "a move", SETTLE_S)


@contextlib.contextmanager
def kept_on_failure(prefix):
    """Yields a temporary folder that is kept, with its logs, if the block raises."""
    folder = tempfile.mkdtemp(prefix=prefix)
    try:
        yield pathlib.Path(folder)
    except BaseException:
        print(f"the logs are in {folder}", flush=True)
        raise
    shutil.rmtree(folder)


def random_faults(seconds, kind=None):
    """Yields a kind of fault until `seconds` have passed. None means any kind."""
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        yield kind


def parse_faults(text, kinds=KINDS):
    """Parses `kind=count` words into a list of faults, grouped by kind."""
    counts = dict(word.split("=") for word in text.split())
    if unknown := counts.keys() - kinds:
        raise argparse.ArgumentTypeError(f"no such faults: {', '.join(unknown)}; there are {', '.join(kinds)}")
    return [kind for kind, count in counts.items() for _ in range(int(count))]


@contextlib.contextmanager
def running_cluster(folder, with_network, has_tiers, is_instrumented=False, **config):
    """Starts two replicasets of three, or two tiers of two pairs each. Yields the cluster and its network."""
    size, factor = (8, 2) if has_tiers else (6, 3)
    with contextlib.ExitStack() as stack:
        net = stack.enter_context(contextlib.closing(network.Network(size))) if with_network else None
        cluster = Cluster(folder, size, replication_factor=factor, network=net, **config)
        stack.callback(cluster.kill)
        if is_instrumented:
            instrument(cluster)
        (start_with_tier(cluster, size // 2) if has_tiers else cluster.start().wait_balanced()).wait_in_sync()
        yield cluster, net
