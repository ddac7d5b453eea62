"""The console still answers, and names the problem, when the cluster or its own instance fails."""

import os

import pytest
from playwright.sync_api import expect

from harness import wait_until
from harness.errors import expect_error
from harness.http import with_http

# Blocks the tx thread for good, by opening a named pipe that has no writer. The delay lets the reply leave first.
HANG = "local fiber, path = require('fiber'), ... fiber.new(function() fiber.sleep(0.1) io.open(path) end)"


@pytest.mark.slow
def test_a_hung_instance_and_a_lost_majority_are_named(factory, console):
    cluster = with_http(factory.cluster(3, replication_factor=3)).start()
    cluster.wait_in_sync()
    wait_until(lambda: all(it["voter"] for it in cluster[0].status()["instances"]), "three voters")
    health = console.log_in(cluster[0]).panel("Health")
    cluster[2].pause()
    expect(health).to_contain_text("i3 is offline: restart it")

    cluster[1].kill()
    expect(health).to_contain_text("The cluster has no Raft leader")
    console.click("Log out")
    expect(console.page.get_by_text("no contact with a Raft leader")).to_be_visible()
    console.submit_login()
    expect(health).to_contain_text("i2 and i3 do not answer: start the missing voters")
    console.go("Activity")
    expect(console.panel("Lock waits")).to_contain_text("No answer from i2 and i3")


@pytest.mark.slow
def test_a_full_disk_and_a_hung_tx_thread_are_named(factory, console, disk, tmp_path):
    instance = with_http(factory.cluster(1, data_dir=str(disk.path / "data"))).start()[0]
    instance.sql("CREATE TABLE t (id INT PRIMARY KEY)")
    disk.fill(instance)
    expect_error("STORAGE", instance.sql, "INSERT INTO t VALUES (1)")
    health = console.log_in(instance).panel("Health")
    expect(health).to_contain_text("i1 cannot write to its disk: free space")

    os.mkfifo(tmp_path / "pipe")
    instance.eval(HANG, str(tmp_path / "pipe"))
    console.page.reload()
    expect(health).to_contain_text("the tx thread does not respond")

    instance.kill()
    expect(health).to_contain_text(f"The instance at {instance.config['http']['listen']} does not respond")
