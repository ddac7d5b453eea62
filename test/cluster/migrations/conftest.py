"""Sessions whose schema changes are part of their transactions."""

import contextlib

import pytest

from harness import pg
from migrations.sessions import connect, wait_nothing_left


@pytest.fixture(scope="module")
def cluster(shared_factory):
    """Two replicasets with replicas."""
    return pg.start(shared_factory.cluster(4, replication_factor=2), tls=False).wait_balanced()


@pytest.fixture
def sessions(cluster):
    """A session on each instance. The tables t and u have the rows (1, 1) to (20, 20)."""
    with connect(cluster[0]) as first:
        first.execute("DROP TABLE IF EXISTS t, u, w CASCADE")
        for table in "tu":
            first.execute(f"CREATE TABLE {table} (id INT PRIMARY KEY, v INT)")
            first.execute(f"INSERT INTO {table} SELECT g, g FROM generate_series(1, 20) g")
    with contextlib.ExitStack() as stack:
        yield [stack.enter_context(contextlib.closing(connect(instance))) for instance in cluster]
    wait_nothing_left(cluster)
