"""Helpers for tests of the light executor. `db` is an `Instance` or a `Client`."""

import tarantool

from harness.errors import CODES, expect_error

REFUSAL = "the light executor cannot run this statement"


def is_refusal(code, message):
    """Whether an error says that the statement needs DataFusion, because of its form or its size."""
    return code in (CODES["UNSUPPORTED"], CODES["LIMIT_EXCEEDED"]) and message.startswith(REFUSAL)


def expect_refusal(code, db, text, *params):
    """Asserts that the light executor refuses a statement with this code."""
    message = expect_error(code, db.sql, text, *params, executor="light")
    assert message.startswith(REFUSAL), message


def outcomes(db, text, *params, executors=("light", "auto", "datafusion"), **options):
    """Runs a statement with each executor, and returns their results or the names of their error codes. A refusal of
    the light executor is left out."""
    found = {}
    for executor in executors:
        try:
            found[executor] = db.sql(text, *params, executor=executor, **options)
        except tarantool.error.NetworkError:
            raise
        except tarantool.error.DatabaseError as error:
            if not (executor == "light" and is_refusal(*error.args[:2])):
                found[executor] = next((name for name, code in CODES.items() if code == error.args[0]), error)
    return found


def expect_outcome(expected, db, text, *params, **options):
    """Asserts that all `outcomes` are the expected one."""
    found = outcomes(db, text, *params, **options)
    assert found == dict.fromkeys(found, expected), (text, params)
