"""An instance restored from an old backup never serves buckets that the backup lacks."""

import shutil

import pytest

from harness import TARANTOOL, wait_until
from harness.errors import CODES, expect_error

ROWS = 300


def start_and_fill(factory, replication_factor):
    cluster = factory.cluster(3, replication_factor, bucket_count=300).start().wait_balanced()
    cluster.wait_in_sync()
    cluster[0].sql("CREATE TABLE t (id INT PRIMARY KEY)")
    cluster[0].call("crud.insert_many", "t", [[n] for n in range(ROWS)])
    wait_until(lambda: sum(i["voter"] for i in cluster[0].status()["instances"]) == 3, "three voters")
    return cluster


def back_up(instance, folder):
    wait_until(lambda: not instance.status()["moves"], "the end of all moves")
    instance.call("balance", "off")
    instance.call("backup", str(folder))
    instance.call("balance", "on")


def restore(instance, folder):
    instance.kill()
    shutil.rmtree(instance.config["data_dir"])
    shutil.copytree(folder, instance.config["data_dir"])
    return instance.start()


def replicaset_of(gateway, instance):
    return next(i["replicaset"] for i in gateway.status()["instances"] if i["name"] == instance.name)


def set_weight(gateway, replicaset, weight):
    """Sets a weight and waits for the moves. Returns the change in the replicaset's bucket count."""
    before = gateway.replicaset(replicaset)["buckets"]
    gateway.call("set_weight", replicaset, weight)

    def gained():
        return not gateway.status()["work"] and gateway.replicaset(replicaset)["buckets"] - before

    return wait_until(gained, "buckets to move")


def local_keys(instance):
    return {row[1] for row in instance.eval("return box.space.t:select()")[0]}


def test_buckets_received_after_the_backup_are_unserved_until_recover_accepts_the_loss(factory, tmp_path):
    cluster = start_and_fill(factory, 1)
    gateway, restored = cluster[0], cluster[2]
    name, kept = replicaset_of(gateway, restored), local_keys(restored)
    back_up(restored, tmp_path / "copy")
    gained = set_weight(gateway, name, 4)
    lost = local_keys(restored) - kept
    assert kept <= local_keys(restored) and lost
    restore(restored, tmp_path / "copy")
    wait_until(lambda: "after the backup" in gateway.status()["unserved"][0], "status to tell")
    assert gateway.status()["unserved_buckets"] == gained
    for instance in (gateway, restored):
        assert "lacks the rows" in expect_error("CORRUPTED", instance.sql, "SELECT count(*) FROM t")
        expect_error("CORRUPTED", instance.call, "crud.len", "t")
        expect_error("CORRUPTED", instance.call, "crud.get", "t", min(lost))
        expect_error("CORRUPTED", instance.call, "crud.insert", "t", [min(lost)])
        assert instance.call("crud.get", "t", min(kept))["rows"] == [[min(kept)]]

    # The buckets must not move to other replicasets either, which would serve them empty.
    gateway.call("set_weight", name, 0)
    wait_until(lambda: any("since a restore" in item["why"] for item in gateway.status()["work"]), "moves to wait")
    assert gateway.status()["unserved_buckets"] == gained

    expect_error("ARGUMENT", gateway.call, "recover", {"missing": True})
    expect_error("CONFLICT", restored.call, "recover", {"missing": True, "confirm": "yes"})
    plan = restored.call("recover", {"missing": True})
    restored.call("recover", {"missing": True, "confirm": plan["confirm"]})
    wait_until(lambda: gateway.replicaset(name)["buckets"] == 0, "the moves to go on")
    assert gateway.status()["unserved_buckets"] == 0
    assert gateway.sql("SELECT count(*) FROM t") == [[ROWS - len(lost)]]


def test_rows_of_buckets_that_left_after_the_backup_are_not_counted_twice(factory, tmp_path):
    cluster = start_and_fill(factory, 1)
    gateway, restored = cluster[0], cluster[2]
    name = replicaset_of(gateway, restored)
    set_weight(gateway, name, 4)
    back_up(restored, tmp_path / "copy")
    assert set_weight(gateway, name, 1) < 0
    restore(restored, tmp_path / "copy")
    wait_until(lambda: "they are hidden" in restored.log(), "it to find those rows")
    for instance in cluster.wait_ready():
        assert instance.sql("SELECT count(*), count(DISTINCT id) FROM t") == [[ROWS, ROWS]]
        assert instance.sql("SELECT count(*) FROM t") == [[ROWS]]
        assert instance.call("crud.len", "t") == ROWS


def test_a_restored_member_is_not_trusted_to_have_acknowledged_rows(factory, tmp_path):
    cluster = start_and_fill(factory, 3)
    restored = cluster.master_of("default_1")
    gateway = next(i for i in cluster if i is not restored)
    back_up(restored, tmp_path / "copy")
    for first in (ROWS, 2 * ROWS):
        # The second time, the backup has a Raft id that the instance no longer uses.
        gateway.call("crud.insert_many", "t", [[n] for n in range(first, first + ROWS)])
        gateway.call("set_setting", "replace_after_s", first)
        restore(restored, tmp_path / "copy")
        if first > ROWS and TARANTOOL >= (3, 5):
            # There the first restore made the instance discard its data and join again, which replaces it.
            assert restored.exit_code() == 1 and f"refused with {CODES['NAME_TAKEN']}" in restored.log()
            break
        wait_until(lambda n=first + ROWS: len(local_keys(restored)) == n, "it to get all rows")
        cluster.wait_ready().wait_in_sync()
        assert restored.sql("SELECT count(*) FROM t") == [[first + ROWS]]


def test_a_backup_from_before_a_replacement_is_refused(factory, tmp_path):
    cluster = start_and_fill(factory, 3)
    gateway, restored = cluster[0], cluster[2]
    back_up(restored, tmp_path / "copy")
    restored.kill()
    shutil.rmtree(restored.config["data_dir"])
    wait_until(lambda: gateway.state_of(restored) == "Offline", "it to be missed")
    restored.config["replaces"] = restored.name
    restored.start()
    cluster.wait_ready()
    assert restore(restored, tmp_path / "copy").exit_code() == 1
    assert f"refused with {CODES['NAME_TAKEN']}" in restored.log() and "the cluster has replaced" in restored.log()


@pytest.mark.parametrize("ending", ["/", "//", "/."])
def test_a_backup_folder_may_end_in_a_slash(cluster, tmp_path, ending):
    cluster[0].call("balance", "off")
    folder = tmp_path / "copy"
    assert wait_until(lambda: cluster[0].call("backup", f"{folder}{ending}"), "no moves")["folder"] == str(folder)
    assert [path.name for path in tmp_path.iterdir()] == ["copy"] and (folder / "picodata.identity").exists()
