"""Creates the clusters and instances of a test, and kills them afterwards."""

from harness import ports
from harness.cluster import Cluster
from harness.instance import Instance
from harness.relay import Relay


class ClusterFactory:
    """Creates clusters and instances in a test's folder, and kills them after the test. Clusters get `settings`
    when they have started."""

    def __init__(self, folder, settings=None):
        self.folder = folder
        self.settings = settings or {}
        self.instances = []
        self.clusters = []
        self.relays = []

    def cluster(self, size, replication_factor=1, **config):
        """Returns a new cluster that is not started yet."""
        cluster = Cluster(self.folder / f"c{len(self.clusters) + 1}", size, replication_factor, **config)
        cluster.first_settings = self.settings
        self.clusters.append(cluster)
        return cluster

    def pairs(self, **config):
        """Starts two replicasets of two with a table t, and waits until all members are in sync."""
        cluster = self.cluster(4, replication_factor=2, **config).start().wait_balanced()
        cluster[0].sql("CREATE TABLE t (id INT PRIMARY KEY, v INT)")
        cluster.wait_in_sync()
        return cluster

    def pair_behind_relay(self, **config):
        """Starts a master and a replica that reaches it through a relay, with a table t."""
        port = ports.take()
        relay = Relay(port)
        self.relays.append(relay)
        cluster = self.cluster(0, replication_factor=2, **config)
        cluster.peers = [relay.address]
        master = cluster.add(listen=f"127.0.0.1:{port}", advertise=relay.address)
        replica = cluster.add()
        cluster.start().wait_in_sync()
        assert cluster.leader() is master
        master.sql("CREATE TABLE t (id INT PRIMARY KEY, v INT)")
        return cluster, relay, master, replica

    def instance(self, folder_name=None, **config):
        """Returns a standalone instance that is not started yet."""
        folder = self.folder / (folder_name or config.get("name", "nameless"))
        instance = Instance(folder, **{"name": "i1", **config})
        self.instances.append(instance)
        return instance

    def all(self):
        return self.instances + [i for cluster in self.clusters for i in cluster]

    def close(self):
        for instance in self.all():
            instance.kill()
        for relay in self.relays:
            relay.close()
