"""Runs a script of statements on picodata and on PostgreSQL, and compares each outcome and the resulting tables."""

import itertools
import re

from harness.transactions import ends_transaction, is_error

_NUMBERS = itertools.count(1)


def compare(session, reference, script):
    """Statements end with a semicolon. One that starts with `!` must fail, and any other must succeed.

    The tables are named p, c and g. Each script gets its own, so none has to be dropped.
    """
    script = re.sub(r"\b[pcg]\b", rf"\g<0>{next(_NUMBERS)}", script)
    tables, is_open = [], False
    for step in filter(None, map(str.strip, script.split(";"))):
        text = " ".join(step.removeprefix("!").split())
        expected = reference.comparable(text)
        assert is_error(expected) == step.startswith("!"), (step, expected)
        found = session.comparable(text)
        # A schema change that existing rows violate is undone, and has a code of its own.
        is_undone = is_error(expected) and found == "SCHEMA_ABORTED" and text.startswith(("CREATE", "ALTER"))
        assert found == expected or is_undone, (text, found, expected)
        tables += re.findall(r"^CREATE TABLE (\w+)", text)
        is_open = text == "BEGIN" or (is_open and not ends_transaction(text))
        if not is_open and re.match("UPDATE|DELETE|COMMIT|INSERT.*ON CONFLICT", text):
            _compare_tables(session, reference, tables, text)
    _compare_tables(session, reference, tables, "the end")


def _compare_tables(session, reference, tables, after):
    for text in (f"SELECT * FROM {table}" for table in tables):
        assert session.comparable(text) == reference.comparable(text), (text, after)
