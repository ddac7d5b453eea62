"""`picodata.backup`: backups of running instances start as a separate cluster at other addresses."""

import time

import pytest

from harness import wait_until
from harness.errors import error_of
from harness.workers import Worker


def restored(factory, cluster, folder):
    """Returns a cluster, not yet started, that uses the backups as its data folders and has other addresses."""
    copy = factory.cluster(len(cluster), replication_factor=2)
    for instance in copy:
        instance.config["data_dir"] = str(folder / instance.name)
    return copy


@pytest.mark.sampled(every=2)
@pytest.mark.parametrize("masters_first", [True, False])
def test_a_running_cluster_is_backed_up_and_restored_at_other_addresses(factory, tmp_path, masters_first):
    cluster = factory.pairs()
    cluster[0].sql("CREATE TABLE g (id INT PRIMARY KEY, v INT) DISTRIBUTED GLOBALLY")
    cluster[0].sql("CREATE TABLE cold (id INT PRIMARY KEY, v INT) USING vinyl")
    for n in range(200):
        for table in ("t", "g", "cold"):
            cluster[n % 4].sql(f"INSERT INTO {table} VALUES (?, ?)", n, n)
    assert "picodata set balance off" in error_of(cluster[0].call, "backup", str(tmp_path / "b" / "i1")).message
    cluster[0].call("set_setting", "balance", False)
    client = cluster[3].connect()
    writer = Worker(lambda n: client.call("picodata.sql", ("INSERT INTO t VALUES (?, ?)", [1000 + n, n])))
    writer.start()
    masters = {replicaset["master"] for replicaset in cluster[0].status()["replicasets"]}
    for instance in sorted(cluster, key=lambda i: i.name in masters, reverse=masters_first):
        rounds = writer.rounds
        wait_until(lambda since=rounds: writer.rounds > since + 20, "rows that earlier copies lack")
        folder = tmp_path / "b" / instance.name
        result = instance.call("backup", str(folder))
        assert result["folder"] == str(folder)
        assert result["bytes"] == sum(path.stat().st_size for path in folder.rglob("*") if path.is_file())
        assert folder.stat().st_mode & 0o077 == 0
    writer.finish()

    copy = restored(factory, cluster, tmp_path / "b")
    for instance in copy:
        assert instance.start().exit_code() == 1
        assert f'instance "{instance.name}" runs at' in instance.log()
    cluster[0].sql("DROP TABLE cold")
    cluster[1].sql("DELETE FROM t")
    cluster.stop()

    copy.start()

    def have_same_rows():
        homes = {i["name"]: i["replicaset"] for gateway in copy for i in gateway.status()["instances"]}
        return len({(homes[i.name], *i.eval("return box.space.t:len()")) for i in copy}) == 2

    wait_until(have_same_rows, "replicas to have the rows of their masters")
    copy.wait_ready().wait_in_sync()
    for instance in copy:
        for table in ("t", "g", "cold"):
            assert instance.sql(f"SELECT count(*), sum(v) FROM {table} WHERE id < 1000") == [[200, 19900]]
        assert "has started from a copy of its data" in instance.log()
    copy[2].call("set_setting", "balance", True)
    copy[1].sql("INSERT INTO t VALUES (-1, 0)")
    copy[2].sql("DROP TABLE cold")
    assert copy[0].sql("SELECT count(*) FROM t WHERE id = -1") == [[1]]
    assert {i["address"] for i in copy[0].status()["instances"]} == {i.address for i in copy}


def test_an_invalid_backup_folder_is_refused(factory, tmp_path):
    instance = factory.cluster(1).start()[0]
    (tmp_path / "file").write_text("mine")
    (tmp_path / "dangling").symlink_to(tmp_path / "nothing")
    for folder in ("", "relative/path", "/", 7, None):
        assert "takes a folder" in error_of(instance.call, "backup", folder).message
    for name in ("file", "dangling"):
        assert "already" in error_of(instance.call, "backup", str(tmp_path / name)).message
    assert (tmp_path / "file").read_text() == "mine"
    assert "Not a directory" in error_of(instance.call, "backup", str(tmp_path / "file" / "below")).message
    assert "writing" in error_of(instance.call, "backup", "/proc/backup").message
    result = instance.call("backup", str(tmp_path / "Sicherung vom 1. März"))
    assert result["bytes"] > 0
    wait_until(lambda: instance.eval("return box.backup.start() ~= nil, box.backup.stop()")[0], "free files")


def test_a_copy_does_not_start_beside_an_original_that_stalls(factory, tmp_path):
    cluster = factory.cluster(2, replication_factor=2).start()
    cluster[0].call("set_setting", "balance", False)
    cluster[0].call("backup", str(tmp_path / "b" / cluster[0].name))
    cluster[0].pause()
    copy = restored(factory, cluster, tmp_path / "b")[0].start()
    wait_until(lambda: "set 'listen'" in copy.log(), "the end of the recovery")
    time.sleep(1)  # The length of the stall.
    cluster[0].resume()
    assert copy.exit_code() == 1
    assert f'instance "{copy.name}" runs at' in copy.log()
