"""A short run of TPC-C under faults, and its checks on wrong data. `make chaos-tpcc` runs for longer."""

import collections
import types

import pytest

from tools import constraint_load, tpcc_chaos, tpcc_load


@pytest.mark.parametrize(
    ("rows", "faults"),
    [
        ([("parents", 1, 0), ("far", 0, 1), ("nulled", 0, None), ("uniques", 1, 5)], 0),
        ([("kinds", 1, 0), ("far", 0, 1)], 1),
        ([("uniques", 1, 5), ("uniques", 2, 5)], 1),
        ([("parents", 1, 0), ("parents", 1, 0)], 1),
    ],
)
def test_orphans_and_duplicates_are_noticed(rows, faults):
    assert len(list(constraint_load.faults_in(rows))) == faults


@pytest.mark.parametrize(("stored", "violations"), [("la", 0), ("lad", 0), ("ld", 1), ("lax", 1), ("laa", 1)])
def test_lost_and_invented_effects_are_noticed(monkeypatch, stored, violations):
    """The effect l was loaded, a is acknowledged, and d is in doubt."""
    monkeypatch.setattr(tpcc_load, "stored_effects", collections.Counter)
    terminal = types.SimpleNamespace(acknowledged=collections.Counter("a"), in_doubt=collections.Counter("d"))
    assert len(list(tpcc_load.check_effects(stored, collections.Counter("l"), [terminal]))) == violations


@pytest.mark.slow
def test_tpcc_and_constraints_hold_through_faults_in_commits_and_a_move(tmp_path):
    assert tpcc_chaos.run(tmp_path, seed=1, kinds=["commits", "moves", "commits"], pause_ms=1) == []
