"""Transfers, read-only transactions and a long query all succeed through rebalances, switchovers and restarts.

Run with `-s` to see the number of transactions, and the durations of the query.
"""

import contextlib
import random
import time

import pytest

from harness.placement import Loop, add_tier
from harness.transactions import REPEATABLE_READ, REPLICASETS, Session, move_all_buckets

ACCOUNTS = 300
TIMEOUT_S = 900
ADD = "UPDATE t SET v = v + ? WHERE id = ?"
# Each level opens new scans.
CHAIN = f"""WITH RECURSIVE chain (id, depth) AS (SELECT 1, 1 UNION ALL
    SELECT t.id % {ACCOUNTS} + 1, depth + 1 FROM chain JOIN t ON t.id = chain.id WHERE depth < ?)
    SELECT count(*) FROM chain"""


def transfer(session, seed):
    ids = random.Random(seed)

    def step(_):
        first, second = sorted(ids.sample(range(1, ACCOUNTS + 1), 2))
        session.begin()
        assert (session.sql(ADD, -1, first), session.sql(ADD, 1, second), session.sql("COMMIT")) == (1, 1, 0)

    return step


def report(session, seconds):
    def step(_):
        rows = session.begin(REPEATABLE_READ).sql("SELECT * FROM t ORDER BY id")
        end = time.monotonic() + seconds
        assert (len(rows), sum(v for _, v in rows)) == (ACCOUNTS, 0)
        while time.monotonic() < end:
            assert session.sql("SELECT * FROM t ORDER BY id") == rows
        session.sql("COMMIT")

    return step


class LongQuery:
    """A query that takes about the given time."""

    def __init__(self, session, seconds):
        self.session, self.depth, self.durations = session, 8, []
        while self() < seconds / 4:
            self.depth *= 2
        self.depth = int(self.depth * seconds / self.durations[-1]) + 1

    def __call__(self, _=None):
        began = time.monotonic()
        assert self.session.sql(CHAIN, self.depth, timeout=TIMEOUT_S) == [[self.depth]]
        self.durations.append(time.monotonic() - began)
        return self.durations[-1]

    @contextlib.contextmanager
    def beside(self, what):
        self.durations = []
        with Loop(self):
            yield
        first, *others = self.durations
        print(f"the query took {first:.1f} s before {what}, and then", ", ".join(f"{it:.1f} s" for it in others))


@pytest.mark.soak
@pytest.mark.no_errors
@pytest.mark.timeout(2 * TIMEOUT_S)
def test_no_short_transaction_fails_and_a_long_query_ends(factory):
    cluster = factory.pairs()
    # The clients' instance stores no rows, and is not restarted.
    add_tier(cluster, "routers", 1, "replication_factor = 1, bucket_count = 10")
    db = cluster[-1]
    db.sql(f"INSERT INTO t SELECT n, 0 FROM generate_series(1, {ACCOUNTS}) n")
    # Small moves make a rebalance last, as much data would.
    db.call("set_setting", "move_buckets_max", 10)
    with contextlib.ExitStack() as stack:
        sessions = [stack.enter_context(contextlib.closing(Session(db))) for _ in range(7)]
        sessions[0].connection.close()
        sessions[0].connection = db.connect(timeout_s=TIMEOUT_S)
        steps = [transfer(session, seed) for seed, session in enumerate(sessions[1:5])]
        loops = [stack.enter_context(Loop(step)) for step in [*steps, report(sessions[5], 3), report(sessions[6], 0)]]
        query = LongQuery(sessions[0], 10)
        with query.beside("2 rebalances"):
            for weight in (0, 1):
                move_all_buckets(db, REPLICASETS[0], weight)
        with query.beside("20 switchovers"):
            for number in range(20):
                db.call("switchover", REPLICASETS[number % 2])
                cluster.wait_ready().wait_in_sync()
        with query.beside("8 restarts"):
            for number in range(8):
                master = cluster.master_of(REPLICASETS[number % 2])
                master.stop()
                master.start()
                cluster.wait_ready().wait_in_sync()
    print(
        "transfers, long reports and short reports:", sum(it.count for it in loops[:4]), *(it.count for it in loops[4:])
    )
