"""Assertions about calls that fail. Each takes the function to call, followed by its arguments."""

import re
from typing import NamedTuple

import pytest
import tarantool

from harness.instance import ROOT

# Error codes by name.
CODES = {
    name: int(number) for number, name in re.findall(r'= (\d+), "(\w+)"', (ROOT / "src/model/src/error.rs").read_text())
}


class Error(NamedTuple):
    code: int
    message: str


def error_of(action, *args, **keywords):
    """Asserts that a call fails, and returns its error."""
    with pytest.raises(tarantool.error.DatabaseError) as raised:
        action(*args, **keywords)
    return Error(*raised.value.args[:2])


def expect_error(code, action, *args, **keywords):
    """Asserts that a call fails with a code, given by name or by number, and returns the message."""
    error = error_of(action, *args, **keywords)
    assert error.code == (CODES[code] if isinstance(code, str) else code), error
    return error.message


def code_or_none(action, *args):
    """Returns the error code of a call that may fail, or None if it succeeds."""
    try:
        action(*args)
    except tarantool.error.DatabaseError as error:
        return error.args[0]
    return None
