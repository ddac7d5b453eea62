"""Recognises the differences from PostgreSQL that docs/transactions.md states.

Each function of `KINDS` names one. It requires both the outcomes and the earlier steps that cause them.
"""

from collections import Counter

from harness.transactions import READ_COMMITTED, SERIALIZABLE, is_error
from transactions.lockstep.databases import WAITS, cycle_of
from transactions.lockstep.statements import CHILDREN, COMMIT, ROLLBACK, ROLLBACK_TO

INSERTS = ("insert", "skip", "upsert")
WRITES = (*INSERTS, "update", "recode", "refer", "delete")
ALL = (*WRITES, "lock")
BLOCKED = (WAITS, "DEADLOCK", "LOCK_NOT_AVAILABLE")
FAILURES = ("CONFLICT", "DUPLICATE_KEY", "FOREIGN_KEY_VIOLATION", "LOCK_NOT_AVAILABLE")


class Difference:
    """A step with two outcomes, and what the other transactions have done."""

    def __init__(self, step, run):
        self.step, self.run, self.statement = step, run, step.statement
        self.kind, self.found, self.expected = step.statement.kind, step.found, step.expected
        self.outcomes, self.has_snapshot = (step.found, step.expected), run.level != READ_COMMITTED
        first = next(it for it in run.steps if it.session == step.session and it.statement.table)
        since = run.steps[run.steps.index(first if self.has_snapshot else step) :]
        ended = {it.session for it in run.steps if it.statement in (COMMIT, ROLLBACK)}
        # The steps that were committed after its snapshot, and those of other open transactions.
        self.newer = self._steps_of({it.session for it in since} & set(run.committed()))
        self.open = self._steps_of(run.left.keys() - ended)
        self.committed = self._steps_of(set(run.committed()))
        self.own, self.is_of_child = run.lasting_steps(step.session), step.statement.table in CHILDREN

    def is_blocked_on_picodata(self):
        return self.found in BLOCKED or "SKIP LOCKED" in self.statement.text

    def is_blocked_on_postgres(self):
        return self.expected in BLOCKED or "SKIP LOCKED" in self.statement.text

    def _steps_of(self, sessions):
        return [step for name in sorted(sessions - {self.step.session}) for step in self.run.lasting_steps(name)]

    def meeting(self, steps, kinds=WRITES):
        """Those of the steps that may have touched the rows of this one, directly or by a referential action."""

        def meets(other):
            if other.table == self.statement.table:
                may_share_code = other.table == "coded@" and self.kind in INSERTS
                return other.kind in kinds and (other.keys & self.statement.keys or may_share_code)
            return (other.table, other.kind) == ("parent@", "delete") and "delete" in kinds

        return [step for step in steps if meets(step.statement)]


def serializable_checks_reads_at_commit(it):
    is_refused = (it.run.level, it.statement, it.found) == (SERIALIZABLE, COMMIT, "CONFLICT")
    own = [step.statement for step in it.run.steps if step.session == it.step.session]
    written = {step.statement.table for step in it.newer if step.statement.kind in WRITES and step.found}
    return is_refused and written and any(statement.kind in ALL for statement in own)


def inserting_a_key_whose_row_has_changed(it):
    return it.has_snapshot and it.kind in INSERTS and it.found == "CONFLICT" and it.meeting(it.newer)


def do_nothing_decides_by_the_committed_row(it):
    if it.kind != "skip" or is_error(it.found):
        return False
    if it.expected in (WAITS, "CONFLICT"):
        return it.meeting(it.open if it.expected == WAITS else it.newer)
    decides_by_snapshot = it.has_snapshot and it.statement.table == "coded@"
    return (it.step.has_waited or decides_by_snapshot) and it.meeting(it.newer, ("delete", "recode"))


def an_upsert_fails_for_its_primary_key_at_once(it):
    is_by_code = "ON CONFLICT (code)" in it.statement.text
    return is_by_code and it.outcomes == ("DUPLICATE_KEY", WAITS) and it.meeting(it.open, ("recode", *INSERTS))


def an_upsert_looks_for_its_value_again_after_a_wait(it):
    is_by_code = "ON CONFLICT (code)" in it.statement.text and it.step.has_waited
    return is_by_code and it.outcomes == (1, "DUPLICATE_KEY") and it.meeting(it.newer, ("recode", *INSERTS))


def an_insert_waits_for_the_key_of_a_deleted_row(it):
    holders = [step for step in it.meeting(it.open, ALL) if step.has_waited]
    return it.kind in INSERTS and it.found in BLOCKED and holders and it.meeting(it.committed, ["delete"])


def an_insert_keeps_waiting_after_a_change_is_undone(it):
    is_locked = any("FOR UPDATE" in step.statement.text for step in it.meeting(it.open, ["lock"]))
    last = it.run.steps[-1]
    has_undone = last.statement == ROLLBACK_TO or any(step.found in FAILURES for step in it.run.running.values())
    return it.kind in INSERTS and it.step.has_waited and it.found == WAITS and is_locked and has_undone


def key_share_with_skip_locked_or_nowait_never_waits(it):
    """PostgreSQL waits if only a newer version of the row has the conflicting lock."""
    is_impatient = it.statement.text.endswith(("KEY SHARE SKIP LOCKED", "KEY SHARE NOWAIT"))
    return is_impatient and it.expected == WAITS and it.meeting(it.open)


def skip_locked_skips_a_locked_row_that_has_changed(it):
    if "SKIP LOCKED" not in it.statement.text or it.expected != "CONFLICT" or not isinstance(it.found, list):
        return False
    changed = {key for step in it.meeting(it.newer) for key in step.statement.keys}
    locked = {key for step in it.meeting(it.open, ALL) for key in step.statement.keys}
    return (changed & locked & it.statement.keys) - {int(row[0]) for row in it.found}


def a_deadlock_through_a_shared_lock_is_found_earlier(it):
    """PostgreSQL waits for one sharer at a time. It must have the cycle once the idle one has rolled back."""
    idle = it.run.left.keys() - it.run.running.keys()
    if it.outcomes != ("DEADLOCK", WAITS) or len(idle) != 1:
        return False
    postgres, [name] = it.run.postgres, idle
    postgres.send(name, "ROLLBACK")
    postgres.finish(name)
    return it.step.session in cycle_of(postgres.settle())


def do_nothing_locks_its_rows_under_contention(it):
    if (
        it.kind == "skip"
        and len(it.statement.keys) > 1
        and it.found in BLOCKED
        and len(it.meeting(it.open + it.newer, ALL)) > 1
    ):
        return True
    skips = it.meeting(it.open, ["skip"])
    if (it.statement.table, it.kind) == ("parent@", "delete"):
        # Its referential action meets the locked children.
        skips += [step for step in it.open if step.statement.kind == "skip" and step.statement.table in CHILDREN]
    return it.is_blocked_on_picodata() and any(step.has_waited for step in skips)


def a_key_that_is_inserted_again_is_the_same_row(it):
    def inserts_again(steps):
        return it.meeting(steps, ["delete"]) and it.meeting(steps, INSERTS)

    if it.step.has_waited and it.kind not in INSERTS and inserts_again(it.newer):
        return True
    if it.is_of_child and it.step.has_waited and it.expected == "FOREIGN_KEY_VIOLATION":
        of_parent = {step.statement.kind for step in it.newer if step.statement.table == "parent@"}
        return "delete" in of_parent and of_parent.intersection(INSERTS)
    is_held_after_wait = any(step.has_waited for step in it.meeting(it.open, ALL))
    return it.is_blocked_on_picodata() and is_held_after_wait and inserts_again(it.committed)


def limit_takes_rows_that_match_after_the_wait(it):
    """Only rows that the committed transactions have written may displace those of PostgreSQL."""
    if it.has_snapshot or not it.step.has_waited or "LIMIT" not in it.statement.text:
        return False
    if not all(isinstance(rows, list) for rows in it.outcomes) or len(it.found) < len(it.expected):
        return False
    added = {int(row[0]) for row in it.found} - {int(row[0]) for row in it.expected}
    return added and added <= {key for step in it.meeting(it.newer) for key in step.statement.keys}


def key_share_ignores_changes_that_keep_the_key(it):
    if "KEY SHARE" in it.statement.text:
        steps = it.meeting(it.newer, ALL)
    else:
        steps = [
            step
            for step in it.newer
            if step.statement.table == "parent@" and it.is_of_child and it.expected == "CONFLICT"
        ]
    is_exclusive = any(
        "FOR UPDATE" in step.statement.text or step.statement.kind in ("recode", "delete") for step in steps
    )
    return is_exclusive and any(step.statement.kind in ("update", "refer", "recode", *INSERTS) for step in steps)


def an_unchanged_reference_does_not_lock_its_parent(it):
    def rewrites_child(steps):
        return any(
            count > 1
            for count in Counter(
                (step.session, key)
                for step in steps
                if step.statement.table in CHILDREN and step.statement.kind in WRITES
                for key in step.statement.keys
            ).values()
        )

    if it.is_of_child:
        return it.expected == WAITS and rewrites_child(it.own) and any(_excludes_children(step) for step in it.open)
    return it.is_blocked_on_postgres() and _excludes_children(it.step) and rewrites_child(it.open)


def _excludes_children(step):
    return step.statement.table == "parent@" and (
        step.statement.kind == "delete" or "FOR UPDATE" in step.statement.text
    )


def constraints_take_their_locks_in_another_order(it):
    """Shows only while a statement waits in the middle of its checks, and another one meets its locks."""

    def has_checks(statement):
        kinds = {
            "parent@": ["delete"],
            "coded@": ["delete", "recode", *INSERTS],
            **dict.fromkeys(CHILDREN, ("refer", *INSERTS)),
        }
        return statement.kind in kinds.get(statement.table, ())

    running = [step for step in it.run.running.values() if step.statement.table]
    is_checking = any(has_checks(step.statement) and (step.has_waited or "DEADLOCK" in it.outcomes) for step in running)
    return len(running) > 1 and is_checking and (it.is_blocked_on_picodata() or it.is_blocked_on_postgres())


def a_child_that_has_left_is_no_conflict(it):
    has_left = any(step.statement.table in CHILDREN and step.statement.kind in ("refer", "delete") for step in it.newer)
    is_deletion = (it.statement.table, it.kind) == ("parent@", "delete")
    return is_deletion and it.step.has_waited and it.expected == "CONFLICT" and has_left


def another_of_two_errors(it):
    is_failed = all(outcome in FAILURES for outcome in it.outcomes)
    return (
        is_failed
        and it.has_snapshot
        and "CONFLICT" in it.outcomes
        and any(step.statement.kind in WRITES for step in it.newer)
    )


def an_error_before_or_after_a_wait(it):
    """The statement must fail on the other database too, once its blockers have committed. That ends the run."""
    if WAITS not in it.outcomes or not any(outcome in FAILURES for outcome in it.outcomes):
        return False
    database = it.run.picodata if it.found == WAITS else it.run.postgres
    database.end_transactions("COMMIT", but=it.step.session)
    database.finish(it.step.session)
    return database.outcomes[it.step.session] in FAILURES


def a_row_that_is_being_updated_is_a_duplicate_at_once(it):
    """On PostgreSQL the insert succeeds if an earlier waiter deletes the row."""
    is_deleted_next = any(step.has_waited for step in it.meeting(it.open, ["delete"]))
    return (
        it.outcomes == ("DUPLICATE_KEY", WAITS)
        and it.meeting(it.open, ("update", "refer", "upsert"))
        and is_deleted_next
    )


KINDS = (
    serializable_checks_reads_at_commit,
    inserting_a_key_whose_row_has_changed,
    another_of_two_errors,
    do_nothing_decides_by_the_committed_row,
    an_upsert_fails_for_its_primary_key_at_once,
    an_upsert_looks_for_its_value_again_after_a_wait,
    an_insert_waits_for_the_key_of_a_deleted_row,
    an_insert_keeps_waiting_after_a_change_is_undone,
    key_share_with_skip_locked_or_nowait_never_waits,
    skip_locked_skips_a_locked_row_that_has_changed,
    do_nothing_locks_its_rows_under_contention,
    a_key_that_is_inserted_again_is_the_same_row,
    limit_takes_rows_that_match_after_the_wait,
    key_share_ignores_changes_that_keep_the_key,
    an_unchanged_reference_does_not_lock_its_parent,
    a_child_that_has_left_is_no_conflict,
    constraints_take_their_locks_in_another_order,
    a_row_that_is_being_updated_is_a_duplicate_at_once,
    a_deadlock_through_a_shared_lock_is_found_earlier,
    an_error_before_or_after_a_wait,
)


def kind_of(steps, run):
    """Returns the name of the documented difference that explains the outcomes of one of the steps, or None."""
    differences = [Difference(step, run) for step in steps]
    return next((kind.__name__.replace("_", " ") for kind in KINDS if any(map(kind, differences))), None)
