"""Helpers for the tests of procedures."""

from decimal import Decimal

import pytest
import tarantool


def error(instance, text, *params):
    with pytest.raises(tarantool.error.DatabaseError) as raised:
        instance.sql(text, *params)
    return raised.value.args


def balances(instance, number):
    rows = instance.sql("SELECT balance FROM accounts WHERE bank = ? ORDER BY id", number)
    return [Decimal(str(row[0])) for row in rows]
