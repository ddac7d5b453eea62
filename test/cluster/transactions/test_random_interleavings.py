"""Random interleavings of two or three transactions have PostgreSQL's waits and results, except where documented.

The instances yield after every second row. `PICODATA_INTERLEAVINGS=FIRST:END` runs a range of seeds.
"""

import collections
import concurrent.futures
import contextlib
import os
import random

import pytest

from harness import pg
from harness.soak import short_and_long
from harness.transactions import REPLICASETS, keys_across, wait_no_locks
from transactions.lockstep.comparison import Interleaving
from transactions.lockstep.databases import Database
from transactions.lockstep.statements import KEY_COUNT, TABLES

# Each has its own tables. The others keep the processors busy while one waits for the deadlock detector.
WORKERS = 4
SAMPLE = 200
# PostgreSQL then reads rows in the order of their keys.
POSTGRES_SETTINGS = [f"SET enable_{name} = off" for name in ("seqscan", "bitmapscan", "hashjoin", "mergejoin")]
POSTGRES_SETTINGS += ["SET deadlock_timeout = '1h'"]


@pytest.fixture(scope="module")
def cluster(shared_factory):
    env = {"PICODATA_FAILPOINTS": str(shared_factory.folder / "failpoint"), "PICODATA_SMALL_BATCHES": "1"}
    cluster = pg.start(shared_factory.cluster(2, env=env), tls=False).wait_balanced()
    cluster[0].call("set_setting", "balance", False)
    cluster[0].sql("CREATE TABLE t (id INT PRIMARY KEY)")
    return cluster


@pytest.fixture(scope="module")
def workers(cluster, server):
    """The two databases of each worker."""
    with contextlib.ExitStack() as stack:

        def databases(worker):
            postgres = Database([stack.enter_context(contextlib.closing(server.connect())) for _ in range(4)], worker)
            picodata = Database(
                [stack.enter_context(contextlib.closing(pg.connect(it))) for it in [*cluster] * 2], worker
            )
            for connection in postgres.connections:
                connection.execute("; ".join(POSTGRES_SETTINGS))
            for table, columns in TABLES.items():
                postgres.sql(f"CREATE TABLE {table} ({columns})")
                picodata.sql(f"CREATE TABLE {table} ({columns})")
            return postgres, picodata

        yield [databases(worker) for worker in range(WORKERS)]


@pytest.mark.slow
@pytest.mark.timeout(3600)
@short_and_long("count", SAMPLE, 20_000)
def test_random_interleavings_differ_from_postgresql_only_as_documented(db, workers, count):
    first = 0 if count == SAMPLE else random.randrange(10**9)
    seeds = range(*map(int, os.environ.get("PICODATA_INTERLEAVINGS", f"{first}:{first + count}").split(":")))
    keys, kinds, failures = keys_across(db, REPLICASETS, KEY_COUNT), [], []

    def work(worker):
        for seed in seeds[worker::WORKERS]:
            interleaving = Interleaving(seed, keys, *workers[worker])
            try:
                interleaving.run()
            except AssertionError as error:
                failures.append(seed)
                print(f"\n{error}: {interleaving}")
            kinds.extend(interleaving.kinds)

    with concurrent.futures.ThreadPoolExecutor(WORKERS) as pool:
        list(pool.map(work, range(WORKERS)))
    counts = collections.Counter(kinds)
    print("", seeds, *(f"{number:6} {kind}" for kind, number in sorted(counts.items())), sep="\n")
    assert not failures
    assert counts["compared to the end"] >= len(seeds) * 4 // 5
    wait_no_locks(db)
