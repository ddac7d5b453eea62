"""Runs statements on picodata's PostgreSQL port and on PostgreSQL, and compares the texts of their results."""

import psycopg

from harness import pg


def outcome(connection, text, params=None):
    """Returns the rows as the server's text, or else the command tag, or the SQLSTATE of an error."""
    try:
        cursor = connection.execute(text, params)
    except psycopg.Error as error:
        return error.sqlstate
    result = cursor.pgresult
    if cursor.description is None:
        return cursor.statusmessage
    values = ([result.get_value(row, column) for column in range(result.nfields)] for row in range(result.ntuples))
    return [tuple(None if value is None else value.decode() for value in row) for row in values]


class Sessions:
    """A session on each server, in autocommit mode."""

    def __init__(self, instance, server):
        self.ours = pg.connect(instance, prepare_threshold=None)
        self.theirs = psycopg.connect(
            host=str(server.folder), port=server.port, user="postgres", autocommit=True, prepare_threshold=None
        )

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.ours.close()
        self.theirs.close()

    def run(self, *texts):
        """Runs statements that must succeed."""
        for text in texts:
            self.ours.execute(text)
            self.theirs.execute(text)

    def differences(self, statements):
        """Runs statements, each a text or a text with parameters, and describes those whose outcomes differ."""
        found = []
        for statement in statements:
            statement = (statement,) if isinstance(statement, str) else statement
            ours, theirs = outcome(self.ours, *statement), outcome(self.theirs, *statement)
            if ours != theirs:
                found.append(f"{statement}\n  picodata:   {ours}\n  PostgreSQL: {theirs}")
        return "\n".join(found)

    def compare(self, statements):
        differences = self.differences(statements)
        assert not differences, differences
