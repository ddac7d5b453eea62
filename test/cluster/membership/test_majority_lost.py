"""Without a majority of voters, unsafe requests are refused; `recover` lets the surviving instances continue."""

import contextlib

import pytest
import tarantool

from harness import wait_until
from harness.errors import code_or_none, error_of

ARGUMENT, TIMEOUT, UNKNOWN, CONFLICT = 20002, 20201, 20202, 20300
NO_LEADER, NO_MASTER, UNREACHABLE = 20301, 20302, 20305
UNAVAILABLE = {NO_MASTER, UNREACHABLE, TIMEOUT}
ROWS = 1000


@pytest.fixture
def failpoint(factory):
    return factory.folder / "failpoint"


@pytest.fixture
def cluster(factory, failpoint):
    """Two replicasets of two, all members in sync, with rows in both; three of the four vote."""
    env = {"PICODATA_FAILPOINTS": str(failpoint)}
    cluster = factory.cluster(4, replication_factor=2, env=env).start().wait_balanced()
    gateway = cluster[0]
    gateway.sql("CREATE TABLE t (id INT PRIMARY KEY, v INT)")
    gateway.sql("CREATE TABLE g (id INT PRIMARY KEY, v INT) DISTRIBUTED GLOBALLY")
    wait_until(lambda: all(len(r["in_sync"]) == 2 for r in gateway.status()["replicasets"]), "all to be in sync")
    gateway.call("crud.insert_many", "t", [[i, i] for i in range(ROWS)])
    gateway.sql("INSERT INTO g VALUES (1, 10), (2, 20)")
    wait_until(lambda: len(voters(cluster)) == 3, "three voters")
    # A global write that only the lost voters have does not survive a recovery.
    cluster.wait_global_writes(gateway)
    return cluster


def voters(cluster):
    return {i["name"] for i in cluster[0].status()["instances"] if i["voter"]}


def replicasets_by_instance(cluster):
    return {i["name"]: i["replicaset"] for i in cluster[0].status()["instances"]}


def lose(cluster, names):
    # Pause them all first: otherwise the leader could promote another voter in place of the first one killed.
    for name in names:
        cluster.by_name(name).pause()
    for name in names:
        cluster.by_name(name).kill()
    survivors = [i for i in cluster if i.name not in names]
    for instance in survivors:
        wait_until(lambda i=instance: i.status()["leader"] is None, "the leader to be missed")
    return survivors


def one_voter_of_each(cluster):
    """Returns two voters from different replicasets: a majority whose loss still leaves a copy of every row."""
    replicaset_of = replicasets_by_instance(cluster)
    first, *others = sorted(voters(cluster))
    return {first, next(name for name in others if replicaset_of[name] != replicaset_of[first])}


def try_to_recover(survivors, lost):
    """Calls `recover` on each survivor. Returns the plan of the one that accepts it, or None."""
    for instance in survivors:
        with contextlib.suppress(tarantool.error.DatabaseError):
            plan = instance.call("recover", {"lost": sorted(lost)})
            instance.call("recover", {"lost": sorted(lost), "confirm": plan["confirm"]})
            instance.disconnect()
            return plan
    return None


def recover(survivors, lost):
    """Retries `recover` on the survivors until the one with the longest log accepts it. Returns the plan."""
    return wait_until(lambda: try_to_recover(survivors, lost), "a survivor that may go on")


def test_without_a_majority_reads_writes_and_ddl_are_refused(cluster):
    survivors = lose(cluster, one_voter_of_each(cluster))
    for instance in survivors:
        # The master has no lease, or is among the lost.
        wait_until(
            lambda i=instance: code_or_none(i.call, "crud.replace", "t", [1, 2]) in UNAVAILABLE, "the lease to be over"
        )
        assert code_or_none(instance.call, "crud.get", "t", 1) in UNAVAILABLE
        code, _ = error_of(instance.call, "sql", "CREATE TABLE u (id INT PRIMARY KEY)", [], {"timeout": 3})
        # The outcome is unknown if the request reached the leader just before it died.
        assert code in (NO_LEADER, TIMEOUT, UNKNOWN)
        assert error_of(instance.call, "set_setting", "min_in_sync", 1).code == NO_LEADER
        assert len(instance.status()["instances"]) == 4, "what it knows of the cluster is told"


def test_a_learner_detects_a_hung_leader_whose_connections_stay_open(factory):
    cluster = factory.cluster(2).start()
    leader = cluster.leader()
    learner = next(i for i in cluster if i is not leader)
    assert learner.status()["warnings"][0].startswith(f"only {leader.name} votes")
    leader.pause()
    wait_until(lambda: learner.status()["leader"] is None, "the leader to be missed")
    assert learner.status()["unserved_buckets"] == 3000
    leader.resume()
    wait_until(lambda: learner.status()["leader"] == leader.name, "the leader to be heard again")


def test_recovery_keeps_every_acknowledged_row_and_expels_the_lost_instances(cluster):
    lost = one_voter_of_each(cluster)
    survivors = lose(cluster, lost)
    plan = recover(survivors, lost)
    assert plan["behind"] == [] and plan["gone"] == [] and "no row is lost" in plan["summary"]
    gateway = survivors[0]
    for instance in survivors:
        wait_until(lambda i=instance: i.status()["leader"] is not None, "a leader")
    wait_until(lambda: gateway.sql("SELECT count(*) FROM t") == [[ROWS]], "all rows to be read")
    assert gateway.sql("SELECT sum(v) FROM g") == [[30]]
    wait_until(lambda: gateway.sql("UPDATE t SET v = v + 1") == ROWS, "all rows to be written")
    gateway.sql("CREATE TABLE u (id INT PRIMARY KEY)")
    states = {i["name"]: i["state"] for i in gateway.status()["instances"]}
    assert {name for name, state in states.items() if state == "Expelled"} == lost
    back = cluster.by_name(sorted(lost)[0])
    back.start()
    assert back.exit_code() != 0
    assert "was expelled" in back.log()
    new = cluster.add(name="i5").start()
    cluster.wait_on(new, lambda i: i.sql("SELECT count(*) FROM t") == [[ROWS]], "a new instance to serve")


def test_recovery_from_a_lost_replicaset_leaves_its_buckets_empty(cluster):
    replicaset_of, votes = replicasets_by_instance(cluster), voters(cluster)
    gone = next(r for r in set(replicaset_of.values()) if sum(replicaset_of[name] == r for name in votes) == 2)
    lost = {name for name, home in replicaset_of.items() if home == gone}
    kept = sum(
        cluster.master_of(r).eval("return box.space.t:count()")[0] for r in set(replicaset_of.values()) if r != gone
    )
    survivors = lose(cluster, lost)
    plan = recover(survivors, lost)
    assert plan["gone"] == [gone] and "with all rows" in plan["summary"]
    gateway = survivors[0]
    wait_until(lambda: gateway.sql("SELECT count(*) FROM t") == [[kept]], "the rows that are left")
    gateway.call("crud.replace_many", "t", [[i, i] for i in range(ROWS)])
    assert gateway.sql("SELECT count(*) FROM t") == [[ROWS]]


def test_unsafe_recovery_requests_are_refused(cluster):
    gateway = cluster[0]
    lost = one_voter_of_each(cluster)
    code, message = error_of(gateway.call, "recover", {"lost": sorted(lost - {gateway.name})})
    assert code == ARGUMENT and "majority" in message
    assert error_of(gateway.call, "recover", {"lose": ["i2"]}).code == ARGUMENT
    survivors = lose(cluster, lost)
    one, other = survivors
    code, message = error_of(one.call, "recover", {"lost": sorted(lost | {other.name})})
    assert code == ARGUMENT and "answers" in message
    code, message = error_of(one.call, "recover", {"lost": sorted(lost)[:1]})
    assert code == UNREACHABLE and sorted(lost)[1] in message
    assert error_of(one.call, "recover", {"lost": [*lost, "nobody"]}).code == 20309
    assert error_of(one.call, "recover", {"lost": [one.name]}).code == ARGUMENT
    codes = {error_of(i.call, "recover", {"lost": sorted(lost), "confirm": "yes"}).code for i in survivors}
    assert CONFLICT in codes and codes <= {CONFLICT, ARGUMENT}, "one has the longer log, or both are equal"
    assert all(i.status()["leader"] is None for i in survivors), "nothing was done"


@pytest.mark.parametrize("point", ["recover.written"])
def test_a_crash_during_recovery_applies_all_of_it_or_none(cluster, failpoint, point):
    lost = one_voter_of_each(cluster)
    survivors = lose(cluster, lost)
    failpoint.write_text(f"{point} exit")
    wait_until(lambda: not failpoint.exists() or try_to_recover(survivors, lost), "the failpoint")
    assert not failpoint.exists()
    (dead,) = wait_until(lambda: [i for i in survivors if not i.is_running()], "the crash")
    dead.disconnect()
    dead.start()
    if point == "recover.writing":
        wait_until(lambda: code_or_none(dead.call, "recover", {"lost": [dead.name]}) == ARGUMENT, "it to be asked")
        recover(survivors, lost)
    gateway = next(i for i in survivors if i is not dead)
    wait_until(lambda: gateway.status()["leader"] is not None, "a leader")
    wait_until(lambda: gateway.sql("SELECT count(*) FROM t") == [[ROWS]], "all rows to be read")


def test_with_a_majority_recovery_promotes_a_replica_that_is_behind(cluster):
    replicaset_of = replicasets_by_instance(cluster)
    gateway = cluster[0]
    name = next(r for r in sorted(set(replicaset_of.values())) if replicaset_of[gateway.name] != r)
    master = cluster.master_of(name)
    replica = next(i for i in cluster if replicaset_of[i.name] == name and i is not master)
    kept = replica.eval("return box.space.t:count()")[0]
    replica.kill()
    wait_until(lambda: gateway.in_sync(name) == {master.name}, "the replica to be counted out")
    wait_until(lambda: replica.name not in voters(cluster), "another to vote in its place")
    gateway.call("crud.insert_many", "t", [[i, i] for i in range(ROWS, 2 * ROWS)])
    master.kill()
    wait_until(lambda: cluster[0].status()["leader"] in replicaset_of.keys() - {master.name, replica.name}, "a leader")
    wait_until(lambda: states(gateway)[master.name] == "Offline", "the master to be missed")
    replica.start()
    wait_until(lambda: states(gateway)[replica.name] == "Online", "the replica to be back")
    assert code_or_none(gateway.call, "crud.count", "t") in UNAVAILABLE | {TIMEOUT}
    lost = {"lost": [master.name]}
    plan = gateway.call("recover", lost)
    assert plan["behind"] == [name] and plan["gone"] == []
    assert "may lose its last acknowledged writes" in plan["summary"] and "Catalog changes" not in plan["summary"]
    assert error_of(gateway.call, "recover", {**lost, "confirm": "yes"}).code == CONFLICT
    assert error_of(gateway.call, "recover", {"lost": [replica.name]}).code == ARGUMENT, "it answers"
    gateway.call("recover", {**lost, "confirm": plan["confirm"]})
    wait_until(lambda: gateway.in_sync(name) == {replica.name}, "the replica to be master")
    assert replica.eval("return box.space.t:count()")[0] == kept
    assert gateway.call("crud.replace_many", "t", [[i, i] for i in range(2 * ROWS)])
    assert gateway.sql("SELECT count(*) FROM t") == [[2 * ROWS]]
    assert states(gateway)[master.name] == "Expelled"
    master.start()
    assert master.exit_code() != 0
    assert "was expelled" in master.log()


def test_with_a_majority_recovery_from_a_lost_replicaset_leaves_its_buckets_empty(factory):
    cluster = factory.cluster(4).start().wait_balanced()
    gateway = cluster[0]
    gateway.sql("CREATE TABLE t (id INT PRIMARY KEY, v INT)")
    gateway.call("crud.insert_many", "t", [[i, i] for i in range(ROWS)])
    wait_until(lambda: len(voters(cluster)) == 3, "three voters")
    leader = cluster.leader()
    gone = next(i for i in cluster if i not in (gateway, leader))
    kept = ROWS - gone.eval("return box.space.t:count()")[0]
    gone.kill()
    wait_until(lambda: states(gateway)[gone.name] == "Offline", "it to be missed")
    plan = gateway.call("recover", {"lost": [gone.name]})
    assert plan["gone"] == [replicasets_by_instance(cluster)[gone.name]] and plan["behind"] == []
    gateway.call("recover", {"lost": [gone.name], "confirm": plan["confirm"]})
    wait_until(lambda: gateway.sql("SELECT count(*) FROM t") == [[kept]], "the rows that are left")
    gateway.call("crud.replace_many", "t", [[i, i] for i in range(ROWS)])
    assert gateway.sql("SELECT count(*) FROM t") == [[ROWS]]
    code, message = error_of(gateway.call, "recover", {"lost": [gone.name]})
    assert code == ARGUMENT and "expelled already" in message


def states(instance):
    return {i["name"]: i["state"] for i in instance.status()["instances"]}


def test_a_lease_timestamp_from_another_process_grants_no_lease(factory):
    """The leader may echo a stamp from an earlier process at this address, issued before the machine rebooted."""
    cluster = factory.cluster(3, replication_factor=3).start()
    cluster.wait_in_sync()
    cluster[0].sql("CREATE TABLE t (id INT PRIMARY KEY, v INT)")
    master = cluster.master_of(cluster[0].status()["replicasets"][0]["name"])
    for stamp in (1, 1 << 62):
        master.connect().call("picodata.peer.report", (b"", stamp, 600_000))
    for other in cluster:
        if other is not master:
            other.kill()
    wait_until(lambda: code_or_none(master.call, "crud.get", "t", 1) in UNAVAILABLE, "the lease to be over")
