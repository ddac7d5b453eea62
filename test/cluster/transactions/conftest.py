"""Fixtures of the tests of transactions."""

import contextlib

import pytest

from harness.transactions import REPLICASETS, PostgresSession, Session, keys_across, values, wait_no_locks


@pytest.fixture(scope="module")
def cluster(shared_factory):
    """Two replicasets of one instance each, with a table t."""
    cluster = shared_factory.cluster(2).start().wait_balanced()
    # The tests choose keys by their replicasets.
    cluster[0].call("set_setting", "balance", False)
    cluster[0].sql("CREATE TABLE t (id INT PRIMARY KEY, v INT)")
    return cluster


@pytest.fixture
def db(cluster):
    return cluster[0]


@pytest.fixture
def keys(db):
    """Four ascending keys on alternating replicasets. The table t has the first two, with the values 10 and 20."""
    keys = keys_across(db, REPLICASETS, 4)
    db.sql("DELETE FROM t")
    db.sql(f"INSERT INTO t VALUES {values([(keys[0], 10), (keys[1], 20)])}")
    return keys


@pytest.fixture
def connect(cluster):
    """Opens sessions, by default on each instance in turn. No lock may outlive them."""
    sessions = []

    def connect(instance=None, *login):
        sessions.append(Session(instance or cluster[len(sessions) % len(cluster)], *login))
        return sessions[-1]

    yield connect
    for session in sessions:
        session.close()
    wait_no_locks(cluster.running()[0])


@pytest.fixture(scope="module")
def reference(server):
    with contextlib.closing(PostgresSession(server)) as session:
        yield session
