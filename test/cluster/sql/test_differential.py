"""Random queries from a fixed seed return the same results as PostgreSQL, on one and on three replicasets.

`make differential` runs many more, with other seeds.
"""

import sys

import pytest

from harness import ROOT
from harness.soak import short_and_long

sys.path.insert(0, str(ROOT / "test" / "differential"))
import engines  # noqa: E402
import run  # noqa: E402

SEED = 20160
QUERIES_PER_SCHEMA = 120


@pytest.fixture
def sides(tmp_path):
    started = []
    try:
        started += [engines.Cluster(tmp_path / str(size), size) for size in (3, 1)]
        started.append(engines.Postgres())
        yield started
    finally:
        for side in started:
            side.stop()


@short_and_long("schemas", 1, 3)
def test_random_queries_return_the_same_results_as_postgresql(sides, capsys, schemas):
    *clusters, reference = sides
    tester = run.Tester(SEED, clusters, reference)
    for number in range(schemas):
        tester.schema(f"{SEED}/{number}", QUERIES_PER_SCHEMA)
    assert not tester.differences, capsys.readouterr().out
    assert tester.refused * 20 < tester.asked, "most of the queries were refused, so little was compared"
