"""Two clients with the same `run`: psql for schemas, and libpq for queries with parameters."""

import os
import re
import subprocess
import tempfile
from typing import NamedTuple

import psycopg
from psycopg.pq import DiagnosticField, ExecStatus

MARKER = "end of the statement"


class Failure(NamedTuple):
    sqlstate: str
    message: str

    def __str__(self):
        return f"{self.sqlstate} {self.message[:200]}"


class Answer(NamedTuple):
    """psql's answer is empty, because it tells only whether a statement is accepted."""

    tag: str = ""
    names: tuple[str, ...] = ()
    types: tuple[int, ...] = ()
    rows: tuple[tuple[str | None, ...], ...] = ()


class Psql:
    """One psql process, which includes each statement as a file. `parameters` are those of libpq."""

    def __init__(self, parameters):
        inherited = {name: value for name, value in os.environ.items() if not name.startswith("PG")}
        command = ["psql", "-X", "-w", "-v", "VERBOSITY=verbose", psycopg.conninfo.make_conninfo(**parameters)]
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.DEVNULL, "stderr": subprocess.PIPE}
        self.process = subprocess.Popen(command, env=inherited | {"PGCLIENTENCODING": "UTF8"}, text=True, **pipes)

    def close(self):
        self.process.communicate()

    def run(self, statement):
        if statement.parameters is not None:
            raise ValueError(f"{statement}: only queries can have parameters")
        with tempfile.NamedTemporaryFile("w", suffix=".sql") as file:
            print(f"{statement.text}\n;{statement.rows}", file=file, flush=True)
            print(f"\\i {file.name}\n\\warn {MARKER}", file=self.process.stdin, flush=True)
            lines = []
            while (line := self.process.stderr.readline()) != MARKER + "\n":
                if not line:
                    raise RuntimeError(f"psql has ended at {statement}\n{''.join(lines)}")
                lines.append(line)
        error = re.search(r"(?m)^psql:\S+ ERROR:  (\w{5}): (.*)", "".join(lines))
        return Failure(*error.groups()) if error else Answer()


class Libpq:
    """Sends parameters as text without types, in the extended protocol."""

    def __init__(self, parameters):
        self.connection = psycopg.connect(autocommit=True, **parameters)

    def close(self):
        self.connection.close()

    def run(self, statement):
        values = [None if value is None else value.encode() for value in statement.parameters or ()]
        result = self.connection.pgconn.exec_params(statement.text.encode(), values)
        if result.status == ExecStatus.FATAL_ERROR:
            fields = (DiagnosticField.SQLSTATE, DiagnosticField.MESSAGE_PRIMARY)
            sqlstate, message = (result.error_field(field) for field in fields)
            if sqlstate is None:
                raise RuntimeError(f"the connection was lost at {statement}")
            return Failure(sqlstate.decode(), message.decode().partition("\n")[0])
        columns = range(result.nfields)
        rows = ([result.get_value(row, column) for column in columns] for row in range(result.ntuples))
        return Answer(
            result.command_status.decode(),
            tuple(result.fname(column).decode() for column in columns),
            tuple(result.ftype(column) for column in columns),
            tuple(tuple(None if value is None else value.decode() for value in row) for row in rows),
        )
