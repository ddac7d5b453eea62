"""The recorded statements: reads and writes their file, sends them as their ORMs did, and compares results.

statements.jsonl has a line for each statement, and is written by `python -m tools.orm_pages`.
"""

import contextlib
import dataclasses
import functools
import json
import pathlib
import re

from psycopg import pq

FILE = pathlib.Path(__file__).with_name("statements.jsonl")
# The OIDs of real, double precision and numeric. Their last digits depend on the order and precision of a division.
INEXACT_TYPES = (700, 701, 1700)
# The pages give this name to every column that depends on the clock.
CLOCK_COLUMN = b"age"


class Failure(Exception):
    """A server's error for a statement."""


@dataclasses.dataclass(frozen=True)
class Statement:
    """`types` are the OIDs of the parameters and `values` their texts. Both are None for a simple query."""

    name: str
    text: str
    types: tuple | None = None
    values: tuple | None = None

    @property
    def orm(self):
        return self.name.split(":")[0]

    @functools.cached_property
    def is_write(self):
        """Whether it changes or locks rows."""
        return bool(re.search(r"^(INSERT|UPDATE|DELETE)\b|\bFOR UPDATE\b", self.text))

    @functools.cached_property
    def encoded_values(self):
        return [None if value is None else value.encode() for value in self.values]

    @property
    def is_ordered(self):
        text, replaced = self.text, 1
        while replaced:
            text, replaced = re.subn(r"\([^()]*\)", "", text)
        return "ORDER BY" in text


def read():
    lines = map(json.loads, FILE.read_text().splitlines())
    return [Statement(**{k: tuple(v) if isinstance(v, list) else v for k, v in line.items()}) for line in lines]


def write(statements):
    lines = ({k: v for k, v in dataclasses.asdict(each).items() if v is not None} for each in statements)
    FILE.write_text("".join(json.dumps(line, separators=(",", ":")) + "\n" for line in lines))


def _checked(result):
    if result.status not in (pq.ExecStatus.TUPLES_OK, pq.ExecStatus.COMMAND_OK):
        raise Failure(" ".join(result.error_message.decode().split()))
    return result


class Session:
    """Sends statements through libpq itself, since psycopg would choose the protocol and the types again."""

    def __init__(self, connection):
        self.connection, self.wire = connection, connection.pgconn
        self.prepared = {}

    def run(self, statement):
        """Returns libpq's result. Raises `Failure`."""
        with self._undone(statement):
            # psycopg prepares a statement that repeats. Django binds values itself, and Sequelize prepares nothing.
            if statement.orm != "sqlalchemy" or statement.types is None:
                return self._send(statement.text, statement)
            if statement.name not in self.prepared:
                name = f"s{len(self.prepared)}".encode()
                _checked(self.wire.prepare(name, statement.text.encode(), statement.types))
                self.prepared[statement.name] = name
            return _checked(self.wire.exec_prepared(self.prepared[statement.name], statement.encoded_values))

    def explain(self, statement, options):
        """Returns the text of the plan. Raises `Failure`."""
        with self._undone(statement):
            result = self._send(f"EXPLAIN {options} {statement.text}", statement)
        return "\n".join(result.get_value(row, 0).decode() for row in range(result.ntuples))

    def _send(self, text, statement):
        if statement.types is None:
            return _checked(self.wire.exec_(text.encode()))
        return _checked(self.wire.exec_params(text.encode(), statement.encoded_values, statement.types or None))

    @contextlib.contextmanager
    def _undone(self, statement):
        """Rolls a write back, so that it can be repeated, and so that every statement sees the generated rows."""
        if statement.is_write:
            _checked(self.wire.exec_(b"BEGIN"))
        try:
            yield
        finally:
            if statement.is_write:
                _checked(self.wire.exec_(b"ROLLBACK"))


def comparable(statement, result):
    """Returns the command tag, which has the number of rows, followed by the rows in a form that should be equal."""
    # A rollback does not return the ids that an INSERT has taken.
    skipped = (CLOCK_COLUMN, b"id") if statement.text.startswith("INSERT") else (CLOCK_COLUMN,)
    columns = [column for column in range(result.nfields) if result.fname(column) not in skipped]

    def value(row, column):
        text = result.get_value(row, column)
        return f"{float(text):.12g}" if text and result.ftype(column) in INEXACT_TYPES else text

    rows = [tuple(value(row, column) for column in columns) for row in range(result.ntuples)]
    return [result.command_status, *(rows if statement.is_ordered else sorted(rows, key=repr))]


def difference(statement, ours, theirs):
    """Runs a statement in both sessions. Returns picodata's error or first difference, or None."""
    expected = comparable(statement, theirs.run(statement))
    try:
        found = comparable(statement, ours.run(statement))
    except Failure as error:
        return f"fails: {error}"
    return next((f"returns {a}, and PostgreSQL {b}" for a, b in zip(found, expected, strict=False) if a != b), None)
