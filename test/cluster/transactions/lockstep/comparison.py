"""Runs one interleaving on both databases, and compares who waits and each outcome after every step.

Three things keep the two in step:

- PostgreSQL detects no deadlocks. Where it has a cycle, picodata must fail a member, which is then cancelled there.
- Two statements that one commit wakes would race, so the second is cancelled on both once it is seen to wait.
  A deadlock whose victim may wake two ends the interleaving.
- SERIALIZABLE aborts other transactions than PostgreSQL's does. It is compared with REPEATABLE READ, and what it has
  committed must have a serial order.
"""

import dataclasses
import itertools
import random

from harness.transactions import LEVELS, READ_COMMITTED, REPEATABLE_READ, SERIALIZABLE, is_error
from transactions.lockstep import differences
from transactions.lockstep.databases import SESSIONS, WAITS, cycle_of
from transactions.lockstep.statements import COMMIT, ROLLBACK, ROLLBACK_TO, SAVEPOINT, Generator, Statement


@dataclasses.dataclass(eq=False)
class Step:
    session: str
    statement: Statement
    # The outcomes on PostgreSQL and on picodata.
    expected: object = WAITS
    found: object = WAITS
    has_waited: bool = False

    def __str__(self):
        outcome = self.found if self.found == self.expected else f"{self.found}, BUT ON POSTGRESQL {self.expected}"
        return f"{self.session}: {self.statement.text} -> {'(waited) ' * self.has_waited}{outcome}"


class Interleaving:
    def __init__(self, seed, keys, postgres, picodata):
        self.seed, self.rng = seed, random.Random(seed)
        self.postgres, self.picodata = self.both = postgres, picodata
        self.level = self.rng.choice((READ_COMMITTED, *LEVELS))
        generator = Generator(self.rng, keys, self.level)
        self.tables, self.first_rows = generator.tables, generator.first_rows()
        self.left = {name: generator.transaction() for name in SESSIONS[: self.rng.randint(2, 3)]}
        self.steps, self.running, self.waits = [], {}, {}
        # What the interleaving is counted as.
        self.kinds = {self.level}

    def __str__(self):
        return "\n".join(map(str, [f"seed {self.seed} at {self.level}", self.first_rows, *self.steps]))

    def run(self):
        """Fails at an undocumented difference. Ends at a documented one that leaves the databases out of step."""
        try:
            self._begin()
            while names := [name for name, left in self.left.items() if left and name not in self.running]:
                if not self._step(self.rng.choice(names)):
                    return
            expected, found = map(self._contents, self.both)
            assert found == expected, f"the tables have {found}, but on PostgreSQL {expected}"
            assert self.level != SERIALIZABLE or self._has_serial_order(found), "there is no serial order"
            self.kinds.add("compared to the end")
        finally:
            for database in self.both:
                database.end_transactions("ROLLBACK")
                self._clear(database)

    def _begin(self):
        for database in self.both:
            database.sql(self.first_rows)
            level = REPEATABLE_READ if (database, self.level) == (self.postgres, SERIALIZABLE) else self.level
            for name in self.left:
                database.send(name, f"BEGIN ISOLATION LEVEL {level}")
                database.finish(name)

    def _clear(self, database):
        database.sql("; ".join(f"DELETE FROM {table}" for table in reversed(self.tables)))

    def _contents(self, database):
        return [database.sql(f"SELECT * FROM {table}") for table in self.tables]

    def _step(self, name):
        step = self.running[name] = Step(name, self.left[name].pop(0))
        self.steps.append(step)
        self.picodata.send(name, step.statement.text)
        if step.statement == COMMIT:
            self.picodata.finish(name)
        self.postgres.send(name, "ROLLBACK" if self.picodata.outcomes[name] == "CONFLICT" else step.statement.text)
        while self._settle_and_compare():
            if len(self.waits) < 2 or self._is_chain():
                return True
            for database in self.both:
                database.cancel(list(self.running)[-1])
        return False

    def _is_chain(self):
        """Whether no two sessions wait for the same one."""
        blockers = [blocker for blockers in self.waits.values() for blocker in blockers]
        return len(blockers) == len(set(blockers)) and not self._has_queue()

    def _has_queue(self):
        """Whether a session of PostgreSQL waits for another waiter's turn, and not for its transaction."""
        pids = ", ".join(str(session.backend_pid) for session in self.postgres.sessions.values())
        return self.postgres.sql(f"SELECT 1 FROM pg_locks WHERE locktype = 'tuple' AND NOT granted AND pid IN ({pids})")

    def _settle_and_compare(self):
        """Returns whether the databases are still in step."""
        self.waits = self.postgres.settle()
        self.picodata.settle(() if cycle_of(self.waits) else self.waits, breaks_cycles=True)
        if len(self.waits) == len(SESSIONS) and "DEADLOCK" in self.picodata.outcomes.values() and not self._is_chain():
            self.kinds.add("ended by a race after a deadlock")
            return False
        while victims := [name for name in sorted(cycle_of(self.waits)) if self.picodata.outcomes[name] == "DEADLOCK"]:
            # Of two victims the younger was first. A transaction begins with its first statement after BEGIN.
            victim = max(victims, key=[step.session for step in self.steps].index)
            self.postgres.cancel(victim)
            self.postgres.outcomes[victim] = "DEADLOCK"
            self.kinds.add("with a deadlock")
            self.waits = self.postgres.settle()
        for name, step in self.running.items():
            step.expected, step.found = (database.outcomes[name] for database in self.both)
        if different := [step for step in self.running.values() if step.found != step.expected]:
            # One difference can cause others in the same step, by the locks that it keeps or releases.
            kind = differences.kind_of(different, self)
            assert kind, "an undocumented difference"
            self.kinds.add(f"documented: {kind}")
            if not all(map(_has_failed_on_both, different)):
                return False
        for name, step in list(self.running.items()):
            if step.found == WAITS:
                step.has_waited = True
                self.kinds.add("with a wait")
            elif is_error(self.running.pop(name).found) and self.left[name]:
                has_savepoint = any((it.session, it.statement) == (name, SAVEPOINT) for it in self.steps)
                self.left[name] = [ROLLBACK_TO, *self.left[name]] if has_savepoint else [ROLLBACK]
        return True

    def lasting_steps(self, name):
        """Returns the steps of a session that no ROLLBACK TO has undone."""
        steps, saved = [], 0
        for step in (step for step in self.steps if step.session == name):
            if step.statement == SAVEPOINT:
                saved = len(steps)
            elif step.statement == ROLLBACK_TO:
                del steps[saved:]
            elif step.statement.table:
                steps.append(step)
        return steps

    def committed(self):
        return [step.session for step in self.steps if (step.statement, step.found) == (COMMIT, None)]

    def _has_serial_order(self, contents):
        def explains(order):
            self._clear(self.postgres)
            self.postgres.sql(self.first_rows)
            steps = (step for name in order for step in self.lasting_steps(name))
            is_same = all(self.postgres.outcome(step.statement.text) == step.found for step in steps)
            return is_same and self._contents(self.postgres) == contents

        return any(map(explains, itertools.permutations(self.committed())))


def _has_failed_on_both(step):
    return step.statement == COMMIT or all(is_error(it) and it != WAITS for it in (step.found, step.expected))
