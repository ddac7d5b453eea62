"""Clients transfer money over the PostgreSQL port while masters die and buckets move."""

import collections
import itertools
import random

import psycopg
import pytest

from harness import pg
from harness.soak import short_and_long
from harness.waiting import wait_until
from harness.workers import Worker

CLIENTS, ACCOUNTS, BALANCE = 32, 500, 1000
RETRYABLE, UNKNOWN = {"40001", "40P01"}, "40003"
SETTLE_S = 120


class Client(Worker):
    """Connects to whichever instance accepts it, and records the outcome of each transfer by its id."""

    def __init__(self, cluster, number):
        super().__init__(self.step)
        self.number, self.random, self.connection = number, random.Random(number), None
        self.targets = itertools.islice(itertools.cycle(cluster), number, None)
        self.acknowledged, self.in_doubt, self.errors = set(), set(), collections.Counter()

    def step(self, round_):
        if not self.connection or self.connection.closed:
            self.connection = wait_until(self.connect, "an instance that accepts the client", SETTLE_S)
        transfer, is_committing = self.number * 10**9 + round_, False
        try:
            self.prepare(transfer)
            is_committing = True
            assert self.connection.execute("COMMIT").statusmessage == "COMMIT"
            self.acknowledged.add(transfer)
        except psycopg.Error as error:
            is_lost = self.connection.closed
            assert is_lost or error.sqlstate in RETRYABLE | {UNKNOWN}, (error.sqlstate, error)
            self.errors["lost" if is_lost else error.sqlstate] += 1
            if is_committing and (is_lost or error.sqlstate == UNKNOWN):
                self.in_doubt.add(transfer)
            self.roll_back()

    def connect(self):
        try:
            return psycopg.connect(autocommit=True, **pg.parameters(next(self.targets)))
        except psycopg.OperationalError:
            return None

    def prepare(self, transfer):
        (source, target), amount = self.random.sample(range(ACCOUNTS), 2), self.random.randint(1, 9)
        run = self.connection.execute
        run("BEGIN")
        for account, change in sorted([(source, -amount), (target, amount)]):
            assert run("UPDATE accounts SET balance = balance + %s WHERE id = %s", [change, account]).rowcount == 1
        run("INSERT INTO transfers VALUES (%s, %s, %s, %s)", [transfer, source, target, amount])

    def roll_back(self):
        try:
            self.connection.rollback()
        except psycopg.OperationalError:
            assert self.connection.closed


def wait_for_transfers(clients):
    """Waits until every client has committed again."""
    before = [len(client.acknowledged) for client in clients]

    def have_committed():
        for client in clients:
            if client.failure:
                raise AssertionError(f"client {client.number} has failed") from client.failure
        return all(len(client.acknowledged) > count for client, count in zip(clients, before, strict=True))

    wait_until(have_committed, "a transfer by each client", SETTLE_S)


def kill_a_master_during_a_move(cluster, clients, round_):
    names = [replicaset["name"] for replicaset in cluster[0].status()["replicasets"]]
    owners = "SELECT first_bucket, replicaset FROM _pico_bucket ORDER BY 1"
    before = wait_until(lambda: cluster[0].sql(owners), "the owners of the buckets")
    for name, weight in zip(names, (1, 3) if round_ % 2 else (3, 1), strict=True):
        wait_until(lambda it=(name, weight): cluster[0].call("set_weight", *it) or True, "the weight to be set")
    wait_until(lambda: cluster[0].sql(owners) != before, "a move", SETTLE_S)
    master = cluster.master_of(names[round_ // 2 % 2 ^ round_ % 2])
    master.kill()
    wait_for_transfers(clients)
    master.start()
    cluster.wait_ready(SETTLE_S)
    cluster.wait_in_sync(SETTLE_S)


def check_transfers(db, clients):
    transfers = db.sql("SELECT id, source, target, amount FROM transfers")
    stored = {transfer[0] for transfer in transfers}
    acknowledged = set().union(*(client.acknowledged for client in clients))
    in_doubt = set().union(*(client.in_doubt for client in clients))
    errors = sum((client.errors for client in clients), collections.Counter())
    print(f"{len(acknowledged)} acknowledged, {len(in_doubt)} in doubt, errors {dict(errors)}")
    assert len(stored) == len(transfers) and acknowledged <= stored <= acknowledged | in_doubt
    balances = dict.fromkeys(range(ACCOUNTS), BALANCE)
    for _, source, target, amount in transfers:
        balances[source] -= amount
        balances[target] += amount
    assert dict(db.sql("SELECT id, balance FROM accounts")) == balances


@pytest.mark.slow
@short_and_long("rounds", 2, 30)
def test_money_is_conserved_and_each_acknowledged_transfer_happens_once(factory, rounds):
    cluster = pg.start(factory.cluster(4, replication_factor=2), tls=False).wait_balanced()
    cluster.wait_in_sync()
    db = cluster[0]
    db.sql("CREATE TABLE accounts (id INT PRIMARY KEY, balance BIGINT NOT NULL)")
    db.sql("CREATE TABLE transfers (id BIGINT PRIMARY KEY, source INT, target INT, amount INT)")
    db.sql(f"INSERT INTO accounts SELECT n, {BALANCE} FROM generate_series(0, {ACCOUNTS - 1}) AS s (n)")
    clients = [Client(cluster, number) for number in range(CLIENTS)]
    for client in clients:
        client.start()
    try:
        wait_for_transfers(clients)
        for round_ in range(rounds):
            kill_a_master_during_a_move(cluster, clients, round_)
            assert wait_until(lambda: db.sql("SELECT sum(balance) FROM accounts"), "the sum") == [[ACCOUNTS * BALANCE]]
    finally:
        for client in clients:
            client.done.set()
        for client in clients:
            client.join()
        # Also after a timeout, which must not hide a lost transfer.
        check_transfers(db, clients)
    for client in clients:
        client.finish()
    assert any(client.errors["lost"] for client in clients)
