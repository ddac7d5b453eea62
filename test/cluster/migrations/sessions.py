"""Helpers for the tests of table locks and of schema changes in transactions."""

import psycopg

from harness import pg, wait_until

USER_SPACES = """
    local names = {}
    for _, space in box.space._space:pairs(1024, {iterator = 'GE'}) do
        if space.id < 500000000 then table.insert(names, space.name) end
    end
    return names"""


def connect(instance, **options):
    return pg.connect(instance, options="-c picodata.autocommit_before_ddl=off", **options)


def sqlstate(connection, text):
    """None if the statement succeeds."""
    try:
        connection.execute(text)
    except psycopg.Error as error:
        return error.sqlstate or "disconnected"
    return None


def wait_nothing_left(cluster):
    """Waits until there is no lock, and no space without a table."""
    with connect(cluster.running()[0]) as connection:
        wait_until(lambda: not connection.execute("TABLE pg_locks").fetchall(), "the end of all locks")

    def has_only_tables(instance):
        return set(instance.eval(USER_SPACES)[0]) == {name for [name] in instance.sql("SELECT name FROM _pico_table")}

    for instance in cluster.running():
        cluster.wait_on(instance, has_only_tables, "uncommitted spaces to be dropped")
