"""Fixtures with the PostgreSQL port. The tests of a file share them, and must not break them."""

import contextlib

import pytest

from harness import pg
from pg.comparison import sessions
from pg.conversation import Conversation


@pytest.fixture(scope="module")
def pg_cluster(shared_factory):
    """Two instances in two replicasets, with TLS."""
    return pg.start(shared_factory.cluster(2)).wait_balanced()


@pytest.fixture(scope="module")
def pg_instance(shared_factory):
    """A cluster of one instance, with TLS."""
    return pg.start(shared_factory.cluster(1))[0]


@pytest.fixture
def conn(pg_cluster):
    """A connection of psycopg to the first instance of `pg_cluster`, as admin and in autocommit mode."""
    with pg.connect(pg_cluster[0]) as connection:
        yield connection


@pytest.fixture
def both(pg_cluster, server):
    """A session on `pg_cluster` and one on PostgreSQL. Each has the table t (id, v) with the rows 1 a, 2 b and 3 c."""
    with contextlib.closing(Conversation(pg_cluster[0], server)) as conversation:
        for client in (conversation.ours, conversation.theirs):
            client.query("CREATE TABLE IF NOT EXISTS t (id INT PRIMARY KEY, v TEXT)")
            reset = client.query("DELETE FROM t; INSERT INTO t VALUES (1, 'a'), (2, 'b'), (3, 'c')")
            assert [message.type for message in reset] == ["C", "C", "Z"], reset
        yield conversation


@pytest.fixture
def pair(pg_cluster, server):
    """Sessions of picodata and of PostgreSQL, each in an empty schema."""
    with sessions(pg_cluster[0], server) as (ours, theirs):
        ours.execute("DROP SCHEMA IF EXISTS compared CASCADE; CREATE SCHEMA compared; SET search_path = compared")
        yield ours, theirs
