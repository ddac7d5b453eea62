"""Helpers for tests that act as a user other than admin."""

import re

import pytest
import tarantool

from harness import ROOT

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


def refused(connection, text, *params):
    with pytest.raises(tarantool.error.DatabaseError) as raised:
        sql(connection, text, *params)
    assert raised.value.args[0] in (ACCESS_DENIED, NO_SUCH_USER), raised.value.args
    return raised.value.args[1]


def functions():
    """Returns each public function with its access check, as listed in the module's source."""
    text = (ROOT / "src/module/src/functions.rs").read_text()
    found = re.findall(r'\("picodata\.([\w.]+)", [\w:]+, access::(\w+)\)', text)
    assert len(found) > 30
    return [pair for pair in found if pair[0] != "start"]
