"""Runs the same statements on picodata and on PostgreSQL, and compares the texts of their results."""

import contextlib

import psycopg

from harness import pg, postgres


@contextlib.contextmanager
def sessions(instance, server):
    """A connection to an instance, and one to PostgreSQL."""
    with pg.connect(instance) as ours, server.connect("compared") as theirs:
        yield ours, theirs


def execute_in_both(pair, script):
    """Runs statements that must succeed. PostgreSQL gets them without picodata's clauses."""
    for statement in script.split(";\n"):
        pair[0].execute(statement.encode())
        postgres.run(pair[1], statement)


def outcome(connection, text, params=None, binary=False):
    """The bytes of each value of the result, or the SQLSTATE."""
    try:
        result = connection.execute(text, params, binary=binary).pgresult
    except psycopg.Error as error:
        assert error.sqlstate, error
        return error.sqlstate
    return [[result.get_value(row, column) for column in range(result.nfields)] for row in range(result.ntuples)]


def assert_same(pair, statements):
    """Each statement is a text, or a tuple of the arguments of `outcome`."""
    differences = []
    for statement in statements:
        arguments = [statement] if isinstance(statement, str) else statement
        ours, theirs = (outcome(connection, *arguments) for connection in pair)
        if ours != theirs:
            differences.append(f"{statement}: {ours}, but PostgreSQL gives {theirs}")
    assert not differences, "\n".join(differences)
