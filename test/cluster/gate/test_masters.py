"""A replicaset has no master for a moment whenever its master changes. The harness waits for the next one."""

from harness import wait_until
from harness.placement import Loop

SWITCHOVERS = 10


def test_the_master_is_found_during_switchovers(factory):
    cluster = factory.cluster(2, replication_factor=2).start()
    # `master_of` uses the connection of the first instance, which two threads must not share.
    operator, found = cluster[1], []
    with Loop(lambda _: found.append(cluster.master_of("default_1").name)) as loop:
        for _ in range(SWITCHOVERS):
            cluster.wait_on(operator, lambda i: len(i.in_sync("default_1")) == 2, "both members to be in sync")
            new = operator.call("switchover", "default_1")
            wait_until(lambda new=new: loop.error or found[-1] == new, "the new master to be found")
    assert set(found) == {"i1", "i2"}
