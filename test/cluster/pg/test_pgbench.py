"""pgbench and sysbench create their tables and run unchanged, on two replicasets."""

import re
import subprocess

import pytest

from harness import pg
from harness.waiting import WAIT_S
from pg.waits import value

CLIENTS, TRANSACTIONS = 4, 10
BALANCES = {"accounts": "abalance", "tellers": "tbalance", "branches": "bbalance", "history": "delta"}


def run(instance, *words):
    """Runs a client, and returns all of its output."""
    options = {"env": pg.environment(instance), "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
    done = subprocess.run(list(map(str, words)), text=True, timeout=4 * WAIT_S, check=False, **options)
    assert done.returncode == 0 and not re.search("error:|fatal", done.stdout, re.IGNORECASE), done.stdout
    return done.stdout


def pgbench(instance, *options):
    output = run(instance, "pgbench", "-c", CLIENTS, "-t", TRANSACTIONS, *options)
    assert f"actually processed: {CLIENTS * TRANSACTIONS}/{CLIENTS * TRANSACTIONS}" in output


def sums(conn):
    return [
        value(conn, f"SELECT coalesce(sum({column}), 0) FROM pgbench_{table}") for table, column in BALANCES.items()
    ]


@pytest.fixture(scope="module")
def tables(pg_cluster):
    run(pg_cluster[0], "pgbench", "-i", "-q")


def test_initialization_loads_the_tables_and_adds_their_keys(tables, conn):
    assert conn.execute("SELECT count(*), count(DISTINCT aid) FROM pgbench_accounts").fetchone() == (100_000, 100_000)
    assert [value(conn, f"SELECT count(*) FROM pgbench_{table}") for table in ("tellers", "branches")] == [10, 1]
    keys = conn.execute("SELECT conname FROM pg_constraint WHERE contype = 'p' AND conname LIKE 'pgbench%' ORDER BY 1")
    assert keys.fetchall() == [(f"pgbench_{table}_pkey",) for table in ("accounts", "branches", "tellers")]


@pytest.mark.parametrize("mode", ["simple", "extended", "prepared"])
def test_each_transaction_of_tpcb_is_applied_once(tables, conn, pg_cluster, mode):
    before = sums(conn)
    # It begins with VACUUM, and empties the history.
    pgbench(pg_cluster[1], "-M", mode)
    *balances, history = sums(conn)
    assert balances == [balance + history for balance in before[:-1]]
    assert value(conn, "SELECT count(mtime) FROM pgbench_history") == CLIENTS * TRANSACTIONS
    pgbench(pg_cluster[0], "-M", mode, "-n", "-S")


def test_sysbench_prepares_runs_and_cleans_up(conn, pg_cluster):
    login = pg.parameters(pg_cluster[0])
    names = {"host": "host", "port": "port", "user": "user", "password": "password", "db": "dbname"}
    options = [f"--pgsql-{name}={login[key]}" for name, key in names.items()]

    def sysbench(*words):
        return run(
            pg_cluster[0], "sysbench", "oltp_read_write", "--db-driver=pgsql", "--table-size=500", *options, *words
        )

    sysbench("prepare")
    for mode in ("auto", "disable"):
        output = sysbench(f"--db-ps-mode={mode}", "--threads=2", "--events=10", "--time=0", "run")
        assert re.search(r"transactions:\s+10 ", output), output
    assert conn.execute("SELECT count(*), min(id), max(id) FROM sbtest1").fetchone() == (500, 1, 500)
    sysbench("cleanup")
