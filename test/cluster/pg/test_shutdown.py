"""An instance that starts or stops sends its clients to other instances."""

import signal

import psycopg
import pytest

from harness import pg
from harness.waiting import wait_until
from pg.waits import Background, value

SHUTDOWN, CANNOT_CONNECT_NOW = "57P01", "57P03"


def connect_to_first_of(instances):
    ports = ",".join(str(pg.address_of(instance)[1]) for instance in instances)
    hosts = ",".join(["127.0.0.1"] * len(instances))
    return psycopg.connect(autocommit=True, **pg.parameters(instances[0], host=hosts, port=ports))


def refusal(instance):
    with pg.RawClient(instance) as client:
        return client.log_in().fields


@pytest.mark.no_errors
def test_a_stopping_instance_finishes_running_statements_and_its_clients_move_on(factory):
    cluster = pg.start(factory.cluster(3, replication_factor=3))
    cluster.wait_in_sync()
    wait_until(lambda: all(it["voter"] for it in cluster[0].status()["instances"]), "three voters")
    stopping = cluster.master_of(cluster[0].status()["replicasets"][0]["name"])
    hosts = [stopping, *(instance for instance in cluster if instance is not stopping)]
    holder, busy = pg.connect(hosts[1]), connect_to_first_of(hosts)
    assert busy.info.port == pg.address_of(stopping)[1]
    holder.execute("CREATE TABLE t (id INT PRIMARY KEY, v INT)")
    holder.execute("INSERT INTO t VALUES (1, 0), (2, 0)")
    holder.execute("BEGIN; UPDATE t SET v = 1 WHERE id = 1")
    running = Background(busy, "UPDATE t SET v = v + 10 WHERE id = 1", holder, "transactionid")
    with pg.RawClient.logged_in(stopping) as idle, pg.RawClient.logged_in(stopping) as in_transaction:
        assert in_transaction.query("BEGIN; UPDATE t SET v = 5 WHERE id = 2")[-1].body == b"T"
        stopping.process.send_signal(signal.SIGTERM)
        assert idle.fatal_error()["C"] == in_transaction.fatal_error()["C"] == SHUTDOWN

    assert refusal(stopping)["C"] == CANNOT_CONNECT_NOW
    moved = connect_to_first_of(hosts)
    assert moved.info.port == pg.address_of(hosts[1])[1]
    holder.execute("COMMIT")
    assert running.result().rowcount == 1
    assert stopping.exit_code() == 0
    with pytest.raises(psycopg.errors.AdminShutdown):
        busy.execute("SELECT 1")
    assert moved.execute("SELECT v FROM t ORDER BY id").fetchall() == [(11,), (0,)]


@pytest.mark.no_errors
def test_neither_a_long_statement_nor_a_slow_reader_holds_up_a_stop(factory):
    db = pg.start(factory.cluster(1), tls=False)[0]
    db.call("set_setting", "role_drain_s", 1)
    with pg.RawClient.logged_in(db) as sleeper, pg.RawClient.logged_in(db) as reader, pg.connect(db) as observer:
        sleeper.send("Q", pg.string("SELECT pg_sleep(600)"))
        reader.send("Q", pg.string("SELECT repeat('x', 1000), n FROM generate_series(1, 100000000) s (n)"))
        active = "SELECT count(*) FROM pg_stat_activity WHERE state = 'active'"
        wait_until(lambda: value(observer, active) == 3, "both statements")
        db.stop()
        assert db.exit_code() == 0
        assert sleeper.fatal_error()["C"] == SHUTDOWN


def test_a_starting_instance_refuses_logins(factory):
    # It waits for its peer, which is not started.
    waiting = pg.with_pg(factory.cluster(2), tls=False)[0].start()
    fields = wait_until(lambda: refusal(waiting), "the port")
    assert (fields["C"], fields["M"]) == (CANNOT_CONNECT_NOW, "the instance is starting")
