"""Random list-append histories have no anomaly that their isolation level forbids, also under faults.

The checker is tested first, on histories with known anomalies and on PostgreSQL.
"""

import contextlib
import random

import pytest

from harness import wait_until
from harness.list_append import ABORTED, ALLOWED, TABLE, UNKNOWN, History, Transaction, anomalies
from harness.placement import Loop
from harness.soak import short_and_long
from harness.transactions import (
    LEVELS,
    READ_COMMITTED,
    REPEATABLE_READ,
    SERIALIZABLE,
    PostgresSession,
    Session,
    run_together,
    wait_no_locks,
)
from tools.faults import SETTLE_S, TRANSACTION_KINDS, Faults, running_cluster, unavailable_kinds

CLIENTS = 4
CONTENTION = {READ_COMMITTED: {"DEADLOCK"}} | dict.fromkeys(LEVELS[1:], {"DEADLOCK", "CONFLICT"})


def transaction(text, **fields):
    """`x+1` appends 1 to x, and `x=12` reads the elements 1 and 2."""
    operations = [
        ("append", word[0], int(word[2])) if word[1] == "+" else ("read", word[0], list(map(int, word[2:])))
        for word in text.split()
    ]
    return Transaction(operations, **fields)


KNOWN_HISTORIES = [
    (None, [transaction("x+1 x=1"), transaction("x=1 x+2"), transaction("x+3", state=UNKNOWN)], [1, 2], []),
    ("G0", [transaction("x+1 y+2"), transaction("x+3 y+4")], [1, 3], [4, 2]),
    ("G1a", [transaction("x+1", state=ABORTED), transaction("x=1")], [], []),
    ("G1a", [transaction("x+1", state=ABORTED)], [1], []),
    ("G1b", [transaction("x+1 x+2"), transaction("x=1")], [1, 2], []),
    ("G1c", [transaction("x+1 y=2"), transaction("y+2 x=1")], [1], [2]),
    ("G-single", [transaction("x+1 y+2"), transaction("x= y=2")], [1], [2]),
    ("G-nonadjacent", [*map(transaction, ["x+1", "y+2", "x=1 y=", "x= y=2"])], [1], [2]),
    ("G2-item", [transaction("x= y+2"), transaction("y= x+1")], [1], [2]),
    ("lost write", [transaction("x+1")], [], []),
    ("lost write", [transaction("x+1 y+2", state=UNKNOWN)], [1], []),
    ("duplicate write", [transaction("x+1")], [1, 1], []),
    ("own write not seen", [transaction("x+1 x=")], [1], []),
    ("incompatible order", [*map(transaction, ["x+1", "x+2", "x=2"])], [1, 2], []),
    ("stale read", [transaction("x+1", acknowledged=1), transaction("x=", began=2)], [1], []),
]


@pytest.mark.parametrize(("anomaly", "transactions", "x", "y"), KNOWN_HISTORIES)
def test_the_checker_names_a_known_anomaly(anomaly, transactions, x, y):
    assert list(anomalies(transactions, {"x": x, "y": y})) == ([anomaly] if anomaly else [])


def provoke_skew(history, first, second):
    """Interleaves a write skew and a read skew, on keys that random transactions do not use."""
    one, other = history.begin(first), history.begin(second)
    history.read(first, one, -1)
    history.read(second, other, -2)
    history.append(first, one, -2)
    history.append(second, other, -1)
    history.commit(first, one)
    history.commit(second, other)

    reader, writer = history.begin(first), history.begin(second)
    history.read(first, reader, -3)
    history.append(second, writer, -3)
    history.append(second, writer, -4)
    history.commit(second, writer)
    history.read(first, reader, -4)
    history.commit(first, reader)


def check_without_faults(connect, level, rounds):
    """The history must have the anomalies that its level allows, which shows that the checker sees them."""
    history, session = History(level), connect()
    session.sql("DROP TABLE IF EXISTS lists")
    session.sql(TABLE)
    provoke_skew(history, session, connect())
    required = {READ_COMMITTED: {"G-single", "G2-item"}, REPEATABLE_READ: {"G2-item"}, SERIALIZABLE: set()}
    try:
        run_together([history.client(connect, seed) for seed in range(CLIENTS)], rounds)
    finally:
        found = history.anomalies(session)
        assert required[level] <= set(found) <= ALLOWED[level], found
        assert set(history.errors) <= CONTENTION[level]
    assert history.committed_count() > rounds / 2


@pytest.mark.parametrize("level", LEVELS)
def test_postgresql_has_the_anomalies_that_its_levels_allow(server, level):
    with contextlib.ExitStack() as stack:

        def connect():
            session = stack.enter_context(contextlib.closing(PostgresSession(server)))
            session.sql("SET deadlock_timeout = '20ms'")
            return session

        check_without_faults(connect, level, 50)


@short_and_long("rounds", 30, 3000)
@pytest.mark.parametrize("level", LEVELS)
def test_picodata_has_the_anomalies_that_its_levels_allow(connect, level, rounds):
    check_without_faults(connect, level, rounds)


NOT_CAUSED_BY_FAULTS = {"INTERNAL", "CORRUPTED", "DUPLICATE_KEY", "ROW_LOCKED", "NEEDS_TRANSACTION"}
SOAK_S = 180


@pytest.mark.parametrize(
    ("level", "seconds"),
    [
        pytest.param(SERIALIZABLE, None, id="short"),
        *(pytest.param(level, SOAK_S, id=level, marks=pytest.mark.soak) for level in LEVELS),
    ],
)
def test_faults_cause_no_anomaly(tmp_path, level, seconds):
    """The short form has one fault of each of a few kinds."""
    lacking = unavailable_kinds()
    if seconds and lacking:
        pytest.skip("; ".join(lacking.values()))
    with running_cluster(tmp_path, "partitions" not in lacking, has_tiers=False, is_instrumented=True) as running:
        faults = Faults(*running, seed=level, kinds=TRANSACTION_KINDS)
        short = [kind for kind in ("clocks", "moves", "commits", "partitions") if kind not in lacking]
        faults.cluster[0].sql(TABLE)
        history = History(level)
        try:
            record_history(faults, history, faults.shuffled_kinds(seconds) if seconds else short)
            wait_no_locks(faults.cluster[0])
        finally:
            print(f"{history.committed_count()} committed; {history.errors}; {faults.injected}")
            assert not NOT_CAUSED_BY_FAULTS.intersection(history.errors), history.errors
            found = history.anomalies(faults.cluster.running()[0])
            print(f"anomalies {list(found)}")
            assert set(found) <= ALLOWED[level], found


def record_history(faults, history, kinds):
    sessions = []

    def connect():
        sessions.append(Session(random.choice(faults.cluster.running())))
        return sessions[-1]

    def wait_for_commits():
        goal = history.committed_count() + 20
        wait_until(lambda: history.committed_count() >= goal, "transactions to commit", SETTLE_S)

    with contextlib.ExitStack() as stack:
        stack.callback(lambda: [session.close() for session in sessions])
        for seed in range(CLIENTS):
            stack.enter_context(Loop(history.client(connect, seed)))
        wait_for_commits()
        for kind in kinds:
            faults.inject_fault(kind)
            wait_for_commits()
