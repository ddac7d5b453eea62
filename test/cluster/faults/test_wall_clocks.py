"""Replication does not depend on the machines' wall clocks."""

import pytest

from tools.faults import Faults, instrument, unavailable_kinds


def test_a_replica_returns_while_the_clock_of_its_master_is_behind(factory):
    """Tarantool takes the difference of the two clocks for the replica's lag."""
    if reason := unavailable_kinds().get("clocks"):
        pytest.skip(reason)
    cluster = factory.cluster(3, replication_factor=3)
    instrument(cluster)
    cluster.start().wait_in_sync()
    master = cluster.master_of("default_1")
    replica = next(instance for instance in cluster if instance is not master)
    Faults(cluster, None, seed=1).set_clock(master, -3600)
    replica.kill()
    master.sql("CREATE TABLE t (id INT PRIMARY KEY)")
    replica.start()
    cluster.wait_ready().wait_in_sync()
