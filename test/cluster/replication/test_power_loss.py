"""Without `wal_mode = 'fsync'`, a power loss drops the end of an instance's WAL. The other members still have every
acknowledged write, and the instance gets them back."""

import pytest

from harness import wait_until
from harness.power import Power

ROWS = 300
FAILPOINT_EXIT_CODE = 137


@pytest.fixture
def failpoint(factory):
    return factory.folder / "failpoint"


@pytest.fixture
def cluster(factory, failpoint):
    return factory.pairs(env={"PICODATA_FAILPOINTS": str(failpoint)})


def lose_power(power):
    """Kills the instance, drops what it wrote since `power` was created, and restarts it."""
    power.instance.kill()
    assert power.lose() > 0
    power.instance.start()


def fill(gateway, first):
    gateway.call("crud.insert_many", "t", [[key, key] for key in range(first, first + ROWS)])
    for key in range(3):
        gateway.call("set_setting", "sql_rows_max", 1000 + first + key)


def rows_max(instance):
    return next(setting["value"] for setting in instance.call("settings") if setting["name"] == "sql_rows_max")


def assert_all_rows(cluster, rows):
    cluster.wait_ready()
    cluster.wait_in_sync()
    version = max(i.status()["catalog_version"] for i in cluster)
    for instance in cluster:
        wait_until(lambda i=instance: i.status()["catalog_version"] >= version, "the catalog to be there")
        assert instance.sql("SELECT count(*), sum(v) FROM t") == [[rows, rows * (rows - 1) // 2]]
    count_and_sum = (
        "local n = 0 for _, row in box.space.t:pairs() do n = n + row[3] end return {box.space.t:count(), n}"
    )
    for replicaset in cluster[0].status()["replicasets"]:
        members = [i for i in cluster if i.name in replicaset["in_sync"]]
        assert len(members) == 2
        same = [member.eval(count_and_sum)[0] for member in members]
        assert same[0] == same[1]


@pytest.mark.parametrize("leads", [False, True], ids=["a follower", "the leader of Raft"])
@pytest.mark.parametrize("role", ["master", "replica"])
def test_an_instance_that_lost_the_end_of_its_wal_recovers_it_from_others(cluster, role, leads):
    leader = cluster.leader()
    fill(leader, 0)
    status = leader.status()
    masters = {r["master"] for r in status["replicasets"]}
    if leads and (leader.name in masters) != (role == "master"):
        home = next(i["replicaset"] for i in status["instances"] if i["name"] == leader.name)
        leader.call("switchover", home)
        masters = {r["master"] for r in leader.status()["replicasets"]}
    is_fit = lambda i: (i is leader) == leads and (i.name in masters) == (role == "master")  # noqa: E731
    victim = next(i for i in cluster if is_fit(i))
    gateway = next(i for i in cluster if i is not victim)
    power = Power(victim)
    fill(gateway, ROWS)
    logged = len(victim.log())
    lose_power(power)
    # Until the cluster has registered the restart, a former leader can count as online and in sync from before.
    cluster.wait_on(victim, lambda i: f"instance {i.name} is online" in i.log()[logged:], "the end of the start")
    assert_all_rows(cluster, 2 * ROWS)
    # The replicaset can switch masters and accept writes again.
    home = next(i["replicaset"] for i in gateway.status()["instances"] if i["name"] == victim.name)
    gateway.call("switchover", home)
    fill(gateway, 2 * ROWS)
    assert_all_rows(cluster, 3 * ROWS)


@pytest.mark.parametrize("point", ["rejoin.identity_written", "start.log_cleared"])
def test_a_second_crash_during_recovery_from_power_loss_loses_nothing(cluster, failpoint, point):
    leader = cluster.leader()
    fill(leader, 0)
    victim = next(i for i in cluster if i is not leader)
    power = Power(victim)
    fill(leader, ROWS)
    version = leader.status()["catalog_version"]
    wait_until(lambda: victim.status()["catalog_version"] >= version, "it to have what it is to lose")
    failpoint.write_text(f"{point} exit")
    lose_power(power)
    assert victim.exit_code() == FAILPOINT_EXIT_CODE
    victim.start()
    assert_all_rows(cluster, 2 * ROWS)
    assert "restarts without its Raft log" in victim.log()


def test_an_unreplicated_instance_keeps_its_remaining_rows(factory):
    """No other instance has its rows, so it restarts with those that remain, and takes the catalog from the
    others."""
    cluster = factory.cluster(3).start().wait_balanced()
    leader = cluster.leader()
    leader.sql("CREATE TABLE t (id INT PRIMARY KEY, v INT)")
    leader.call("crud.insert_many", "t", [[key, key] for key in range(ROWS)])
    victim = next(i for i in cluster if i is not leader)
    power = Power(victim)
    leader.sql("CREATE TABLE later (id INT PRIMARY KEY)")
    leader.sql("INSERT INTO later VALUES (1), (2), (3), (4), (5), (6)")
    for value in range(1000, 1010):
        leader.call("set_setting", "sql_rows_max", value)
    lose_power(power)
    cluster.wait_ready()
    assert victim.sql("SELECT count(*), sum(v) FROM t") == [[ROWS, ROWS * (ROWS - 1) // 2]]
    assert 0 < victim.sql("SELECT count(*) FROM later")[0][0] <= 6
    victim.sql("INSERT INTO later SELECT id + 100 FROM t")
    assert victim.sql("SELECT count(*) FROM later WHERE id >= 100") == [[ROWS]]


def test_recovery_after_power_loss_uses_the_wal_mode_that_the_wal_was_written_with(factory):
    """The current `wal_mode` is irrelevant: the replica must not become master while the complete copy is
    offline."""
    cluster = factory.cluster(6, replication_factor=2).start().wait_balanced()
    cluster[0].sql("CREATE TABLE t (id INT PRIMARY KEY, v INT)")
    cluster.wait_in_sync()
    name, master, replica, gateway = cluster.pick()
    power = Power(replica)
    gateway.call("crud.insert_many", "t", [[key, key] for key in range(ROWS)])
    for end in (lambda i: i.pause(), lambda i: i.kill()):
        end(master)
        end(replica)
    assert power.lose() > 0
    replica.config["wal_mode"] = "fsync"
    replica.start()
    wait_until(lambda: gateway.in_sync(name) == {master.name}, "nobody to count on what the replica has")
    master.start()
    cluster.wait_ready()
    assert gateway.sql("SELECT count(*), sum(v) FROM t") == [[ROWS, ROWS * (ROWS - 1) // 2]]


def test_the_only_voter_can_restart_with_a_shorter_raft_log_than_its_learner(factory):
    """Catalog changes that only the voter committed are lost, but rows are not; the learner adopts the voter's
    catalog."""
    cluster = factory.cluster(2, replication_factor=2).start().wait_balanced()
    leader = cluster.leader()
    learner = next(i for i in cluster if i is not leader)
    leader.sql("CREATE TABLE t (id INT PRIMARY KEY, v INT)")
    cluster.wait_in_sync()
    fill(leader, 0)
    power = Power(leader)
    fill(leader, ROWS)
    version = leader.status()["catalog_version"]
    wait_until(lambda: learner.status()["catalog_version"] >= version, "the learner to have what is to be lost")
    lose_power(power)
    wait_until(lambda: "restarts without its Raft log" in learner.log(), "the learner to notice")
    cluster.wait_ready()
    cluster.wait_in_sync()
    for instance in cluster:
        assert instance.sql("SELECT count(*), sum(v) FROM t") == [[2 * ROWS, ROWS * (2 * ROWS - 1)]]
    assert {rows_max(i) for i in cluster} == {1002}
    fill(learner, 2 * ROWS)
    assert leader.sql("SELECT count(*) FROM t") == [[3 * ROWS]]
