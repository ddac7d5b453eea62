"""Random statements from a fixed seed give the same results on both executors and on PostgreSQL.

`make differential` runs many more, with other seeds.
"""

import contextlib
import sys

import pytest

from harness import ROOT, pg
from harness.soak import short_and_long

sys.path.insert(0, str(ROOT / "test" / "differential"))
import definitions  # noqa: E402
import engines  # noqa: E402
from tester import Tester as Comparison  # noqa: E402

SEED = 20160
ANALYTICAL_PER_SCHEMA = 120
SHORT_PER_SCHEMA = 400
FEATURES_PER_SCHEMA = 150
PLANS_PER_SCHEMA = 100
INDEX_QUERIES_PER_SCHEMA = 200


@pytest.fixture(scope="module")
def sides(tmp_path_factory):
    with contextlib.ExitStack() as stack:
        started = []
        for replicasets, executor in (3, "light"), (3, "datafusion"), (1, "datafusion"):
            started.append(engines.Cluster(tmp_path_factory.mktemp(executor), replicasets, executor))
            stack.callback(started[-1].stop)
        reference = engines.Postgres()
        stack.callback(reference.stop)
        yield started, reference


@pytest.mark.slow
@short_and_long("schemas", 1, 3)
def test_random_analytical_queries_return_the_same_results_everywhere(sides, capsys, schemas):
    comparison = Comparison(*sides)
    for number in range(schemas):
        comparison.analytical_schema(f"{SEED}/{number}", ANALYTICAL_PER_SCHEMA)
    assert not comparison.differences, capsys.readouterr().out
    assert comparison.failed.total() * 6 < comparison.statements.total(), comparison.failures


@short_and_long("schemas", 1, 10)
def test_random_short_statements_return_the_same_results_everywhere(sides, capsys, schemas):
    comparison = Comparison(*sides)
    for number in range(schemas):
        comparison.short_schema(f"{SEED}/{number}", SHORT_PER_SCHEMA)
    assert not comparison.differences, capsys.readouterr().out
    assert comparison.failed.total() * 6 < comparison.statements.total(), comparison.failures
    assert comparison.light.total() * 2 > comparison.statements.total(), comparison.light_refusals


@pytest.mark.slow
@short_and_long("schemas", 1, 20)
def test_random_statements_on_further_types_and_indexes_have_the_same_effects_everywhere(sides, capsys, schemas):
    comparison = Comparison(*sides)
    for number in range(schemas):
        comparison.features_schema(f"{SEED}/{number}", FEATURES_PER_SCHEMA)
    assert not comparison.differences, capsys.readouterr().out
    assert comparison.failed.total() * 10 < comparison.statements.total(), comparison.failures
    assert comparison.with_rows.total() * 3 > comparison.statements.total() * 2


@pytest.mark.slow
@short_and_long("schemas", 2, 20)
def test_random_queries_with_a_choice_of_plans_return_the_same_results_everywhere(sides, capsys, schemas):
    comparison = Comparison(*sides)
    for number in range(schemas):
        comparison.plans_schema(f"{SEED}/{number}", PLANS_PER_SCHEMA)
    assert not comparison.differences, capsys.readouterr().out
    assert not comparison.failed, comparison.failures
    assert comparison.light.total() * 2 > comparison.statements.total(), comparison.light_refusals


@pytest.mark.slow
@pytest.mark.long_timers
@pytest.mark.timeout(1800)
@short_and_long("schemas", 1, 150)
def test_random_expressions_have_the_same_values_in_indexes_and_reloaded_definitions(factory, capsys, schemas):
    instance = pg.start(factory.cluster(2), tls=False).wait_balanced()[0]
    with contextlib.closing(definitions.Comparison(instance)) as comparison:
        for number in range(schemas):
            comparison.run_schema(f"{SEED}/{number}", INDEX_QUERIES_PER_SCHEMA)
    counts = comparison.counts
    assert not comparison.differences, capsys.readouterr().out
    assert counts["failed statements"] * 5 < counts["statements"], counts
    assert counts["refused definitions"] * 5 < counts["definitions"], counts
