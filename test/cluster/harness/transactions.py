"""Sessions with interactive transactions, on picodata and on PostgreSQL, and helpers for tests of locks."""

import concurrent.futures
import contextlib
import re

import psycopg
import tarantool

from harness import postgres, wait_until
from harness.errors import CODES
from harness.placement import Loop, wait_settled
from harness.programs import Client, keys_on
from harness.waiting import WAIT_S

READ_COMMITTED, REPEATABLE_READ, SERIALIZABLE = LEVELS = ("READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE")
REPLICASETS = ("default_1", "default_2")
# The outcome of a request whose connection broke.
DISCONNECTED = "DISCONNECTED"

_NAMES = {code: name for name, code in CODES.items()}
SQLSTATES = {
    "22012": "DIVISION_BY_ZERO",
    "23502": "NULL_VIOLATION",
    "23503": "FOREIGN_KEY_VIOLATION",
    "23505": "DUPLICATE_KEY",
    "23514": "CHECK_VIOLATION",
    "25P02": "TRANSACTION_ABORTED",
    "40001": "CONFLICT",
    "40P01": "DEADLOCK",
    "55P03": "LOCK_NOT_AVAILABLE",
}


def ends_transaction(text):
    return text in ("COMMIT", "ROLLBACK")


def outcome(action, *args, **options):
    """Returns the result of a call, or the name of its error code. PostgreSQL's errors get picodata's names."""
    try:
        return action(*args, **options)
    except (tarantool.error.NetworkError, OSError):
        return DISCONNECTED
    except tarantool.error.DatabaseError as error:
        return _NAMES.get(error.args[0]) or repr(error)
    except psycopg.Error as error:
        if error.sqlstate not in SQLSTATES:
            raise
        return SQLSTATES[error.sqlstate]


def is_error(result):
    return isinstance(result, str)


class _Session:
    """What the sessions of both databases share. A request that may block runs in the session's own thread."""

    def __init__(self):
        self.thread = concurrent.futures.ThreadPoolExecutor(1)

    def begin(self, level=READ_COMMITTED, **options):
        self.sql(f"BEGIN ISOLATION LEVEL {level}", **options)
        return self

    def comparable(self, text):
        """Returns the outcome of a statement in a form that is the same for both databases."""
        result = outcome(self.sql, text)
        if isinstance(result, list):
            rows = [list(row) for row in result]
            return rows if "ORDER BY" in text else sorted(rows, key=repr)
        return result if is_error(result) or re.match("INSERT|UPDATE|DELETE", text) else None

    def close(self):
        """Disconnects once the running request has ended."""
        self.thread.submit(self.connection.close)


class Session(_Session, Client):
    """A connection to picodata that passes the handle of its open transaction with each request."""

    def __init__(self, instance, user="admin", password=None):
        _Session.__init__(self)
        Client.__init__(self, instance, user, password)
        self.handle = None

    def _with_handle(self, options):
        return {"transaction": self.handle, **options} if self.handle else options

    def sql(self, text, *params, **options):
        options = self._with_handle(options)
        if ends_transaction(text):
            self.handle = None
        result = self.call("sql", text, list(params), *([options] if options else []))
        self.handle = result.get("transaction") or self.handle
        return result.get("rows", result.get("row_count"))

    def crud(self, function, *args, **options):
        """Calls a function of `picodata.crud`, and returns its rows or its number."""
        options = self._with_handle(options)
        result = self.call(f"crud.{function}", *args, *([options] if options else []))
        return result["rows"] if isinstance(result, dict) else result

    def lua(self, code, *args):
        result = self.connection.eval(f"local picodata = require('picodata') {code}", args)
        return result[0] if len(result) else None

    def start(self, action, *args, **options):
        """Starts a call in the background, and returns a function that waits for its `outcome`."""
        future = self.thread.submit(outcome, action, *args, **options)
        return lambda: future.result(WAIT_S)


class PostgresSession(_Session):
    def __init__(self, server):
        super().__init__()
        self.connection = server.connect()
        self.pid = self.connection.info.backend_pid

    def sql(self, text):
        return postgres.run(self.connection, text)


def waiting_transactions(db):
    return {row[0] for row in db.sql("SELECT transaction_id FROM _pico_lock WHERE NOT granted")}


def wait_blocked(db, count=1):
    wait_until(lambda: len(waiting_transactions(db)) == count, f"{count} transactions to wait for a lock")


def wait_no_locks(db):
    def is_free():
        if left := db.sql("SELECT * FROM _pico_lock") or db.sql("SELECT * FROM _pico_transaction"):
            raise KeyError(left)
        return True

    wait_until(is_free, "all transactions to end and release their locks")


def keys_across(db, replicasets, count):
    """Returns ascending keys of the table t, which the replicasets own in turn."""
    keys = [0]
    for number in range(count):
        keys.append(keys_on(db, replicasets[number % len(replicasets)], 1, keys[-1] + 1)[0])
    return keys[1:]


def values(rows):
    return ", ".join(f"({', '.join(map(repr, row))})" for row in rows)


def run_together(steps, rounds):
    """Repeats each `step(number)` in its own thread, until all of them have run `rounds` times."""
    with contextlib.ExitStack() as stack:
        loops = [stack.enter_context(Loop(step)) for step in steps]
        goals = [loop.count + rounds for loop in loops]

        def is_over():
            has_failed = any(loop.error for loop in loops)
            return has_failed or all(loop.count >= goal for loop, goal in zip(loops, goals, strict=True))

        wait_until(is_over, f"{rounds} rounds", 500)


def move_all_buckets(db, replicaset, weight):
    """Sets a replicaset's weight to 0 or 1, and waits until it has lost all buckets or has received its share."""
    db.call("set_weight", replicaset, weight)
    wait_until(lambda: bool(db.replicaset(replicaset)["buckets"]) == bool(weight), "the buckets to move", 120)
    wait_settled(db)
