"""Runs files of PostgreSQL's regression tests on PostgreSQL and on picodata, and compares them statement by statement.

python -m tools.regression_files FOLDER [NAME ...]     FOLDER is src/test/regress/sql of PostgreSQL 15's sources

A statement that picodata refuses is undone in PostgreSQL, so that both keep the same tables and rows. After each write
and each end of a transaction, all tables must have the same rows. A table that stays different is reported once.
With --port, which triggers.sql needs, they go through the PostgreSQL port, and writes must send the same messages.

Each file also runs whole on a second PostgreSQL. The reported share is that of the statements which succeed there, so
one that fails only because an earlier one was refused counts against picodata.
"""

import argparse
import collections
import contextlib
import pathlib
import re
import sys

from harness import postgres
from tools.postgres_suites.sessions import (
    END,
    WRITE,
    OnPicodata,
    OnPostgres,
    WithMessages,
    is_chained,
    kind_of,
    on_port,
    running_cluster,
)
from tools.postgres_suites.text import PARTITIONS, Adaptation, adapt, split, starts_with

FILES = ("foreign_key", "transactions", "constraints", "insert_conflict")
ADAPTATIONS = [
    *PARTITIONS,
    Adaptation("no EXPLAIN", r"^EXPLAIN\b.*"),
    Adaptation("no SHOW", r"^SHOW\b.*"),
    Adaptation("no system columns", r"\btableoid::[\w.]+, ?| RETURNING tableoid::\w+$|^SELECT .*\bxmin\b.*"),
    Adaptation("no queries of system catalogs", r"^SELECT .* FROM (pg_catalog\.)?pg_(constraint|class)\b.*"),
    Adaptation("no test of the grammar of DEFAULT", r"^(CREATE|DROP) TABLE error_tbl\b.*"),
    Adaptation("functions are STABLE, since a statement never sees its own changes", r" volatile$", " stable"),
    Adaptation("no COPY", r"^COPY\b(?!.*\$rows\$$).*"),
    Adaptation("a whole row becomes JSON, not text", r"\b((new|old)_table)::text", r"to_json(\1)::text"),
    Adaptation("no random rows", r"\bstring_agg\(random\(\)::text", "string_agg(0.123456789::text"),
    Adaptation("uuid instead of inet and cidr", r"\b(inet|cidr)\b", "uuid"),
    Adaptation("one schema", r"(?<=\S) (CREATE TABLE (?!.*\$\$))", r"; \1"),
    Adaptation("one schema", r"\bfkpart\d+\.|^CREATE SCHEMA \w+|^(SET|RESET) search_path.*"),
    *PARTITIONS,
]
WITHOUT_SESSION = [Adaptation("a temporary table is a plain one", r"^CREATE TEMP(ORARY)? TABLE", "CREATE TABLE")]
SCHEMA_CHANGE = "CREATE|ALTER|DROP|TRUNCATE|COMMENT"
# If these differ, so does the reason for which an application would handle the error.
DATA_ERRORS = {"FOREIGN_KEY_VIOLATION", "DUPLICATE_KEY", "NULL_VIOLATION", "CHECK_VIOLATION", "TRANSACTION_ABORTED"}
AGREEMENTS = SAME, SAME_ERROR, BOTH_REJECT, NO_TABLE = "same", "same error", "both reject", "no such table"
GAPS = AFTER_REFUSAL, REFUSED, REORDERED = "after a refusal", "refused", "reordered"
# LENIENT: picodata accepts a statement that PostgreSQL rejects.
DIFFERENCES = LENIENT, WRONG = "LENIENT", "WRONG"
VERDICTS = (*AGREEMENTS, *GAPS, *DIFFERENCES)


def statements_of(path, used, *, is_on_port):
    """Leaves out the commands of psql."""
    replacement = r"\1 $rows$\2$rows$;" if is_on_port else r"\1;"
    text = re.sub(r"(?ims)(FROM stdin[^;\n]*);?[^\n]*\n(.*?)^\\\.$", replacement, path.read_text())
    text = re.sub(r"(?m)^\\.*", "", text).replace("\\;", ";")
    return adapt(split(text), ADAPTATIONS if is_on_port else ADAPTATIONS + WITHOUT_SESSION, used)


def is_refusal(statement, outcome):
    """An error that is not about the rows counts as a refusal, unless PostgreSQL has one too."""
    is_about_rows = kind_of(outcome) in DATA_ERRORS or starts_with(END, statement)
    return kind_of(outcome) is not None and (is_chained(statement) or not is_about_rows)


def differ_in_ties(statement, expected, found):
    """Whether a query with one sort key has returned the same rows, with the same order of their first column."""
    if not (isinstance(expected, list) and isinstance(found, list) and re.search(r"(?i)ORDER BY \w+$", statement)):
        return False
    has_same_rows = sorted(expected, key=repr) == sorted(found, key=repr)
    return has_same_rows and [row[0] for row in expected] == [row[0] for row in found]


class Comparison:
    def __init__(self, theirs, ours):
        self.theirs, self.ours = theirs, ours
        self.is_on_port = isinstance(ours, WithMessages)
        # Whether the open transaction is aborted only because picodata has refused a statement.
        self.is_after_refusal = False
        # The rows in both databases that were last reported as different, by table.
        self.reported = {}

    def on_both(self, statement):
        return self.theirs.run(statement), self.ours.run(statement)

    def drop_tables(self):
        self.on_both("ROLLBACK")
        views = self.theirs.sql("SELECT viewname FROM pg_views WHERE schemaname = 'public'")
        for (view,) in views:
            self.on_both(f'DROP VIEW IF EXISTS "{view}" CASCADE')
        for table in self.theirs.tables():
            self.on_both(f'DROP TABLE IF EXISTS "{table}" CASCADE')

    def try_in_postgres(self, statement):
        """Returns the outcome of a statement that has failed in picodata, and leaves PostgreSQL in the same state."""
        if self.theirs.is_open():
            outcome = None if starts_with(END, statement) else self.theirs.run(statement)
            self.theirs.run("SELECT 1 / 0")
            return outcome
        if starts_with("SAVEPOINT", statement):
            return self.theirs.run(statement)
        self.theirs.run("BEGIN")
        outcome = self.theirs.run(statement)
        self.theirs.run("ROLLBACK")
        return outcome

    def run(self, statement):
        """Returns the verdict and both outcomes."""
        if starts_with("DROP SCHEMA", statement):
            self.drop_tables()
        is_writable = self.theirs.is_open() and self.theirs.run("SHOW transaction_read_only") == [["off"]]
        if is_writable and starts_with(SCHEMA_CHANGE, statement):
            # In picodata a schema change ends the transaction.
            expected, found = self.on_both("COMMIT")
            result = self.compare(statement) if expected == found else (WRONG, expected, found)
            self.on_both("BEGIN")
            return result
        return self.compare(statement)

    def compare(self, statement):
        self.is_after_refusal &= self.theirs.is_aborted()
        found = self.ours.run(statement)
        is_refused = is_refusal(statement, found)
        expected = self.try_in_postgres(statement) if is_refused else self.theirs.run(statement)
        if self.is_after_refusal and kind_of(expected) and kind_of(found):
            return AFTER_REFUSAL, expected, found
        if is_refused and not kind_of(expected):
            self.is_after_refusal = self.theirs.is_open()
            return REFUSED, expected, found
        if is_refused and expected != found:
            return REFUSED if kind_of(expected) in DATA_ERRORS else BOTH_REJECT, expected, found
        if kind_of(expected) and not kind_of(found) and kind_of(expected) not in DATA_ERRORS:
            return LENIENT, expected, found
        if expected != found:
            return REORDERED if differ_in_ties(statement, expected, found) else WRONG, expected, found
        if kind_of(found):
            return NO_TABLE if kind_of(found) == "NO_SUCH_TABLE" else SAME_ERROR, expected, found
        is_write = starts_with(f"{WRITE}|TRUNCATE|MERGE|WITH|COPY", statement)
        messages = (self.theirs.messages, self.ours.messages) if self.is_on_port and is_write else ([], [])
        if is_write or starts_with(f"{END}|ROLLBACK", statement):
            for table in self.theirs.tables():
                rows = self.on_both(f'SELECT * FROM "{table}"')
                if rows[0] != rows[1] and self.reported.get(table) != rows:
                    self.reported[table] = rows
                    return WRONG, (table, rows[0]), (table, rows[1])
        if messages[0] != messages[1]:
            return REORDERED if sorted(messages[0]) == sorted(messages[1]) else WRONG, *messages
        return SAME, expected, found


def run_file(comparison, whole, path, is_verbose):
    """Prints the report of a file, and returns the number of wrong answers."""
    counts, refusals, adaptations = collections.Counter(), collections.defaultdict(list), set()
    print(path.name)
    statements = statements_of(path, adaptations, is_on_port=comparison.is_on_port)
    # The files expect this of their database, and create tables as other users.
    whole.run("GRANT ALL ON SCHEMA public TO PUBLIC")
    validity, accepted = [not kind_of(whole.run(statement)) for statement in statements], 0
    for statement, is_valid in zip(statements, validity, strict=True):
        verdict, expected, found = comparison.run(statement)
        counts[verdict] += 1
        accepted += is_valid and not kind_of(found)
        if verdict == REFUSED:
            refusals[f"{found.kind}: {found.message.splitlines()[0][:150]}"].append(statement)
        if verdict in DIFFERENCES or is_verbose:
            print(f"  {verdict}: {statement}", flush=True)
        if verdict in DIFFERENCES or (is_verbose and expected != found):
            print(f"    PostgreSQL: {str(expected)[:400]}\n    picodata: {str(found)[:400]}")
    for message, refused in sorted(refusals.items()):
        print(f"  refused {len(refused)}: {message}\n    {refused[0][:200]}")
    print(f"  adaptations: {'; '.join(sorted(adaptations))}; a schema change commits and begins a new transaction")
    print(f"  {counts.total()} statements: {', '.join(f'{counts[verdict]} {verdict}' for verdict in VERDICTS)}")
    print(f"  accepted {accepted} of the {sum(validity)} statements that succeed in PostgreSQL")
    return counts[WRONG]


def run_on_new_servers(path, options):
    """The files leave functions, types and temporary tables behind, whose names other files use too."""
    theirs, ours = (WithMessages, on_port) if options.port else (OnPostgres, OnPicodata)
    with contextlib.ExitStack() as stack:
        server, second = postgres.Server(), postgres.Server()
        stack.callback(server.stop)
        stack.callback(second.stop)
        comparison = Comparison(theirs(server.start()), ours(stack.enter_context(running_cluster(2))[0]))
        return run_file(comparison, theirs(second.start()), path, options.verbose)


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("folder", type=pathlib.Path)
    parser.add_argument("names", nargs="*", default=FILES, help=f"of the files; by default {', '.join(FILES)}")
    parser.add_argument("--verbose", action="store_true", help="print each statement with its verdict")
    parser.add_argument("--port", action="store_true", help="use the PostgreSQL port instead of IPROTO")
    options = parser.parse_args()
    wrong = sum(run_on_new_servers(options.folder / f"{name}.sql", options) for name in options.names)
    return 1 if wrong else 0


if __name__ == "__main__":
    sys.exit(main())
