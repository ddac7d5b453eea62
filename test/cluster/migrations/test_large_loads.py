"""A transaction that has changed the schema writes as many rows as its masters can commit."""

import subprocess

import psycopg
import pytest

from harness import pg
from migrations.sessions import connect, wait_nothing_left

MIB = 1 << 20
LOAD = "INSERT INTO t SELECT g, repeat('x', 65536) FROM generate_series(%s::int * 16, %s::int * 16 - 1) g"
TOTALS = "SELECT count(*), sum(id), sum(length(body)) FROM t"


def load(db, first_mib, end_mib):
    for at in range(first_mib, end_mib, 10):
        db.execute(LOAD, [at, at + 10])


@pytest.mark.slow
def test_half_of_the_free_memory_is_the_limit(factory):
    cluster = pg.start(factory.cluster(1, memtx_memory=800 * MIB), tls=False).wait_balanced()
    with connect(cluster[0]) as db:
        db.execute("BEGIN; CREATE TABLE t (id INT PRIMARY KEY, body TEXT)")
        load(db, 0, 280)
        db.execute("SAVEPOINT loaded")
        with pytest.raises(psycopg.errors.ProgramLimitExceeded, match="more memtx_memory"):
            load(db, 280, 400)
        db.execute("ROLLBACK TO loaded; COMMIT")
        assert db.execute("SELECT count(*), max(id) FROM t").fetchall() == [(4480, 4479)]


@pytest.mark.soak
@pytest.mark.timeout(900)
def test_a_gigabyte_is_restored_in_one_transaction(factory, server, tmp_path):
    cluster = pg.start(factory.cluster(4, 2, memtx_memory=2048 * MIB), tls=False).wait_balanced()
    archive = tmp_path / "archive"
    with server.connect("large") as theirs, connect(cluster[0]) as ours:
        theirs.execute("SET search_path = public")
        for db, rows in [(theirs, 1_000_000), (ours, 3)]:
            db.execute("CREATE TABLE t (id INT PRIMARY KEY, body TEXT)")
            db.execute(f"INSERT INTO t SELECT g, repeat(md5(g::text), 32) FROM generate_series(1, {rows}) g")
        source = f"host={theirs.info.host} port={theirs.info.port} user={theirs.info.user}"
        subprocess.run(["pg_dump", "-Fc", "-Z1", "-t", "t", "-f", archive, source], check=True)
        theirs.execute("DROP TABLE t")
        restore = ["pg_restore", "-w", "-1", "--clean", "--no-owner", "-d", "postgres", archive]
        subprocess.run(restore, env=pg.environment(cluster[1]), check=True)
        assert ours.execute(TOTALS).fetchall() == [(1_000_000, 500_000_500_000, 1_024_000_000)]
    wait_nothing_left(cluster)
