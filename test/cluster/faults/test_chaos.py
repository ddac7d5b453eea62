"""Faults under load, from fixed seeds. `make chaos` and `make ledger` run for longer, with other seeds."""

import pytest

from harness import network
from harness.soak import short_and_long
from tools import ledger
from tools.chaos import OPERATIONS_PER_S_MIN, random_faults, run


def check(folder, seconds, kind=None, has_tiers=False, **options):
    """Injects faults for at least `seconds`, and until the clients have done enough."""

    def is_enough(report):
        has_moved = report.changes_of_tier and report.changes_of_weight
        return report.acknowledged > OPERATIONS_PER_S_MIN * seconds and report.counts and (has_moved or not has_tiers)

    report = run(folder, random_faults(seconds, kind), has_tiers=has_tiers, is_enough=is_enough, **options)
    print(report)
    assert report.lost == [] and report.invented == []
    assert report.wrong_sums == []
    assert report.wrong_counts == []
    assert report.broken_registers == []
    assert report.errors_from_stops == []
    assert is_enough(report), "too little was done under these faults"


@short_and_long("seconds", 15, 45)
def test_nothing_acknowledged_is_lost_when_instances_die_and_stop(tmp_path, seconds):
    check(tmp_path, seconds, seed=1, with_network=False)


@pytest.mark.slow
@short_and_long("seconds", 12, 45)
def test_nothing_acknowledged_is_lost_in_network_partitions(tmp_path, seconds):
    reason = network.unavailable_reason()
    if reason:
        pytest.skip(reason)
    check(tmp_path, seconds, "partitions", seed=2, with_network=True)


@pytest.mark.slow
@short_and_long("seconds", 20, 45)
def test_no_row_is_lost_duplicated_or_misplaced_while_weights_tiers_and_rules_change(tmp_path, seconds):
    check(tmp_path, seconds, seed=3, with_network=not network.unavailable_reason(), has_tiers=True)


@pytest.mark.slow
def test_each_task_takes_effect_once_under_all_faults(tmp_path):
    print(ledger.run(tmp_path, tasks=1000, seed=1, rate=500))
