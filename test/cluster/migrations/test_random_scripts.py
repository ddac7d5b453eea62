"""Random migrations have PostgreSQL's results, catalog and rows."""

import os

import pytest

from harness import pg_text
from harness.soak import short_and_long
from migrations.scripts import Comparison
from migrations.sessions import connect, wait_nothing_left

SEED = os.environ.get("PICODATA_TEST_SEED", "1")
SCRIPTS_PER_ROUND = 5


@pytest.mark.slow
@pytest.mark.timeout(14_400)
@short_and_long("rounds", 8, 4_000)
def test_random_scripts_agree_with_postgresql(cluster, server, rounds):
    with server.connect("scripts") as theirs:
        for number in range(rounds):
            with connect(cluster[number % len(cluster)]) as ours:
                pg_text.register(ours.adapters)
                comparison = Comparison(ours, theirs, f"{SEED}/{number}")
                comparison.reset()
                for _ in range(SCRIPTS_PER_ROUND):
                    comparison.run_script()
    wait_nothing_left(cluster)
    cluster.wait_one_schema()
