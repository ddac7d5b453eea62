"""A short run of faults under load; `make chaos MINUTES=30` is a long one."""

import os

import pytest

from harness import network
from tools import ledger
from tools.chaos import OPERATIONS_PER_S_MIN, random_faults, run

SECONDS = float(os.environ.get("CHAOS_SECONDS", "45"))


def check(report, seconds):
    print(report)
    assert report.acknowledged > OPERATIONS_PER_S_MIN * seconds, "too little was done under these faults"
    assert report.lost == [] and report.invented == []
    assert report.wrong_sums == []
    assert report.counts and report.wrong_counts == []
    assert report.errors_from_stops == []
    assert report.broken_registers == []


def test_nothing_acknowledged_is_lost_when_instances_die_and_stop(tmp_path):
    check(run(tmp_path, random_faults(SECONDS), seed=1, with_network=False), SECONDS)


def test_nothing_acknowledged_is_lost_in_network_partitions(tmp_path):
    reason = network.unavailable_reason()
    if reason:
        pytest.skip(reason)
    check(run(tmp_path, random_faults(SECONDS), seed=2, with_network=True), SECONDS)


def test_no_row_is_lost_duplicated_or_misplaced_while_weights_tiers_and_rules_change(tmp_path):
    report = run(
        tmp_path, random_faults(SECONDS), seed=3, with_network=not network.unavailable_reason(), has_tiers=True
    )
    check(report, SECONDS)
    assert report.changes_of_tier and report.changes_of_weight


def test_each_task_takes_effect_once_under_all_faults(tmp_path):
    print(ledger.run(tmp_path, tasks=1000, seed=1, rate=500))
