"""Helpers for the tests of procedures."""

from decimal import Decimal


def balances(instance, number):
    rows = instance.sql("SELECT balance FROM accounts WHERE bank = ? ORDER BY id", number)
    return [Decimal(str(row[0])) for row in rows]
