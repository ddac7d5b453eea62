"""Helpers for tests that act as a user other than admin."""

import re

import tarantool

from harness import ROOT
from harness.errors import error_of

ACCESS_DENIED = 20003
# Tarantool's own code, for connections of a dropped user.
NO_SUCH_USER = 45
PASSWORD = "a good password"


def login(instance, user, password=PASSWORD):
    return tarantool.Connection(
        "127.0.0.1", instance.port, user=user, password=password, fetch_schema=False, reconnect_max_attempts=0
    )


def sql(connection, text, *params):
    result = connection.call("picodata.sql", (text, list(params)))[0]
    return result.get("rows", result.get("row_count"))


def expect_denied(connection, text, *params):
    """Asserts that the user may not run a statement, and returns the message."""
    error = error_of(sql, connection, text, *params)
    assert error.code in (ACCESS_DENIED, NO_SUCH_USER), error
    return error.message


def functions():
    """Returns each public function with its access check, as listed in the module's source."""
    text = (ROOT / "src/module/src/functions.rs").read_text()
    found = re.findall(r'\("picodata\.([\w.]+)", [\w:]+, access::(\w+)\)', text)
    assert len(found) > 30
    return [pair for pair in found if pair[0] != "start"]
