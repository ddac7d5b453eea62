"""Statements, their answers, and the rules by which two answers are equal."""

import decimal
import math
from typing import NamedTuple

TOLERANCE = 1e-9
NUMBERS = (int, float, decimal.Decimal)


class Statement(NamedTuple):
    text: str
    params: tuple = ()
    # The text for PostgreSQL if it is not `text`. It has literals in place of parameters.
    reference_text: str | None = None
    # Whether ORDER BY fixes the order of all rows.
    is_ordered: bool = False
    # Whether decimals have to equal PostgreSQL's in every digit. Quotients and averages do not.
    is_exact: bool = False
    # The table that the statement changes.
    target: str | None = None
    # Whether a failure changes nothing. A write to several replicasets is atomic only on each of them.
    is_atomic: bool = True
    # Whether one of its values may be of another type than its column, or invalid.
    has_foreign_value: bool = False

    def __str__(self):
        return f"{self.text}\n  parameters: {list(self.params)}" if self.params else self.text


class Answer(NamedTuple):
    rows: list
    # The number of rows that a statement without RETURNING has changed.
    count: int | None = None
    # The name and type of each column; None from PostgreSQL.
    columns: list | None = None


def _sort_key(row, is_exact):
    """Sorts the rows of all sides alike, although their values have different Python types."""
    key = []
    for value in row:
        if value is None:
            key.append((0, 0))
        elif type(value) not in NUMBERS:
            key.append((1, str(value)))
        elif value != value:
            key.append((2, 0))
        else:
            key.append((3, value if is_exact else round(float(value), 6)))
    return key


def comparable_rows(answer, statement):
    """The rows in an order that does not depend on the side."""
    return answer.rows if statement.is_ordered else sorted(answer.rows, key=lambda r: _sort_key(r, statement.is_exact))


def _is_close(left, right, is_exact):
    both_nan = left != left and right != right
    return both_nan or math.isclose(left, right, rel_tol=TOLERANCE, abs_tol=0 if is_exact else TOLERANCE)


def _is_equal(left, right, is_exact):
    if type(left) in NUMBERS and type(right) in NUMBERS:
        is_rounded = not is_exact or float in (type(left), type(right))
        return left == right or (is_rounded and _is_close(left, right, is_exact))
    # A UUID is a string in some results.
    return (left is None) == (right is None) and str(left) == str(right)


def _is_identical(left, right, is_exact):
    # A sum of doubles depends on the order of its terms.
    return _is_close(left, right, is_exact) if type(left) is type(right) is float else repr(left) == repr(right)


def _all_cells(matches, left, right, statement):
    if left.count != right.count or len(left.rows) != len(right.rows):
        return False
    pairs = zip(comparable_rows(left, statement), comparable_rows(right, statement), strict=True)
    return all(
        len(a) == len(b) and all(matches(x, y, statement.is_exact) for x, y in zip(a, b, strict=True)) for a, b in pairs
    )


def are_equal(left, right, statement):
    """Whether two answers have the same values, whatever their types. This is the rule for PostgreSQL."""
    return _all_cells(_is_equal, left, right, statement)


def are_identical(left, right, statement):
    """Whether two answers also have the same column names, types and scales. This is the rule for our executors."""
    return left.columns == right.columns and _all_cells(_is_identical, left, right, statement)
