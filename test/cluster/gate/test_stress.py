"""`make stress` repeats the new and changed test files, and gives a stall no second chance."""

import subprocess

import pytest

from gate.planted import PlantedSuite

STRESS = ("gate.stress", "--runs=2", "--jobs=0")


@pytest.fixture
def suite(tmp_path):
    suite = PlantedSuite(tmp_path)
    for name in ("same", "changed", "deleted"):
        suite.add_once(name, "pass")
    for command in ("init -q -b main", "add .", "-c user.name=t -c user.email=t commit -q --no-gpg-sign -m first"):
        subprocess.run(["git", *command.split()], cwd=tmp_path, check=True)
    return suite


@pytest.mark.slow
def test_only_new_and_changed_files_are_repeated(suite):
    status, lines = suite.run(*STRESS)
    assert status == 1 and "No test file differs from main" in lines[-1]
    suite.add_once("changed", "print()")
    suite.add_once("new", "pass")
    (suite.folder / "planted/test_deleted.py").unlink()
    assert suite.run(*STRESS)[0] == 0
    assert [suite.runs(name) for name in ("same", "changed", "new")] == [0, 2, 2]


@pytest.mark.slow
def test_a_stall_fails_the_run(suite):
    suite.add_once("new", 'fail_with("TIMEOUT")')
    assert (suite.run(*STRESS)[0], suite.runs("new")) == (1, 1)
