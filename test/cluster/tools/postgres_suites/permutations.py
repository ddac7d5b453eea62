"""Runs one permutation of an isolation spec on a database, and records the outcomes and the waits of its steps."""

import concurrent.futures
import dataclasses
import graphlib
import itertools
import time

from harness.transactions import waiting_transactions
from harness.waiting import WAIT_S
from tools.postgres_suites.sessions import COMMIT, Failure, OnPicodata, OnPostgres
from tools.postgres_suites.text import starts_with

POLL_S = 0.02
# How long a wait that PostgreSQL does not have must last to count. A deadlock is broken well within this time.
UNEXPECTED_WAIT_S = 3
# Rows of tables up to this size are compared after each permutation.
ROWS_MAX = 20_000


class SetupError(Exception):
    """A statement of the setup or the teardown has failed. The arguments are the statement and its `Failure`."""


@dataclasses.dataclass
class Trace:
    # For each step: the outcomes of its statements up to the first failure, and the sessions that wait after it.
    outcomes: list = dataclasses.field(default_factory=list)
    blocked: list = dataclasses.field(default_factory=list)
    tables: dict = dataclasses.field(default_factory=dict)
    # Lists of (statement, outcome) in the order of their ends. The last statement is COMMIT if there was a BEGIN.
    transactions: list = dataclasses.field(default_factory=list, compare=False)

    def failures(self):
        return [outcome for outcomes in self.outcomes for outcome in outcomes if isinstance(outcome, Failure)]

    def committed(self):
        def has_committed(transaction):
            statement, outcome = transaction[-1]
            return not isinstance(outcome, Failure) and (len(transaction) == 1 or starts_with(COMMIT, statement))

        return [steps for steps in self.transactions if has_committed(steps) and steps != [("COMMIT", None)]]


class _Actor:
    def __init__(self, session, trace):
        self.session, self.trace, self.transaction, self.futures = session, trace, [], []

    def start(self, step):
        self.trace.outcomes.append([])
        self.futures.append(self.session.thread.submit(self._run, step, self.trace.outcomes[-1]))

    def _run(self, step, outcomes):
        for statement in step.statements:
            outcomes.append(self.session.run(statement))
            self.transaction.append((statement, outcomes[-1]))
            if not self.session.is_open():
                self.trace.transactions.append(self.transaction)
                self.transaction = []
            if isinstance(outcomes[-1], Failure):
                return


class _Database:
    """Subclasses open sessions, and tell whether sessions wait for locks."""

    def __init__(self):
        self.control = self.connect(0)

    def execute(self, statements):
        for statement in statements:
            if isinstance(outcome := self.control.run(statement), Failure):
                raise SetupError(statement, outcome)

    def contents(self, tables):
        rows = {table: self.control.run(f"SELECT * FROM {table} LIMIT {ROWS_MAX}") for table in tables}
        return {table: found if len(found) < ROWS_MAX else "many rows" for table, found in rows.items()}

    def run(self, spec, schedule, expected=None):
        """Runs the steps between the spec's setup and teardown. `expected` is the trace of PostgreSQL."""
        trace, actors = Trace(), {}
        self.execute(spec.setup)
        try:
            for at, step in enumerate(schedule):
                if step.session not in actors:
                    actors[step.session] = _Actor(self.connect(len(actors)), trace)
                actors[step.session].start(step)
                trace.blocked.append(self._settle(actors, expected.blocked[at] if expected else set(actors)))
            for actor in actors.values():
                for future in actor.futures:
                    future.result(WAIT_S)
        finally:
            for actor in actors.values():
                actor.session.close()
        trace.tables = self.contents(expected.tables if expected else self.control.tables())
        self.execute(spec.teardown)
        return trace

    def _settle(self, actors, may_block):
        """Waits until each session is idle or blocked, and returns the blocked ones."""
        start = time.monotonic()
        while True:
            concurrent.futures.wait([actor.futures[-1] for actor in actors.values()], POLL_S)
            busy = {name: actor for name, actor in actors.items() if not actor.futures[-1].done()}
            waited_s = time.monotonic() - start
            can_block = set(busy) <= may_block or waited_s > UNEXPECTED_WAIT_S
            can_block &= not any("lock_timeout" in text for actor in busy.values() for text, _ in actor.transaction)
            if not busy or (can_block and self.are_blocked([actor.session for actor in busy.values()])):
                return set(busy)
            if waited_s > WAIT_S:
                raise TimeoutError(f"the sessions {sorted(busy)} neither finish nor wait for a lock")


class Postgres(_Database):
    def __init__(self, server):
        self.server = server
        super().__init__()

    def connect(self, number):
        return OnPostgres(self.server)

    def are_blocked(self, sessions):
        waits = dict(self.control.sql("SELECT pid, pg_blocking_pids(pid) FROM pg_locks WHERE NOT granted"))
        try:
            graphlib.TopologicalSorter(waits).prepare()
        except graphlib.CycleError:
            return False  # A deadlock is about to be broken.
        return all(waits.get(session.pid) for session in sessions)

    def is_serializable(self, spec, trace):
        """Whether the committed transactions have the same outcomes and effects in some serial order."""

        def explains(order):
            self.execute(spec.setup)
            is_same = all(self.control.run(text) == outcome for steps in order for text, outcome in steps)
            self.control.run("ROLLBACK")
            is_same = is_same and self.contents(trace.tables) == trace.tables
            self.execute(spec.teardown)
            return is_same

        return any(map(explains, itertools.permutations(trace.committed())))


class Picodata(_Database):
    def __init__(self, coordinators):
        self.coordinators = coordinators
        super().__init__()

    def connect(self, number):
        return OnPicodata(self.coordinators[number % len(self.coordinators)])

    def are_blocked(self, sessions):
        waiting = waiting_transactions(self.control)
        # A statement by itself has a transaction too, whose id its client does not know.
        return len(waiting) >= len(sessions) and all(s.handle in waiting for s in sessions if s.is_open())
