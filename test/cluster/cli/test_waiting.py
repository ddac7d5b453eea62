"""`--watch` and `--wait`."""

import contextlib
import json
import signal
import subprocess

import pytest

from harness import PASSWORD, environment, wait_until
from harness.cli import PROGRAM, Terminal, address, run
from harness.cluster import LONG_TIMERS
from harness.settings import changed_settings
from harness.waiting import WAIT_S


@contextlib.contextmanager
def started(*words):
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
    with subprocess.Popen([PROGRAM, *words], env=environment(), text=True, **pipes) as process:
        try:
            yield process
        finally:
            process.kill()


@pytest.fixture(scope="module")
def db(shared_factory):
    """The first of two instances. `status --wait` is running before they start."""
    cluster = shared_factory.cluster(2)
    with started("status", address(cluster[0]), "--wait", "--json") as waiting:
        for instance in cluster:
            instance.start()
        out, err = waiting.communicate(timeout=WAIT_S)
    assert waiting.returncode == 0, err
    assert {instance["state"] for instance in json.loads(out)["instances"]} == {"Online"}
    cluster.wait_ready()
    # Only `Cluster.start` applies them by itself.
    for name, value in LONG_TIMERS.items():
        cluster[0].call("set_setting", name, value)
    return cluster.wait_balanced()[0]


def test_weight_and_balance_wait_for_the_buckets(db):
    at = address(db)
    # The commands change both settings.
    with changed_settings(db, balance=True, move_mib_per_s=0):
        assert run("balance", "off", at, "--wait")[0] == 0 and not db.status()["moves"]
        status, out, err = run("weight", "default_2", "0", at, "--wait", "--timeout", "0")
        assert (status, out) == (1, "") and "has not finished within the timeout" in err
        with started("weight", "default_2", "0", at, "--wait") as waiting:
            assert any("moves are paused" in line for line in waiting.stderr)
            status, out, err = run("status", at, "--wait", "--timeout", "0")
            assert status == 3 and "Online" in out and "not ready within the timeout" in err
            assert run("balance", "1G", at, "--wait")[:2] == (0, "moves run at up to 1024 MiB a second\n")
            assert db.replicaset("default_2")["buckets"] == 0 and waiting.wait(WAIT_S) == 0


def test_a_wait_ends_at_a_wrong_password(db):
    status, _, err = run("status", f"admin:wrong@{db.address}", "--wait")
    assert status == 1 and "password" in err


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_an_interrupted_command_does_not_report_success(db, number):
    with started("queries", address(db), "--watch", "--json") as watching:
        assert json.loads(watching.stdout.readline())["queries"] == []
        watching.send_signal(number)
        assert watching.wait(WAIT_S) == -number


def test_watch_redraws_a_terminal_and_outlasts_a_restart(factory, tmp_path):
    db = factory.cluster(1).start()[0]
    words = [PROGRAM, "status", db.address, "--watch", "--interval", "200ms"]
    with Terminal(words, tmp_path, TERM="xterm", PICODATA_PASSWORD=PASSWORD) as terminal:
        assert "\x1b[H" in terminal.shows("Online")
        db.kill()
        terminal.shows("no connection")
        db.start()
        terminal.shows("Online")


def test_expel_waits_for_the_instance_that_it_is_connected_to(factory):
    staying, leaving = factory.cluster(2).start()
    wait_until(lambda: leaving.replicaset("default_2")["buckets"], "i2 to own buckets")
    assert run("expel", "i2", address(leaving), "--wait")[:2] == (0, "i2 is expelled\n")
    assert staying.state_of(leaving) == "Expelled" and staying.replicaset("default_1")["buckets"] == 3000
