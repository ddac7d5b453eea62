"""Starts the servers of a comparison. Each has an empty database of the same name, and the roles admin and postgres."""

import contextlib

from harness import pg, postgres
from tools.applications.comparison import Servers


@contextlib.contextmanager
def reference(database):
    """Yields libpq's parameters for a new PostgreSQL server."""
    server = postgres.Server()
    try:
        with server.start().connect() as connection:
            connection.execute("CREATE USER admin SUPERUSER")
            connection.execute(f'CREATE DATABASE "{database}" OWNER admin')
        yield {"host": str(server.folder), "port": server.port, "user": "admin", "dbname": database}
    finally:
        server.stop()


@contextlib.contextmanager
def beside_postgres(instance):
    """Yields `Servers` for an instance of an empty cluster."""
    with pg.connect(instance) as connection:
        # Dumps name this role as the owner of their objects.
        connection.execute("CREATE ROLE postgres")
    ours = pg.parameters(instance)
    with reference(ours["dbname"]) as complete, reference(ours["dbname"]) as reduced:
        yield Servers(complete, reduced, ours)
