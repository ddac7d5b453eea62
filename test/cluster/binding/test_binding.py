"""The binder, its functions and its plans give PostgreSQL's types and values."""

import contextlib

import pytest

from binding import entries, manual, queries, writes
from binding.comparison import ACCEPTED, INTERNAL, OTHER_VALUE, SAME, Comparison
from binding.fuzz import RECORDED
from binding.servers import Binder, Reference, reference_server
from harness import ROOT

WRONG = [INTERNAL, OTHER_VALUE, ACCEPTED]
KNOWN_ENTRIES = {
    # PostgreSQL has it in its grammar.
    "grouping(any): not in PostgreSQL",
    # The binder computes hypothetical-set aggregates from counts.
    *(f"{name}(any): missing" for name in ["cume_dist", "dense_rank", "percent_rank", "rank"]),
    # PostgreSQL compares these as arrays.
    *(f"{name}(int2vector,int2vector): not in PostgreSQL" for name in ["=", "<>"]),
    # The functions behind the casts to a precision.
    *(f"{name}({name},int4): missing" for name in ["interval", "time", "timestamp", "timestamptz"]),
}
DOCUMENTED_WITHOUT_ENTRY = {
    # The binder has its own forms for these.
    *(f"{name}(any)" for name in ["cume_dist", "dense_rank", "percent_rank", "rank"]),
    *(f"text({name})" for name in ["bool", "bpchar", "char", "inet", "name"]),
    "pg_get_keywords()",
    # These are missing.
    "pg_get_catalog_foreign_keys()",
    "pg_settings_get_flags(text)",
}
# In the first, UNION may return 2 or 2.00. In the others, the usual front end stores another type or padding.
OTHER_RESULTS = {"e071", "array_columns", "precedence", "row_assignments"}


@pytest.fixture
def reference(server):
    with server.connect() as connection:
        if connection.pgconn.server_version // 10000 != 15:
            pytest.skip("the table is that of PostgreSQL 15")
        yield Reference(connection)


@pytest.fixture
def expressions(reference):
    with contextlib.closing(Binder()) as binder:
        yield Comparison(binder, reference)


@pytest.fixture
def planned(reference):
    with contextlib.closing(Binder(queries.PROGRAM)) as cluster:
        yield queries.Queries(cluster, reference)


def check(tally, same_share=1):
    """Nothing is wrong. The rest is refused, or fails in another way than in PostgreSQL."""
    assert not tally.report(WRONG), tally.report(WRONG)
    assert tally.counts[SAME] >= same_share * tally.counts.total() > 0, tally.report(tally.differences)


def test_the_table_is_that_of_postgresql(expressions):
    assert set(entries.differences(expressions.binder, expressions.reference)) == KNOWN_ENTRIES


def test_the_functions_of_the_manual_have_entries(expressions):
    documented = manual.overloads(expressions.reference)
    missing = manual.missing(expressions.binder, documented)
    assert len(documented) > 500
    assert missing.pop(None) == DOCUMENTED_WITHOUT_ENTRY
    assert missing.keys() == manual.FEATURES.keys()


@pytest.mark.parametrize("path", RECORDED, ids=lambda path: path.stem)
def test_recorded_answers_are_those_of_postgresql(expressions, path):
    assert expressions.file(path) == path.read_text()


def test_each_signature_with_edge_values(expressions):
    expressions.singles(seed=1, pattern="", rows=20)
    check(expressions, 0.99)


def test_nested_expressions(expressions):
    expressions.nested(seed=1, count=2000)
    check(expressions, 0.99)


def test_writes_of_the_sql_files(expressions):
    # The files leave schemas and roles behind, and another test runs them on the shared server.
    with reference_server() as own:
        comparison = Comparison(expressions.binder, own)
        for path in sorted(writes.FILES.glob("*.slt")):
            writes.compare_file(comparison, path)
    check(comparison, 0.99)


def test_tpch(planned):
    planned.tpch(scale=0.002)
    check(planned)


def test_random_queries(planned):
    planned.random(seed=1, count=300)
    check(planned)
    assert planned.light_counts["binder"] >= 0.9 * planned.light_counts["usual"] > 0


def test_queries_of_the_sql_files(planned):
    for path in sorted((ROOT / "test" / "sql").glob("*.slt")):
        if path.stem not in OTHER_RESULTS:
            planned.file(path)
    check(planned, 0.85)
