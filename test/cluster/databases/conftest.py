"""A cluster whose databases and users are removed after each test."""

import contextlib

import pytest

from databases.shop import log_in
from harness import pg
from migrations.sessions import wait_nothing_left


@pytest.fixture(scope="module")
def cluster(shared_factory):
    """Two replicasets with replicas."""
    return pg.start(shared_factory.cluster(4, replication_factor=2), tls=False).wait_balanced()


@pytest.fixture
def admin(cluster):
    """A session of the main database."""
    with pg.connect(cluster[0]) as connection:
        yield connection
        others = "SELECT quote_ident(datname) FROM pg_database WHERE datname <> current_database()"
        for [name] in connection.execute(others).fetchall():
            connection.execute(f"ALTER DATABASE {name} IS_TEMPLATE false")
            connection.execute(f"DROP DATABASE {name} (FORCE)")
        connection.execute("DROP SCHEMA IF EXISTS public, sales CASCADE")
        connection.execute("CREATE SCHEMA public; GRANT USAGE ON SCHEMA public TO PUBLIC; DROP ROLE IF EXISTS ann, bob")
    wait_nothing_left(cluster)


@pytest.fixture
def connect(cluster, admin):
    """Opens a session that is closed after the test."""
    with contextlib.ExitStack() as stack:

        def open_session(database, user="admin", at=1):
            return stack.enter_context(contextlib.closing(log_in(cluster[at], database, user)))

        yield open_session
