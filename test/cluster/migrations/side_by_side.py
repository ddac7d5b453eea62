"""Runs a fixed script here and on PostgreSQL: by single statements, and in a transaction that first is rolled back."""

import pytest

from harness import pg_text
from migrations.scripts import outcome
from migrations.sessions import connect, wait_nothing_left

in_both_modes = pytest.mark.parametrize("in_transaction", [False, True], ids=["alone", "in_transaction"])

OWN = "JOIN pg_namespace n ON n.oid = c.relnamespace AND nspname = 'side'"
TABLES = f"SELECT relname::text FROM pg_class c {OWN} WHERE relkind IN ('r', 'v')"
DEFINITIONS = [
    f"""SELECT relname::text, attname::text, attnum, format_type(atttypid, atttypmod), attnotnull, attidentity::text
    FROM pg_attribute JOIN pg_class c ON c.oid = attrelid {OWN}
    WHERE relkind = 'r' AND attnum > 0 AND NOT attisdropped""",
    f"""SELECT conname::text, convalidated, pg_get_constraintdef(k.oid)
    FROM pg_constraint k JOIN pg_class c ON c.oid = conrelid {OWN} WHERE contype <> 'c'""",
    f"SELECT relname::text, indisunique, indisvalid FROM pg_index JOIN pg_class c ON c.oid = indexrelid {OWN}",
]


class Pair:
    def __init__(self, ours, theirs):
        self.ours, self.theirs = ours, theirs

    def run(self, line):
        """A statement must succeed, unless its line ends with `-- SQLSTATE`."""
        text, _, state = line.partition(" -- ")
        ours, theirs = outcome(self.ours, text), outcome(self.theirs, text)
        assert (theirs[1] if theirs[0] == "error" else "") == state, f"{text}: PostgreSQL has {theirs}"
        assert ours[:2] == theirs[:2], f"{text}: {ours} != {theirs}"

    def run_lines(self, script, in_transaction=False):
        for line in script.strip().splitlines():
            needs_savepoint = in_transaction and " -- " in line
            for text in ["SAVEPOINT s", line, "ROLLBACK TO s"] if needs_savepoint else [line]:
                self.run(text)
        self.compare_state()

    def compare_state(self):
        for text in [*DEFINITIONS, *(f"SELECT * FROM {name}" for (name,) in self.theirs.execute(TABLES))]:
            self.run(text)


def compare(cluster, server, script, in_transaction):
    """`script` has a statement on each line: the setup, the migration and its checks, with empty lines between."""
    setup, migration, checks = script.split("\n\n")
    with server.connect("side") as theirs, connect(cluster[1]) as ours:
        pg_text.register(ours.adapters)
        for text in "DROP SCHEMA IF EXISTS side CASCADE", "CREATE SCHEMA side", "SET search_path = side":
            ours.execute(text)
        pair = Pair(ours, theirs)
        pair.run_lines(setup)
        if in_transaction:
            for text, ending in (f"{migration}\n{checks}", "ROLLBACK"), (migration, "COMMIT"):
                pair.run("BEGIN")
                pair.run_lines(text, in_transaction)
                pair.run_lines(ending)
        else:
            pair.run_lines(migration)
        pair.run_lines(checks)
    wait_nothing_left(cluster)
