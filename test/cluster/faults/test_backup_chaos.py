"""Backups under transfers, tasks, moves and failovers, restored into clusters of another shape."""

import contextlib
import itertools
import random
import re
import time

import pytest

from harness import backups, cli, programs, wait_until
from harness.placement import Loop
from harness.programs import Client
from harness.soak import short_and_long
from harness.transactions import is_error, outcome
from tools import faults

pytestmark = pytest.mark.default_timers

ACCOUNTS, BALANCE = 50, 100
# Keeps the tasks of a long run within their memory limit, so that none is deleted from the history.
PAYMENT_PAUSE_S = 0.005
# The follow-up has another key, and so often another replicaset.
ROLE = """
local function count(tx) tx.upsert('effects', {tx.key, 1}, {{'+', 'times', 1}}) end
function role.tasks.pay(tx)
    count(tx)
    tx.submit{task = 'bank.credit', table = 'effects', key = -tx.key, args = {tx.key}}
end
role.tasks.credit = count"""
TRANSFER = "UPDATE accounts SET balance = balance + CASE WHEN id = ? THEN 7 ELSE -7 END WHERE id IN (?, ?)"
# Fields of a stored task, and one of its states.
STATE, NAME, ARGS = 2, 3, 7
DONE = 2


def payment(number):
    return programs.task_spec("bank.pay", number, table="effects", idempotency_key=str(number))


class Load:
    """Transfers, rows with identity numbers and payments, through any instance that answers."""

    def __init__(self, cluster):
        self.cluster, self.numbers, self.acknowledged = cluster, itertools.count(1), []

    def loop(self, request):
        clients = []

        def step(_):
            if not clients:
                clients.append(wait_until(lambda: Client(random.choice(self.cluster.running())), "a connection"))
            if is_error(outcome(request, clients[0])):
                clients.pop().connection.close()

        return Loop(step)

    def transfer(self, client):
        payer, payee = random.sample(range(ACCOUNTS), 2)
        client.sql(TRANSFER, payee, payer, payee)
        client.sql("INSERT INTO journal (account) VALUES (?)", payer)

    def pay(self, client):
        number = next(self.numbers)
        client.call("task.submit", payment(number))
        self.acknowledged.append(number)
        time.sleep(PAYMENT_PAUSE_S)

    @contextlib.contextmanager
    def running(self):
        with self.loop(self.transfer), self.loop(self.pay), self.loop(self.pay):
            wait_until(lambda: len(self.acknowledged) > 20, "some payments")
            yield


@pytest.fixture(scope="module")
def load(shared_factory):
    cluster = shared_factory.cluster(4, replication_factor=2)
    faults.instrument(cluster)
    db = cluster.start().wait_balanced()[0]
    db.sql("CREATE TABLE accounts (id INT PRIMARY KEY, balance INT NOT NULL)")
    db.sql("CREATE TABLE journal (id BIGINT GENERATED ALWAYS AS IDENTITY PRIMARY KEY, account INT)")
    db.sql("CREATE TABLE effects (id INT PRIMARY KEY, times INT NOT NULL)")
    db.sql(f"INSERT INTO accounts SELECT n, {BALANCE} FROM generate_series(0, {ACCOUNTS - 1}) AS s(n)")
    programs.deploy(db, "bank", ROLE)
    cluster.wait_in_sync()
    return Load(cluster)


def start_moves(db):
    """Makes the replicaset with more buckets give them all to the other."""

    def set_weights():
        emptier, fuller = sorted(db.status()["replicasets"], key=lambda replicaset: replicaset["buckets"])
        db.call("set_weight", emptier["name"], 1)
        db.call("set_weight", fuller["name"], 0)
        return True

    wait_until(set_weights, "the weights to be set", faults.SETTLE_S)


@short_and_long("count", 8, 200)
def test_a_snapshot_has_each_follow_up_once_with_its_cause(load, count):
    with load.running():
        for number, instance in zip(range(count), itertools.cycle(load.cluster)):
            if number % 20 == 3:
                start_moves(instance)
            tables = wait_until(lambda i=instance: backups.Snapshot(i).read(), "a snapshot")
            assert sum(balance for _, balance in tables["accounts"]) == ACCOUNTS * BALANCE
            paid = {number for number, _ in tables["effects"] if number > 0}
            credits = [task for task in tables[backups.TASK_TABLE] if task[NAME] == "bank.credit"]
            # An outgoing row and the task that it has delivered have the same arguments.
            assert len({task[ARGS] for task in credits}) == len(paid)
            assert sum(task[STATE] == DONE for task in credits) == len(tables["effects"]) - len(paid)


def check_restored(db, acknowledged):
    programs.wait_idle(db)
    assert db.sql("SELECT count(*), sum(balance) FROM accounts") == [[ACCOUNTS, ACCOUNTS * BALANCE]]
    submitted = {int(key) for (key,) in db.sql("SELECT idempotency_key FROM _pico_task WHERE task = 'bank.pay'")}
    assert submitted >= set(acknowledged)
    for number in acknowledged[-20:]:
        assert db.call("task.submit", payment(number))["state"] == "done"
    assert dict(db.sql("SELECT * FROM effects")) == {sign * number: 1 for number in submitted for sign in (1, -1)}
    [[last]] = db.sql("SELECT coalesce(max(id), 0) FROM journal")
    assert db.sql("INSERT INTO journal (account) VALUES (0) RETURNING id")[0][0] > last


def restore_and_check(factory, folder, acknowledged, size):
    cluster = factory.cluster(size, bucket_count=101).start().wait_balanced()
    backups.restore(cluster[0], folder)
    check_restored(cluster[0], acknowledged)
    cluster.kill()


def test_a_backup_starts_again_when_a_master_dies_during_it(load, factory, tmp_path):
    cluster = load.cluster
    with load.running():
        start_moves(cluster[0])
        acknowledged, gateway = list(load.acknowledged), cluster.master_of("default_1")
        faults.replace_text(cluster.folder / "failpoints", "export.reading exit")
        _, remarks = backups.succeed("backup", "--cluster", tmp_path / "backup", cli.address(gateway))
    assert "the backup starts again" in remarks
    wait_until(lambda: [instance for instance in cluster if not instance.is_running()], "the master's exit")[0].start()
    restore_and_check(factory, tmp_path / "backup", acknowledged, size=1)


def try_backup(cluster, folder):
    """Returns whether the command has connected. From then on it must succeed."""
    status, _, err = cli.run("backup", "--cluster", str(folder), cli.address(random.choice(cluster.instances)))
    assert status == 0 or re.match(r"picodata: (no connection|error (77|20005):)", err), err
    return status == 0


@pytest.mark.soak
def test_backups_in_the_middle_of_random_faults(load, factory, tmp_path):
    kinds = {name: faults.TRANSACTION_KINDS[name] for name in ("kills", "pauses", "planned")}
    injector, taken = faults.Faults(load.cluster, None, random.getrandbits(32), kinds), []
    injector.settle()

    def back_up(number):
        folder, acknowledged = tmp_path / f"backup{number}", list(load.acknowledged)
        if try_backup(load.cluster, folder):
            taken.append((folder, acknowledged))

    # An instance dies with the thread that has started it, so this thread injects the faults.
    with load.running(), Loop(back_up):
        while injector.injected.total() < 8 or len(taken) < 8:
            assert injector.injected.total() < 100, f"only {len(taken)} backups were made"
            start_moves(load.cluster[0])
            injector.inject_fault()
    for folder, acknowledged in random.sample(taken, 8):
        restore_and_check(factory, folder, acknowledged, size=3)
