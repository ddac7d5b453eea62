"""A session on either server, which returns values as the server's text and errors as outcomes.

It calls libpq directly: psycopg's cursors would cost as much processor time as most of the statements.
"""

import contextlib
from typing import NamedTuple

from psycopg.pq import ConnStatus, DiagnosticField, ExecStatus

from expressions.values import ENUM


class Outcome(NamedTuple):
    """A value with its type, or an error."""

    value: str | None = None
    type: str | None = None
    sqlstate: str | None = None
    message: str = ""

    def __str__(self):
        if self.sqlstate:
            return f"error {self.sqlstate} {self.message}"
        return f"{'NULL' if self.value is None else repr(self.value)} {self.type}"


class StatementError(Exception):
    def __init__(self, outcome):
        super().__init__(str(outcome))
        self.outcome = outcome


class Session:
    """Creates the objects that all cases share, so the database must be new."""

    def __init__(self, connection):
        self.libpq = connection.pgconn
        self.run("SET statement_timeout = '60s'")
        self.run(ENUM)
        self.run("CREATE TABLE one_row (id int PRIMARY KEY)")
        self.run("INSERT INTO one_row VALUES (0)")
        types = self.rows("SELECT oid, typname FROM pg_type")
        self.type_names = {int(oid): f"{name[1:]}[]" if name.startswith("_") else name for oid, name in types}

    def run(self, text, parameters=None):
        """Returns libpq's result, or raises `StatementError`."""
        if parameters is None:
            return self._checked(self.libpq.exec_(text.encode()), text)
        encoded = [None if value is None else value.encode() for value in parameters]
        return self._checked(self.libpq.exec_params(text.encode(), encoded), text)

    def rows(self, text):
        result = self.run(text)
        return [[_text(result, row, column) for column in range(result.nfields)] for row in range(result.ntuples)]

    def column(self, text, parameters=None):
        """Returns an outcome for each row, or raises `StatementError`."""
        result = self.run(text, parameters)
        return [Outcome(_text(result, row, 0), self._type(result)) for row in range(result.ntuples)]

    def value(self, *texts, parameters=None):
        """Runs statements. Returns the first error, or else the single value of the last one."""
        try:
            for text in texts[:-1]:
                self.run(text)
            found = self.column(texts[-1], parameters)
        except StatementError as error:
            return error.outcome
        return found[0] if len(found) == 1 else Outcome(f"{len(found)} rows")

    def describe(self, text):
        """Returns the type of a query's column, or its error, without running it."""
        try:
            self._checked(self.libpq.prepare(b"", text.encode()), text)
            return Outcome(type=self._type(self._checked(self.libpq.describe_prepared(b""), text)))
        except StatementError as error:
            return error.outcome

    @contextlib.contextmanager
    def defined(self, kind, name, definition):
        """Creates an object, and drops it after the block."""
        self.run(f"CREATE {kind} {name} {definition}")
        try:
            yield
        finally:
            self.run(f"DROP {kind} {name}")

    def _type(self, result):
        return self.type_names.get(result.ftype(0), "unlisted")

    def _checked(self, result, text):
        if self.libpq.status != ConnStatus.OK:
            raise ConnectionError(f"the connection was lost in: {text}")
        if result.status == ExecStatus.FATAL_ERROR:
            sqlstate = result.error_field(DiagnosticField.SQLSTATE).decode()
            message = result.error_field(DiagnosticField.MESSAGE_PRIMARY).decode(errors="replace")
            raise StatementError(Outcome(sqlstate=sqlstate, message=" ".join(message.split())))
        return result


def _text(result, row, column):
    value = result.get_value(row, column)
    return None if value is None else value.decode(errors="backslashreplace")
