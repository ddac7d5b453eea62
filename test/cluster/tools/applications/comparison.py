"""Runs one application on picodata and on two PostgreSQL servers, and gives each statement a verdict.

The *complete* PostgreSQL gets every statement. The *reduced* one keeps only those that picodata accepts, so it has the
tables and rows that picodata must have. A statement that fails there, but not on the complete one, depends on an
earlier statement that picodata has refused.
"""

import collections
import contextlib
import re
from typing import NamedTuple

from tools.applications.clients import Failure, Libpq, Psql
from tools.applications.script import Statement, split
from tools.applications.values import Values

VERDICTS = ("same", "fails in both", "refused by name", "dependent", "reordered", "OTHER")
SAME, FAILS_IN_BOTH, BY_NAME, DEPENDENT, REORDERED, OTHER = VERDICTS
# The features that picodata does not mean to have, as its errors name them.
EXCLUDED_FEATURES = re.compile(
    r"full-text search|tsvector_update|partitioning|inheritance|row-level security|materialized view|extension", re.I
)
# The SQLSTATEs of an unsupported feature and of a missing function.
REFUSALS = {"0A000", "42883"}
ACTIVE_TRANSACTION = "25001"
TABLES = """SELECT schemaname, tablename FROM pg_catalog.pg_tables
    WHERE schemaname NOT IN ('pg_catalog', 'information_schema') AND schemaname NOT LIKE 'pg_temp%'"""


class Servers(NamedTuple):
    """Something for each of the three servers: libpq's parameters, or a client."""

    complete: object
    reduced: object
    ours: object


class Finding(NamedTuple):
    verdict: str
    statement: Statement
    detail: str = ""
    # Whether the complete PostgreSQL has returned or changed a row.
    has_rows: bool = False


class Tables(NamedTuple):
    count: int
    rows_count: int
    # The descriptions of the tables that differ, by name.
    differences: dict[str, str]


class Report(NamedTuple):
    schema: list[Finding]
    loaded: Tables
    queries: list[Finding]
    afterwards: Tables

    def has_unexplained_differences(self):
        verdicts = {finding.verdict for finding in self.schema + self.queries}
        return OTHER in verdicts or bool(self.loaded.differences or self.afterwards.differences)


def count_verdicts(findings):
    return collections.Counter(finding.verdict for finding in findings)


def _sql(client, text):
    return client.run(Statement(0, text))


def _try_and_undo(client, statement):
    """Returns the outcome of a statement, and leaves PostgreSQL as if it had failed."""
    began = _sql(client, "SAVEPOINT attempt")
    is_in_block = not isinstance(began, Failure) or began.sqlstate != "25P01"
    if not is_in_block:
        _sql(client, "BEGIN")
    outcome = client.run(statement)
    _sql(client, "SELECT 1 / 0" if is_in_block else "ROLLBACK")
    return outcome


def _judge(clients, statement, values):
    complete, found = clients.complete.run(statement), clients.ours.run(statement)
    has_rows = not isinstance(complete, Failure) and re.search(r" [1-9]\d*$", complete.tag) is not None

    def finding(verdict, detail=""):
        return Finding(verdict, statement, str(detail), has_rows)

    if isinstance(found, Failure):
        expected = _try_and_undo(clients.reduced, statement)
        if found.sqlstate in REFUSALS and EXCLUDED_FEATURES.search(found.message):
            return finding(BY_NAME, found)
        if isinstance(complete, Failure):
            is_same = complete.sqlstate == found.sqlstate or not complete.sqlstate.startswith("23")
            return finding(FAILS_IN_BOTH, complete) if is_same else finding(OTHER, f"{found}, not {complete}")
        is_dependent = isinstance(expected, Failure) and expected.sqlstate != ACTIVE_TRANSACTION
        return finding(DEPENDENT, expected) if is_dependent else finding(OTHER, found)
    expected = clients.reduced.run(statement)
    if isinstance(expected, Failure):
        return finding(OTHER, f"accepted, but PostgreSQL fails: {expected}")
    if difference := values.difference(expected, found):
        return finding(OTHER, difference)
    is_ordered = re.search(r"(?i)\bORDER\s+BY\b", _without_parentheses(statement.text))
    return finding(REORDERED if is_ordered and values.rows(expected) != values.rows(found) else SAME)


def _without_parentheses(text):
    count = 1
    while count:
        text, count = re.subn(r"\([^()]*\)", "", text)
    return text


@contextlib.contextmanager
def _connected(client_class, servers):
    with contextlib.ExitStack() as stack:
        yield Servers(*(stack.enter_context(contextlib.closing(client_class(server))) for server in servers))


def _run_script(client_class, servers, text, values):
    with _connected(client_class, servers) as clients:
        return [_judge(clients, statement, values) for statement in split(text)]


def _compare_tables(servers, values):
    with _connected(Libpq, servers) as clients:
        names = sorted({*_sql(clients.reduced, TABLES).rows, *_sql(clients.ours, TABLES).rows})
        differences, rows_count = {}, 0
        for parts in names:
            name = ".".join('"{}"'.format(part.replace('"', '""')) for part in parts)
            expected, found = (_sql(client, f"SELECT * FROM {name}") for client in (clients.reduced, clients.ours))
            if isinstance(expected, Failure) or isinstance(found, Failure):
                differences[name] = str(expected if isinstance(expected, Failure) else found)
                continue
            rows_count += len(expected.rows)
            if difference := values.difference(expected, found):
                differences[name] = difference
        return Tables(len(names), rows_count, differences)


def compare(folder, servers):
    """Runs the files of an application's folder on three empty databases."""
    schema, queries_file = (folder / "schema.sql").read_text(), folder / "queries.sql"
    queries = queries_file.read_text() if queries_file.exists() else ""
    values = Values(schema + queries)
    findings = _run_script(Psql, servers, schema, values)
    loaded = _compare_tables(servers, values)
    if not queries:
        return Report(findings, loaded, [], loaded)
    return Report(findings, loaded, _run_script(Libpq, servers, queries, values), _compare_tables(servers, values))
