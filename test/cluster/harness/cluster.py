"""A cluster of instances that list each other as peers, and waits for its states."""

import pathlib
import signal

from harness import ports
from harness.instance import Instance
from harness.waiting import WAIT_S, ClusterNotReady, wait_until

# Settings under which a stalled process causes neither a failover nor a lost lease.
LONG_TIMERS = {"offline_after_ms": 20_000, "lease_ms": 10_000}


class Cluster:
    """Instances i1, i2, ... that list each other as peers. With a `network`, each runs on its own host."""

    def __init__(self, folder, size, replication_factor=1, network=None, **config):
        self.folder = pathlib.Path(folder)
        self.config = {"cluster": "test", "replication_factor": replication_factor, **config}
        self.instances = []
        # The settings that the first `start` applies.
        self.first_settings = {}
        hosts = [network.address(i) if network else "127.0.0.1" for i in range(size)]
        self.peers = [f"{host}:{3301 if network else ports.take()}" for host in hosts]
        for i, listen in enumerate(self.peers):
            self.add(listen=listen, prefix=network.prefix(i) if network else ())

    def __getitem__(self, index):
        return self.instances[index]

    def __iter__(self):
        return iter(self.instances)

    def __len__(self):
        return len(self.instances)

    def add(self, **config):
        """Adds an instance without starting it."""
        name = f"i{len(self.instances) + 1}"
        config = {"name": name, "peers": self.peers, **self.config, **config}
        instance = Instance(self.folder / config["name"], **config)
        self.instances.append(instance)
        return instance

    def replace(self, old):
        """Replaces a stopped instance with a new one at the same address, without starting it."""
        at = self.instances.index(old)
        name = f"{old.name}n"
        config = {"name": name, "peers": self.peers, **self.config, "tier": old.config.get("tier")}
        new = Instance(self.folder / name, listen=old.address, prefix=old.prefix, env=old.env, **config)
        self.instances[at] = new
        return new

    def start(self):
        """Starts all instances at once and waits for them: see `wait_ready`."""
        for instance in self.instances:
            instance.start()
        self.wait_ready()
        settings, self.first_settings = self.first_settings, {}
        for name, value in settings.items():
            self[0].call("set_setting", name, value)
        return self

    def stop(self):
        for instance in self.instances:
            if instance.is_running():
                instance.send_signal(signal.SIGTERM)
        for instance in self.instances:
            instance.stop()

    def kill(self):
        for instance in self.instances:
            instance.kill()

    def by_name(self, name):
        return next(i for i in self.instances if i.name == name)

    def running(self):
        return [i for i in self.instances if i.is_running()]

    def wait_ready(self, timeout_s=WAIT_S):
        """Waits until every running instance sees all of them online, a leader, and all buckets with masters."""
        for instance in self.running():
            self.wait_on(instance, lambda i: self._is_ready(i.status()), "a ready cluster", timeout_s, ClusterNotReady)
        return self

    def is_ready(self):
        """Whether the condition of `wait_ready` holds now. Raises if an instance does not respond."""
        return all(self._is_ready(instance.status()) for instance in self.running())

    def _is_ready(self, status):
        online = {i["name"] for i in status["instances"] if i["state"] == "Online"}
        served = all(r["master"] for r in status["replicasets"]) and any(r["buckets"] for r in status["replicasets"])
        return status["leader"] and served and online >= {i.name for i in self.running()}

    def wait_balanced(self, timeout_s=WAIT_S):
        """Waits until the replicasets own equal shares of the buckets, as far as their number allows."""

        def balanced(instance):
            shares = [r["buckets"] for r in instance.status()["replicasets"]]
            return max(shares) - min(shares) <= 1

        for instance in self.running():
            self.wait_on(instance, balanced, "equal shares of the buckets", timeout_s, ClusterNotReady)
        return self

    def wait_in_sync(self, timeout_s=WAIT_S):
        """Waits until all members of all replicasets are in sync."""

        def all_in_sync():
            status = self.running()[0].status()
            replicasets = [i["replicaset"] for i in status["instances"] if i["state"] != "Expelled"]
            return all(len(r["in_sync"]) == replicasets.count(r["name"]) for r in status["replicasets"])

        wait_until(all_in_sync, "all members to be in sync", timeout_s, ClusterNotReady)

    def wait_one_schema(self, timeout_s=WAIT_S):
        """Waits until all running instances report the same Tarantool schema, and it matches the catalog."""

        def one_schema():
            status, names = self.running()[0].status(), {i.name for i in self.running()}
            found = {(i["schema_version"], i["schema_digest"]) for i in status["instances"] if i["name"] in names}
            if status["differs"] or len(found) > 1:
                raise KeyError(status["differs"], found)
            return found.pop()[1]

        return wait_until(one_schema, "one schema", timeout_s)

    def wait_global_writes(self, writer):
        """Waits until all running instances have the writes to global tables that were made through `writer`."""
        applied = writer.status()["raft_applied"]

        def has_applied(instance):
            return instance.status()["raft_applied"] >= applied

        for instance in self.running():
            if instance is not writer:
                self.wait_on(instance, has_applied, "the Raft log to arrive", expired=ClusterNotReady)

    def wait_on(self, instance, condition, what, timeout_s=WAIT_S, expired=AssertionError):
        """Waits for a condition on one instance; fails at once if its process exits."""

        def checked():
            if not instance.is_running():
                raise AssertionError(f"{instance.name} ended with {instance.process.poll()} during the wait for {what}")
            return condition(instance)

        return wait_until(checked, f"{what} on {instance.name}", timeout_s, expired)

    def leader(self):
        """Waits until all running instances agree on the Raft leader, and returns it."""

        def agreed():
            leaders = {i.status()["leader"] for i in self.running()}
            return leaders.pop() if len(leaders) == 1 else None

        return self.by_name(wait_until(agreed, "one leader", expired=ClusterNotReady))

    def master_of(self, replicaset):
        """Returns a replicaset's master. During a failover or a switchover there is none, so this may wait."""

        def name():
            return self.running()[0].replicaset(replicaset)["master"]

        return self.by_name(wait_until(name, f"a master of {replicaset}", expired=ClusterNotReady))

    def pick(self, with_leader=False):
        """Picks a replicaset with or without the Raft leader. Returns its name, master, replica and an outside
        instance."""
        leader = self.leader().name
        status = self.running()[0].status()
        replicaset_of = {i["name"]: i["replicaset"] for i in status["instances"]}
        name = next(r["name"] for r in status["replicasets"] if (r["name"] == replicaset_of[leader]) == with_leader)
        master = self.master_of(name)
        replica = next(i for i in self if replicaset_of[i.name] == name and i is not master)
        return name, master, replica, next(i for i in self if replicaset_of[i.name] != name)
