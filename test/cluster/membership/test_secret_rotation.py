"""The cluster secret is rotated while the cluster serves, and instances start and join at every step."""

import json

import pytest
import tarantool

from harness import PASSWORD, wait_until
from harness.cli import address, run
from harness.errors import error_of, expect_error
from harness.workers import Worker

OLD, NEW = PASSWORD, "new: secret@#"


def write_secrets(instances, *secrets):
    for instance in instances:
        instance.config.update(cluster_secret=None, cluster_secret_file="secrets")
        (instance.folder / "secrets").write_text("".join(f"{secret}\n" for secret in secrets))


def assert_accepts_only(instances, secret):
    for instance in instances:
        instance.connect("pico_service", secret).close()
        with pytest.raises(tarantool.error.Error):
            instance.connect("pico_service", NEW if secret == OLD else OLD)


def restart(cluster, instance):
    instance.stop()
    instance.start()
    cluster.wait_ready().wait_in_sync()


@pytest.mark.no_errors
def test_the_secret_is_rotated_under_load_without_restarts(factory):
    cluster = factory.cluster(4, replication_factor=2)
    write_secrets(cluster, OLD)
    cluster.start().wait_balanced().wait_in_sync()
    db = cluster[0]
    # The writer must see no error at all, so a busy machine must not cause a failover.
    db.call("set_setting", "offline_after_ms", 60_000)
    db.sql("CREATE TABLE t (id INT PRIMARY KEY)")
    assert db.call("rotate_secret") == {"instances": 4, "switched": 0}

    # A rotation that could lock an instance out changes nothing.
    write_secrets(cluster[:2], NEW, OLD)
    message = expect_error("CONFIG", db.call, "rotate_secret")
    assert 'instance "i3": its first secret differs' in message and "also failed on i4" in message
    write_secrets(cluster[2:], NEW)
    assert "lacks the present secret" in expect_error("CONFIG", db.call, "rotate_secret")
    assert_accepts_only(cluster, OLD)

    connection = cluster[1].connect()
    writer = Worker(lambda n: connection.call("picodata.sql", ("INSERT INTO t VALUES (?)", [n])))
    writer.start()
    wait_until(lambda: writer.rounds > 10 or writer.failure, "writes")
    write_secrets(cluster, NEW, OLD)
    status, out, err = run("rotate-secret", "--json", address(db))
    assert status == 0 and json.loads(out) == {"instances": 4, "switched": 4}, err
    assert_accepts_only(cluster, NEW)
    rounds = writer.rounds
    wait_until(lambda: writer.rounds > rounds + 10 or writer.failure, "more writes")
    writer.finish()
    db.call("set_setting", "offline_after_ms", None)

    # A master restarts without the old secret; its replica takes over, and it follows that one.
    write_secrets(cluster, NEW)
    restart(cluster, cluster.pick()[1])
    assert_accepts_only(cluster, NEW)
    assert db.sql("SELECT count(*) FROM t") == [[writer.rounds]]
    assert not any(NEW in instance.log() for instance in cluster)


def test_instances_restart_and_join_with_both_secrets(factory):
    cluster = factory.cluster(1).start()
    first, both = cluster[0], [NEW, OLD]
    # Neither a restart nor a new replicaset switches by itself: other instances may not have the new secret yet.
    second = cluster.add(cluster_secret=both).start()
    cluster.wait_ready()
    first.config["cluster_secret"] = both
    restart(cluster, first)
    assert_accepts_only(cluster, OLD)

    # An interrupted rotation has switched one replicaset. The instances still reach each other after a restart.
    first.eval("box.schema.user.passwd('pico_service', ...)", NEW)
    leader = cluster.leader()
    other = second if leader is first else first
    other.stop()
    assert f'the secret was not changed: instance "{other.name}"' in error_of(leader.call, "rotate_secret").message
    other.start()
    cluster.wait_ready()
    assert wait_until(lambda: first.call("rotate_secret"), "the rotation")["instances"] == 2
    assert_accepts_only(cluster, NEW)

    # A new replicaset takes the secret of the cluster, wherever it is in the list.
    cluster.add(cluster_secret=[OLD, NEW]).start()
    cluster.wait_ready()
    assert_accepts_only(cluster, NEW)


def test_an_instance_with_a_wrong_secret_is_told_so_after_many_refused_logins(factory):
    cluster = factory.cluster(1, cluster_secret=NEW).start()
    # A user's next response would be delayed by 8 s.
    for _ in range(8):
        assert_accepts_only(cluster, NEW)
    stranger = factory.instance(name="i9", cluster="test", peers=cluster.peers).start()
    assert stranger.exit_code() == 1 and "cluster_secret" in stranger.log()


def test_replication_that_began_with_the_old_secret_resumes_after_a_break(factory):
    secrets = factory.folder / "secrets"
    secrets.write_text(OLD)
    cluster, relay, master, replica = factory.pair_behind_relay(cluster_secret=None, cluster_secret_file=str(secrets))
    secrets.write_text(f"{NEW}\n{OLD}")
    wait_until(lambda: master.call("rotate_secret"), "the rotation")
    uuid = replica.eval("return box.info.uuid")
    relay.acknowledging.is_lossy = True
    states = "local up = box.info.replication[1].upstream return up and up.status"
    wait_until(lambda: replica.eval(states) != ["follow"], "the link to break")
    relay.acknowledging.is_lossy = False
    master.sql("INSERT INTO t VALUES (1, 1)")
    wait_until(lambda: replica.eval("return box.space.t:len()") == [1], "the row to be replicated")
    cluster.wait_in_sync()
    assert "replication from the master has stopped; restarting it" in replica.log()
    assert replica.eval("return box.info.uuid") == uuid, "the replica discarded its data"
