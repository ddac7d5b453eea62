"""The binder and PostgreSQL, which answer the same lines in the same form: see `src/binder/tests/recorded.rs`."""

import contextlib
import json
import subprocess
from typing import NamedTuple

import psycopg

from binding import privileges
from expressions.session import Session, StatementError
from harness import postgres
from harness.instance import ROOT

PROGRAM = ROOT / "build" / "bind"
# With these variables, a cluster's PostgreSQL port uses the engine's own passes.
WITHOUT_BINDER = {"PICODATA_FORMAT": "21"}
# With these, IPROTO and Lua use the binder too.
BINDER_FOR_ALL = {"PICODATA_BINDER_FOR_ALL": "1"}


class Answer(NamedTuple):
    text: str
    message: str = ""

    @property
    def is_error(self):
        return self.text.startswith("error ")

    def __str__(self):
        return f"{self.text} {self.message}"[:1000]


class Binder:
    def __init__(self, program=PROGRAM):
        self.process = subprocess.Popen([program], stdin=subprocess.PIPE, stdout=subprocess.PIPE, encoding="utf-8")

    def close(self):
        self.process.communicate()

    def request(self, line):
        print(json.dumps(line), file=self.process.stdin, flush=True)
        if not (reply := self.process.stdout.readline()):
            raise RuntimeError(f"the binder died in: {line[:1000]}")
        return json.loads(reply)

    def answer(self, line):
        return Answer(*self.request(line))


class Reference(Session):
    """Its objects are temporary, so any database will do."""

    def __init__(self, connection):
        connection.execute("SET search_path = pg_temp")
        super().__init__(connection)

    def answer(self, line):
        word, _, rest = line.partition(" ")
        try:
            if word in ("SET", "CREATE"):
                self.run(line)
                return Answer("")
            if word == "PREPARE":
                return Answer("; ".join([f"({self._description(rest)})", *privileges.needed(self, rest)]))
            if word == "RUN":
                return Answer(self._values(rest))
            return Answer(self._description(rest) if word == "DESCRIBE" else self._values(f"SELECT {line}"))
        except StatementError as error:
            return Answer(f"error {error.outcome.sqlstate}", error.outcome.message)

    def _name(self, oid):
        """The row type of a table counts as a record, and a domain as its base type."""
        if oid not in self.type_names:
            [[name, category, element, base]] = self.rows(
                f"SELECT typname, typcategory, typelem, typbasetype FROM pg_type WHERE oid = {oid}"
            )
            if base != "0":
                name = self._name(int(base))
            elif category == "A":
                name = f"{self._name(int(element))}[]"
            elif category == "C":
                name = "record"
            self.type_names[oid] = name
        return self.type_names[oid]

    def table(self, query):
        """Returns the types of a result, and the text of its values."""
        result = self.run(query)
        cells = ([result.get_value(row, column) for column in range(result.nfields)] for row in range(result.ntuples))
        return {
            "types": [self._name(result.ftype(column)) for column in range(result.nfields)],
            "rows": [[None if it is None else it.decode(errors="replace") for it in row] for row in cells],
        }

    def _values(self, query):
        table = self.table(query)
        rows = (", ".join(map(_quoted, row)) for row in table["rows"])
        return f"{', '.join(table['types'])}: {'; '.join(rows)}".rstrip()

    def _description(self, query):
        self._checked(self.libpq.prepare(b"", query.encode()), query)
        result = self._checked(self.libpq.describe_prepared(b""), query)
        parts = [(f"${at + 1}", result.param_type(at)) for at in range(result.nparams)]
        parts += [(result.fname(at).decode(), result.ftype(at)) for at in range(result.nfields)]
        return ", ".join(f"{name} {self._name(oid)}" for name, oid in parts)


def _quoted(value):
    return "NULL" if value is None else json.dumps(value, ensure_ascii=False)


def add_server_option(parser):
    parser.add_argument("--postgres", metavar="DSN", help="use this server, and start none")


@contextlib.contextmanager
def reference_server(dsn=None):
    with contextlib.ExitStack() as stack:
        if dsn:
            connection = psycopg.connect(dsn, autocommit=True)
        else:
            server = postgres.Server()
            stack.callback(server.stop)
            connection = server.start().connect()
        yield Reference(stack.enter_context(connection))


def answer_as_text(connection, text):
    """The SQLSTATE, or the name and the OID of each column and the text of each value."""
    found = connection.pgconn.exec_(text.encode())
    if not found.nfields:
        return found.error_field(ord("C"))
    columns = range(found.nfields)
    rows = [[found.get_value(row, at) for at in columns] for row in range(found.ntuples)]
    return [(found.fname(at), found.ftype(at)) for at in columns], rows
