"""Instances form exactly one cluster in any start order, and the cluster recovers from every kind of stop."""

import time

import pytest

from harness import ports, wait_until


def cluster_ids(cluster):
    return {instance.status()["cluster_id"] for instance in cluster.running()}


def names(status):
    return sorted(i["name"] for i in status["instances"])


def test_instances_started_together_form_one_cluster(factory):
    cluster = factory.cluster(4, replication_factor=2).start().wait_balanced()
    assert len(cluster_ids(cluster)) == 1
    for instance in cluster:
        status = instance.status()
        assert status["cluster"] == "test"
        assert names(status) == ["i1", "i2", "i3", "i4"]
        status = instance.status()
        assert sorted(r["buckets"] for r in status["replicasets"]) == [1500, 1500]
        masters = [i["name"] for i in status["instances"] if i["master"]]
        assert len(masters) == 2
        assert sorted(r["master"] for r in status["replicasets"]) == sorted(masters)


@pytest.mark.parametrize("order", [(0, 1, 2), (2, 1, 0), (1, 2, 0)])
def test_instances_started_in_any_order_form_one_cluster(factory, order):
    cluster = factory.cluster(3)
    for index in order:
        cluster[index].start()
        wait_until(cluster[index].is_listening, "a listener")
    cluster.wait_ready()
    assert len(cluster_ids(cluster)) == 1
    assert names(cluster[0].status()) == ["i1", "i2", "i3"]


def test_a_single_instance_forms_a_cluster(factory):
    cluster = factory.cluster(1).start()
    assert cluster[0].sql("SELECT 1 + 1") == [[2]]


@pytest.mark.parametrize("first", ["of the cluster", "of a replicaset"])
@pytest.mark.parametrize("point", ["start.placed", "start.storage_empty", "start.storage_open"])
def test_a_first_member_recovers_from_a_crash_while_creating_its_storage(factory, first, point):
    cluster = factory.cluster(2)
    # The instance with the smallest address bootstraps the cluster.
    dying = cluster[0] if first == "of the cluster" else cluster[1]
    failpoint = factory.folder / "failpoint"
    failpoint.write_text(f"{point} exit\n")
    dying.env = {"PICODATA_FAILPOINTS": str(failpoint)}
    for instance in cluster:
        instance.start()
    wait_until(lambda: not dying.is_running(), f"the end at {point}")
    dying.start()
    cluster.wait_ready().wait_balanced()
    assert len(cluster_ids(cluster)) == 1
    cluster[1].sql("CREATE TABLE t (id INT PRIMARY KEY)")
    cluster[0].sql("INSERT INTO t VALUES (1), (2), (3)")
    assert cluster[1].sql("SELECT count(*) FROM t") == [[3]]


@pytest.mark.parametrize("secret", ["Zm9v+YmFy/cXV4==", "ab/cd", "a@b:c d%", "päss"])
def test_any_cluster_secret_works_and_is_not_logged(factory, secret):
    """Replicas pass the secret in a URI, where these characters are special."""
    cluster = factory.cluster(2, replication_factor=2, cluster_secret=secret).start()
    cluster.wait_in_sync()
    cluster[0].stop()
    cluster.wait_on(cluster[1], lambda i: i.replicaset("default_1")["master"] == "i2", "the other master")
    cluster[0].start()
    cluster.wait_ready().wait_in_sync()
    assert all(secret not in instance.log() for instance in cluster)


def test_the_data_folder_is_readable_only_by_its_owner(factory):
    cluster = factory.cluster(1).start()
    folder = cluster[0].folder / "data"
    assert folder.stat().st_mode & 0o777 == 0o700
    assert cluster[0].folder.stat().st_mode & 0o055, "the folder around it is as usual"
    cluster.stop()
    folder.chmod(0o755)
    cluster.start()
    assert f"chmod 700 {folder}" in cluster[0].log()


def test_an_instance_can_join_a_running_cluster(factory):
    cluster = factory.cluster(2).start()
    cluster[0].sql("CREATE TABLE t (id INT PRIMARY KEY, v TEXT)")
    cluster[0].sql("INSERT INTO t VALUES (1, 'a'), (2, 'b'), (3, 'c')")
    late = cluster.add().start()
    cluster.wait_ready()
    assert names(late.status()) == ["i1", "i2", "i3"]
    assert late.sql("SELECT * FROM t ORDER BY id") == [[1, "a"], [2, "b"], [3, "c"]]


def test_each_instance_can_restart_and_keep_its_data(factory):
    cluster = factory.cluster(3).start()
    cluster[0].sql("CREATE TABLE t (id INT PRIMARY KEY, v TEXT)")
    cluster[0].call("crud.insert_many", "t", [[i, "x"] for i in range(100)])
    for instance in cluster:
        before = instance.status()
        instance.stop()
        instance.start()
        cluster.wait_ready()
        assert instance.status()["cluster_id"] == before["cluster_id"]
        assert instance.sql("SELECT count(*), min(v) FROM t") == [[100, "x"]]


@pytest.mark.parametrize("how", ["stop", "kill"])
def test_the_whole_cluster_can_restart_and_keep_its_data(factory, how):
    cluster = factory.cluster(4, replication_factor=2).start()
    cluster[0].sql("CREATE TABLE t (id INT PRIMARY KEY, v INT)")
    cluster[0].sql("CREATE TABLE g (id INT PRIMARY KEY, v INT) DISTRIBUTED GLOBALLY")
    cluster[1].call("crud.insert_many", "t", [[i, i] for i in range(1, 1001)])
    cluster[2].sql("INSERT INTO g VALUES (1, 1), (2, 2)")
    ids = cluster_ids(cluster)
    cluster.stop() if how == "stop" else cluster.kill()
    cluster.start()
    assert cluster_ids(cluster) == ids
    for instance in cluster:
        assert instance.sql("SELECT count(*), sum(v) FROM t") == [[1000, 500500]]
        assert instance.sql("SELECT * FROM g ORDER BY id") == [[1, 1], [2, 2]]


def test_a_killed_leader_is_replaced(factory):
    cluster = factory.cluster(3).start()
    cluster[0].sql("CREATE TABLE g (id INT PRIMARY KEY) DISTRIBUTED GLOBALLY")
    wait_until(lambda: all(i["voter"] for one in cluster for i in one.status()["instances"]), "three voters")
    old = cluster.leader()
    old.kill()
    killed = time.monotonic()
    others = cluster.running()
    wait_until(lambda: all(i.status()["leader"] not in (None, old.name) for i in others), "a new leader")
    print(f"a new leader after {time.monotonic() - killed:.2f} s")
    assert others[0].sql("INSERT INTO g VALUES (1)") == 1
    old.start()
    cluster.wait_ready()
    assert old.sql("INSERT INTO g VALUES (2)") == 1
    for instance in cluster:
        wait_until(lambda i=instance: i.sql("SELECT count(*) FROM g") == [[2]], "the rows everywhere")


def test_a_late_joiner_gets_a_snapshot(factory):
    cluster = factory.cluster(1).start()
    first = cluster[0]
    first.sql("CREATE TABLE g (id INT PRIMARY KEY, v TEXT) DISTRIBUTED GLOBALLY")
    # Each row is one entry of the Raft log, which is compacted when it reaches 16 MB.
    rows = 0
    while first.status()["raft_first_index"] < 100:
        first.sql("INSERT INTO g VALUES (?, ?)", rows, "x" * 200_000)
        rows += 1
        assert rows < 200, "the log is never compacted"
    assert first.status()["snapshots_sent"] == 0
    late = cluster.add().start()
    cluster.wait_ready()
    wait_until(lambda: late.sql("SELECT count(*) FROM g") == [[rows]], "all rows of the global table")
    assert late.status()["snapshots_installed"] == 1
    assert late.status()["raft_first_index"] >= first.status()["raft_first_index"]
    wait_until(lambda: first.status()["snapshots_sent"] == 1, "the word that the snapshot has arrived")
    late.stop()
    first.sql("INSERT INTO g VALUES (?, ?)", rows, "after")
    late.start()
    cluster.wait_ready()
    wait_until(lambda: late.sql("SELECT count(*) FROM g") == [[rows + 1]], "the row written meanwhile")
    assert late.status()["snapshots_installed"] == 0, "one that was away for a moment catches up by the log"


def test_an_expelled_instance_exits_and_cannot_restart(factory):
    cluster = factory.cluster(3, replication_factor=3).start()
    leader = cluster.leader()
    masters = [r["master"] for r in leader.status()["replicasets"]]
    victim = next(i for i in cluster if i is not leader and i.name not in masters)
    rest = [i for i in cluster if i is not victim]
    rest[0].call("expel", victim.name)
    wait_until(lambda: rest[0].state_of(victim) == "Expelled", "the instance to be expelled")
    assert victim.exit_code() == 0
    assert "was expelled" in victim.log()
    victim.start()
    assert victim.exit_code() != 0
    assert "start it with an empty data_dir" in victim.log()
    assert rest[1].sql("SELECT 1") == [[1]]


def change_address(instance):
    """Assigns a new address to a stopped instance."""
    instance.port = ports.take()
    instance.address = f"127.0.0.1:{instance.port}"
    instance.config["listen"] = instance.address
    return instance


def knows_address(gateway, moved):
    return {i["name"]: i["address"] for i in gateway.status()["instances"]}[moved.name] == moved.address


@pytest.mark.parametrize("size", [2, 3])
def test_an_instance_can_restart_at_another_address(factory, size):
    """With two voters neither is a majority, so the one that stayed must reply to the sender's new address."""
    cluster = factory.cluster(size, replication_factor=size).start().wait_balanced()
    cluster[0].sql("CREATE TABLE t (id INT PRIMARY KEY)")
    cluster.wait_in_sync()
    for instance in cluster:
        instance.stop()
        change_address(instance).start()
        for other in cluster:
            cluster.wait_on(other, lambda i, moved=instance: knows_address(i, moved), "the address to be known")
        cluster.wait_ready()
        cluster.wait_in_sync()
    assert [i.sql("INSERT INTO t VALUES (?)", at) for at, i in enumerate(cluster)] == [1] * size
    assert cluster[0].sql("SELECT count(*) FROM t") == [[size]]


@pytest.mark.parametrize("size, replication_factor", [(3, 3), (4, 2)])
def test_a_whole_cluster_can_restart_at_other_addresses(factory, size, replication_factor):
    """For example after a copy to other machines. `peers` lists the new addresses."""
    cluster = factory.cluster(size, replication_factor=replication_factor).start().wait_balanced()
    cluster[0].sql("CREATE TABLE t (id INT PRIMARY KEY)")
    cluster.wait_in_sync()
    cluster[0].sql("INSERT INTO t VALUES (1), (2), (3), (4)")
    voters = {i["name"] for i in cluster[0].status()["instances"] if i["voter"]}
    cluster.stop()
    peers = [change_address(instance).address for instance in cluster]
    for instance in cluster:
        instance.config["peers"] = peers
    # The others are not listening yet when this instance announces its new address.
    first = next((i for i in cluster if i.name not in voters), cluster[0])
    before = len(first.log())
    first.start()
    wait_until(lambda: "is not part of the cluster yet" in first.log()[before:], "the first one to wait")
    for instance in cluster:
        if instance is not first:
            instance.start()
    # The addresses come first: right after the election, the stored catalog still shows everyone online and in sync.
    for instance in cluster:
        cluster.wait_on(instance, lambda i: all(knows_address(i, other) for other in cluster), "all new addresses")
    cluster.wait_ready().wait_in_sync()
    for instance in cluster:
        assert instance.sql("SELECT count(*) FROM t") == [[4]]


def test_status_shows_which_instances_are_leaving(factory):
    """The last member of a replicaset cannot leave while balancing is off, because its buckets cannot move."""
    cluster = factory.cluster(2).start().wait_balanced()
    cluster[0].call("set_setting", "balance", False)
    assert not any(i["leaving"] for i in cluster[0].status()["instances"])
    cluster[0].call("expel", "i2")
    leaving = {i["name"]: (i["state"], i["leaving"]) for i in cluster[0].status()["instances"]}
    assert leaving == {"i1": ("Online", False), "i2": ("Online", True)}
    cluster[0].call("set_setting", "balance", True)
    wait_until(lambda: cluster[0].state_of(cluster[1]) == "Expelled", "the instance to be expelled")
    assert not any(i["leaving"] for i in cluster[0].status()["instances"])
