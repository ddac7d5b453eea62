"""Recordings of the statements that PostgreSQL clients send, in pg/recordings, and the databases that they run on.

A recording is an SQL file. It begins with a comment on its origin, and has these lines before each statement:

    -- step: \\d orders                     the action of the user; it holds until the next step
    -- query                               a simple query, or:
    -- execute {"types": [], "values": []} an extended query, with its parameters' type OIDs and values as text

The OIDs of the sample schema differ between databases, so a recording has names in their place: `<class orders>`.
"""

import dataclasses
import json
import pathlib
import re

import psycopg

FOLDER = pathlib.Path(__file__).parent.parent / "pg" / "recordings"
USER = "admin"
DATABASE = "sample"
_HEADER = re.compile(r"^-- (step: .*|query|execute \{.*)\n", re.MULTILINE)
_OBJECTS = {
    "namespace": "SELECT oid, nspname FROM pg_namespace WHERE nspname = 'information_schema'",
    "class": "SELECT oid, relname FROM pg_class WHERE relnamespace = 2200",
    "type": "SELECT oid, typname FROM pg_type WHERE typnamespace = 2200",
    "constraint": "SELECT oid, conname FROM pg_constraint WHERE connamespace = 2200",
    "function": "SELECT oid, proname FROM pg_proc WHERE pronamespace = 2200",
    "default": "SELECT d.oid, relname || '.' || adnum FROM pg_attrdef d JOIN pg_class c ON c.oid = adrelid",
    "database": "SELECT oid, datname FROM pg_database WHERE datname = current_database()",
}
# Lower OIDs are those of built-in objects, which are the same in every database.
_FIRST_ASSIGNED_OID = 10_000


@dataclasses.dataclass(frozen=True)
class Statement:
    """`types` and `values` are None for a simple query."""

    step: str
    text: str
    types: tuple | None = None
    values: tuple | None = None

    def map(self, change):
        """Returns the statement with `change` applied to its text and values."""
        values = self.values and tuple(value and change(value) for value in self.values)
        return dataclasses.replace(self, text=change(self.text), values=values)


def read(path):
    _origin, *parts = _HEADER.split(path.read_text())
    step, statements = None, []
    for header, text in zip(parts[::2], parts[1::2], strict=True):
        if header.startswith("step: "):
            step = header.removeprefix("step: ")
        elif header == "query":
            statements.append(Statement(step, text.strip()))
        else:
            parameters = json.loads(header.removeprefix("execute "))
            statements.append(Statement(step, text.strip(), tuple(parameters["types"]), tuple(parameters["values"])))
    return statements


def write(path, origin, statements):
    lines, step = [f"-- {line}" for line in origin], None
    for statement in statements:
        lines.append("")
        if statement.step != step:
            step = statement.step
            lines.append(f"-- step: {step}")
        parameters = json.dumps({"types": statement.types, "values": statement.values})
        lines += ["-- query" if statement.types is None else f"-- execute {parameters}", statement.text.strip()]
    path.write_text("\n".join(lines) + "\n")


def create_schema(connection):
    for statement in (FOLDER / "schema.sql").read_text().split(";\n")[:-1]:
        connection.execute(statement)


def sample_database(server):
    """Creates the sample database on a PostgreSQL server, and returns a connection to it. The superuser is renamed,
    so that objects have the same owner as in picodata."""

    def connect(user, database):
        return psycopg.connect(host=str(server.folder), port=server.port, user=user, dbname=database, autocommit=True)

    with server.connect() as connection:
        connection.execute(f"CREATE DATABASE {DATABASE}")
        connection.execute("CREATE ROLE renamer LOGIN SUPERUSER")
    with connect("renamer", DATABASE) as connection:
        connection.execute(f"ALTER ROLE postgres RENAME TO {USER}")
    connection = connect(USER, DATABASE)
    connection.execute("DROP ROLE renamer")
    create_schema(connection)
    return connection


class Oids:
    """Converts between the OIDs of one database and their names."""

    def __init__(self, connection):
        rows = ((kind, *row) for kind, text in _OBJECTS.items() for row in connection.execute(text))
        self.names = {str(oid): f"<{kind} {name}>" for kind, oid, name in rows if oid >= _FIRST_ASSIGNED_OID}
        self.numbers = {name: oid for oid, name in self.names.items()}

    def to_names(self, text):
        return re.sub(r"\d{5,}", lambda found: self.names.get(found[0], found[0]), text)

    def to_numbers(self, text):
        return re.sub(rf"<({'|'.join(_OBJECTS)}) [^<>]+>", lambda found: self.numbers[found[0]], text)
