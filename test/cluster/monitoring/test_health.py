"""Health checks and metrics answer, and name the problem, while an instance cannot serve requests."""

import concurrent.futures
import signal

import pytest

from harness import ports, wait_until
from harness.errors import expect_error
from harness.http import ADMIN, get, request, scrape, scrape_once, wait_health, wait_metric, with_http
from harness.programs import Client, deploy, notes
from harness.users import PASSWORD

pytestmark = pytest.mark.default_timers

# Blocks the tx thread until the file is gone.
HANG = "local ffi = require('ffi') ffi.cdef('int access(const char *, int); int usleep(unsigned);') "
HANG += "while ffi.C.access(..., 0) == 0 do ffi.C.usleep(10000) end"


@pytest.fixture(scope="module")
def three(shared_factory):
    return with_http(shared_factory.cluster(3, replication_factor=3)).start()


@pytest.fixture
def cluster(three):
    """One replicaset of three voters, in which all are running and ready again."""
    for instance in three:
        if not instance.is_running():
            instance.start()
    three.wait_ready().wait_in_sync()
    wait_until(lambda: all(instance["voter"] for instance in three[0].status()["instances"]), "three voters")
    for instance in three:
        wait_health(instance, "ok")
    return three


def assert_problem(instance, reason, live="ok"):
    wait_health(instance, reason)
    wait_health(instance, live, "live")
    wait_metric(instance, f'picodata_unready{{reason="{reason}"}}', 1)


def test_an_instance_that_waits_for_its_cluster_is_live_but_not_ready(factory):
    [instance] = with_http([factory.instance(peers=[f"127.0.0.1:{ports.take()}"])], metrics="open")
    assert_problem(instance.start(), "starting")
    for method in ("HEAD", "OPTIONS"):
        assert [request(instance, method, f"/health/{check}").status for check in ("live", "ready")] == [200, 503]


@pytest.mark.no_errors
def test_a_stopping_master_is_unready_before_it_hands_over(cluster, tmp_path):
    code = "function role.functions.wait(path) note('began') while io.open(path) do fiber.sleep(0.02) end end"
    deploy(cluster[0], "slow", code)
    replicaset = cluster[0].status()["replicasets"][0]["name"]
    master, flag = cluster.master_of(replicaset), tmp_path / "running"
    flag.touch()
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        call = pool.submit(Client(master).call, "role.call", "slow.wait", [str(flag)], {"on": master.name})
        try:
            wait_until(lambda: notes(master, "slow"), "the call to begin")
            master.process.send_signal(signal.SIGTERM)
            assert_problem(master, "stopping")
            assert scrape(master)["picodata_master"] == 1
        finally:
            flag.unlink()
        call.result()
    assert master.exit_code() == 0
    master.disconnect()


def test_without_a_majority_an_instance_is_unready_and_a_new_scraper_can_log_in(cluster):
    survivor = cluster.leader()
    survivor.sql(f"CREATE USER watcher PASSWORD '{PASSWORD}'")
    survivor.sql("GRANT pg_monitor TO watcher")
    for instance in cluster:
        if instance is not survivor:
            instance.kill()
    assert_problem(survivor, "no_leader")
    assert "majority" in get(survivor, "/health/ready").json()["message"]
    wait_metric(survivor, "picodata_raft_has_leader", 0, login=("watcher", PASSWORD))
    assert scrape(survivor)["picodata_buckets_unserved"] == 3000


def test_a_hung_tx_thread_is_reported_by_the_checks_and_to_known_scrapers(cluster, tmp_path):
    instance, flag = cluster[2], tmp_path / "hanging"
    wait_metric(instance, "picodata_ready", 1)
    flag.touch()
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        hang = pool.submit(instance.eval, HANG, str(flag))
        try:
            assert_problem(instance, "unresponsive", live="unresponsive")
            metrics = scrape_once(instance)
            assert metrics["picodata_ready"] == 0 and metrics["process_resident_memory_bytes"] > 0
            assert "picodata_raft_term" not in metrics
            refused = get(instance, "/metrics", (ADMIN[0], "wrong"))
            assert refused.status == 503 and "does not respond" in refused.text
        finally:
            flag.unlink()
        hang.result()
    wait_health(instance, "ok")
    wait_health(instance, "ok", "live")
    wait_metric(instance, "picodata_raft_term", lambda term: term > 0)


def test_a_full_disk_makes_an_instance_unready_until_space_is_freed(factory, disk):
    [instance] = with_http(factory.cluster(1, data_dir=str(disk.path / "data"))).start()
    wait_health(instance, "ok")
    instance.sql("CREATE TABLE t (id INT PRIMARY KEY)")
    disk.fill(instance)
    expect_error("STORAGE", instance.call, "crud.replace", "t", [1])
    assert_problem(instance, "disk_full")
    assert scrape(instance)["picodata_disk_available_bytes"] < 1 << 20
    disk.free()
    wait_health(instance, "ok")
