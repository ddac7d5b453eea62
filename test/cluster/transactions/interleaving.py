"""Runs the interleaved steps of several sessions on PostgreSQL or on picodata, and records what each step did.

A scenario is a text of steps, `session: statement`, separated by semicolons or line ends. The session x runs each
statement by itself. Any other session begins a transaction at its first step, so the last to appear is the youngest.
After an error it rolls back and skips the rest of the transaction, unless it has set a savepoint. `#1` to `#6` stand
for ascending keys.
"""

import concurrent.futures
import dataclasses
import graphlib
import itertools
import re
import time

from harness.transactions import PostgresSession, Session, ends_transaction, is_error, waiting_transactions
from harness.waiting import POLL_S, WAIT_S

AUTOCOMMIT = "x"
SKIPPED = "SKIPPED"
# The definition and the first rows of each table, parents first.
TABLES = {
    "t": ("id INT PRIMARY KEY, v INT", "(#1, 10), (#2, 20)"),
    "jobs": ("id INT PRIMARY KEY, v INT", "(#1, 0), (#2, 0), (#3, 0), (#4, 0)"),
    "users": ("id INT PRIMARY KEY, email TEXT UNIQUE, v INT", "(#1, 'ann', 0), (#2, 'bob', 0)"),
    "parent": ("id INT PRIMARY KEY, v INT", "(#1, 0), (#2, 0)"),
    "child": ("id INT PRIMARY KEY, parent_id INT REFERENCES parent", "(#1, #2)"),
    "owner": ("id INT PRIMARY KEY, v INT", "(#1, 0), (#2, 0)"),
    "item": ("id INT PRIMARY KEY, owner_id INT REFERENCES owner ON DELETE CASCADE, v INT", "(#1, #2, 0)"),
}
FAMILIES = (["t"], ["jobs"], ["users"], ["parent", "child"], ["owner", "item"])


class Scenario:
    def __init__(self, text, keys):
        self.keys = keys
        steps = [step.strip() for step in re.split("[;\n]", self.with_keys(text))]
        self.steps = [tuple(step.split(": ", 1)) for step in steps if step]
        words = set(re.findall(r"\w+", text))
        self.tables = [table for family in FAMILIES if words.intersection(family) for table in family]

    def with_keys(self, text):
        return re.sub(r"#(\d)", lambda found: str(self.keys[int(found[1]) - 1]), text)


@dataclasses.dataclass
class Step:
    session: str
    text: str
    # Rows, a number of rows, the name of an error, or None.
    outcome: object = None
    # The sessions that wait for a lock after this step.
    blocked: frozenset = frozenset()


@dataclasses.dataclass
class Trace:
    steps: list
    tables: dict

    def transactions(self):
        """Returns the steps of each transaction."""
        ended, open_ones = [], {}
        for step in self.steps:
            open_ones.setdefault(step.session, []).append(step)
            if step.session == AUTOCOMMIT or ends_transaction(step.text):
                ended.append(open_ones.pop(step.session))
        assert not open_ones, "the scenario leaves a transaction open"
        return ended

    def committed(self):
        return [steps for steps in self.transactions() if has_committed(steps)]


def has_committed(steps):
    return steps[-1].text != "ROLLBACK" and not is_error(steps[-1].outcome)


class _Actor:
    """One session of a running scenario."""

    def __init__(self, session, level):
        self.session, self.level = session, level
        self.is_open = self.has_failed = self.has_savepoint = self.has_lock_timeout = False
        self.futures = []

    def start(self, step):
        self.futures.append(self.session.thread.submit(self._run, step))

    def is_busy(self):
        return not self.futures[-1].done()

    def _run(self, step):
        if step.session == AUTOCOMMIT:
            step.outcome = self.session.comparable(step.text)
        elif self.has_failed:
            step.outcome, self.has_failed = SKIPPED, not ends_transaction(step.text)
        else:
            self._run_in_transaction(step)

    def _run_in_transaction(self, step):
        if not self.is_open:
            self.session.begin(self.level)
        self.has_savepoint |= step.text.startswith("SAVEPOINT")
        self.has_lock_timeout |= "lock_timeout" in step.text
        step.outcome = self.session.comparable(step.text)
        self.is_open = not ends_transaction(step.text)
        if self.is_open and is_error(step.outcome) and not self.has_savepoint:
            self.session.sql("ROLLBACK")
            self.is_open, self.has_failed = False, True


class _Database:
    """Subclasses open sessions, and tell which of them wait for a lock."""

    def __init__(self, observer):
        self.observer, self.created = observer, set()

    def reset(self, scenario):
        for table in scenario.tables:
            if table not in self.created:
                self.observer.sql(f"CREATE TABLE IF NOT EXISTS {table} ({TABLES[table][0]})")
                self.created.add(table)
        for table in reversed(scenario.tables):
            self.observer.sql(f"DELETE FROM {table}")
        for table in scenario.tables:
            self.observer.sql(scenario.with_keys(f"INSERT INTO {table} VALUES {TABLES[table][1]}"))

    def contents(self, scenario):
        return {table: self.observer.comparable(f"SELECT * FROM {table}") for table in scenario.tables}

    def run(self, scenario, level, expected=None):
        """Runs a scenario. A session that is not blocked in the `expected` trace is given time to finish its step,
        because a wait can still be listed for a moment after the lock was released."""
        self.reset(scenario)
        steps, actors = [Step(*step) for step in scenario.steps], {}
        try:
            for number, step in enumerate(steps):
                if step.session not in actors:
                    actors[step.session] = _Actor(self.connect(len(actors)), level)
                actors[step.session].start(step)
                may_block = expected.steps[number].blocked if expected else set(actors)
                step.blocked = self._settle(actors, may_block, steps[: number + 1])
            for actor in actors.values():
                for future in actor.futures:
                    future.result(WAIT_S)
        finally:
            for actor in actors.values():
                actor.session.close()
        return Trace(steps, self.contents(scenario))

    def _settle(self, actors, may_block, steps):
        """Waits until each session is idle or blocked, and returns the blocked ones."""
        deadline = time.monotonic() + WAIT_S
        while True:
            concurrent.futures.wait([actor.futures[-1] for actor in actors.values()], POLL_S)
            busy = frozenset(name for name, actor in actors.items() if actor.is_busy())
            can_block = busy <= may_block and not any(actors[name].has_lock_timeout for name in busy)
            if not busy or (can_block and busy <= self.blocked({name: a.session for name, a in actors.items()})):
                return busy
            assert time.monotonic() < deadline, f"{sorted(busy)} did not finish after {steps}"


class Postgres(_Database):
    def __init__(self, server, observer):
        super().__init__(observer)
        self.server = server

    def connect(self, number):
        session = PostgresSession(self.server)
        # The session that detects a deadlock is its victim. This leaves that to the younger of two, as in picodata.
        session.sql(f"SET deadlock_timeout = '{'20ms' if number else '1h'}'")
        return session

    def blocked(self, sessions):
        waits = dict(self.observer.sql("SELECT pid, pg_blocking_pids(pid) FROM pg_locks WHERE NOT granted"))
        try:
            graphlib.TopologicalSorter(waits).prepare()
        except graphlib.CycleError:
            return set()  # A deadlock is about to be broken.
        return {name for name, session in sessions.items() if waits.get(session.pid)}

    def is_serializable(self, scenario, trace):
        """Whether the committed transactions have the same outcomes and effects in some serial order."""

        def explains(order):
            self.reset(scenario)
            steps = [step for steps in order for step in steps if step.text != "COMMIT"]
            is_same = all(self.observer.comparable(step.text) == step.outcome for step in steps)
            return is_same and self.contents(scenario) == trace.tables

        return any(map(explains, itertools.permutations(trace.committed())))


class Picodata(_Database):
    def __init__(self, coordinators):
        super().__init__(Session(coordinators[0]))
        self.coordinators = coordinators

    def connect(self, number):
        return Session(self.coordinators[number % len(self.coordinators)])

    def blocked(self, sessions):
        waiting = waiting_transactions(self.observer)
        names = {session.handle: name for name, session in sessions.items()}
        # A statement by itself has a transaction too, whose id its client does not know.
        return {names.get(transaction, AUTOCOMMIT) for transaction in waiting}
