"""Runs the programs of pg/clients with the JDBC driver and with node-postgres. They must print the same for picodata,
over TLS and SCRAM, as for PostgreSQL."""

import pathlib
import subprocess
import urllib.parse

import pytest

from harness import drivers, pg, ports, postgres

PROGRAMS = pathlib.Path(__file__).parent / "clients"


@pytest.fixture(scope="module")
def reference():
    """The address of a PostgreSQL server. JDBC cannot use a Unix socket."""
    server = postgres.Server(ports.take(), listen_addresses="127.0.0.1")
    try:
        yield f"127.0.0.1:{server.start().port}/postgres?user={postgres.USER}"
    finally:
        server.stop()


def observations(command, url):
    done = subprocess.run([*command, url], capture_output=True, text=True, timeout=120)
    assert done.returncode == 0, done.stdout + done.stderr
    return dict(line.split(": ", 1) for line in done.stdout.splitlines())


@pytest.mark.slow
def test_jdbc(pg_cluster, reference):
    found = pg.parameters(pg_cluster[0])
    options = urllib.parse.urlencode({name: found[name] for name in ("user", "password", "sslmode", "sslrootcert")})
    command = drivers.java(PROGRAMS / "Session.java")
    expected = observations(command, f"jdbc:postgresql://{reference}")
    assert expected["timeout"] == "[57014, true]"
    url = f"jdbc:postgresql://{found['host']}:{found['port']}/{found['dbname']}?{options}"
    assert observations(command, url) == expected


def test_node_postgres(pg_cluster, reference):
    command = drivers.node(PROGRAMS / "session.js")
    expected = observations(command, f"postgresql://{reference}")
    assert "23505" in expected["duplicate key"]
    assert observations(command, pg.uri(pg_cluster[0])) == expected
