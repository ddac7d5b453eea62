"""Prepares the servers of a comparison. Each gets an empty database of one name, and the roles admin and postgres."""

import contextlib

from psycopg import sql

from harness import pg, postgres
from tools.applications.comparison import Servers

USERS_ROLES = "SELECT rolname::text FROM pg_roles WHERE rolname !~ '^(pg_|postgres$)'"


@contextlib.contextmanager
def reference_servers():
    """Yields the two PostgreSQL servers, which serve one application after another."""
    with contextlib.ExitStack() as stack:
        servers = postgres.Server(), postgres.Server()
        for server in servers:
            stack.callback(server.stop)
        yield [server.start() for server in servers]


@contextlib.contextmanager
def empty_database(server, name):
    """Yields libpq's parameters. Afterwards it drops the database, and the roles that were created."""
    with server.connect() as connection:
        connection.execute("CREATE USER admin SUPERUSER")
        connection.execute(sql.SQL("CREATE DATABASE {} OWNER admin").format(sql.Identifier(name)))
        yield {"host": str(server.folder), "port": server.port, "user": "admin", "dbname": name}
        connection.execute(sql.SQL("DROP DATABASE {} (FORCE)").format(sql.Identifier(name)))
        for (role,) in connection.execute(USERS_ROLES).fetchall():
            connection.execute(sql.SQL("DROP ROLE {}").format(sql.Identifier(role)))


@contextlib.contextmanager
def beside_postgres(instance, references):
    """Yields `Servers` for an instance of an empty cluster and the `reference_servers`."""
    with pg.connect(instance) as connection:
        # Dumps name this role as the owner of their objects.
        connection.execute("CREATE ROLE postgres")
    ours = pg.parameters(instance)
    with contextlib.ExitStack() as stack:
        yield Servers(*(stack.enter_context(empty_database(server, ours["dbname"])) for server in references), ours)
