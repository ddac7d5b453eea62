"""`make test` leaves out only the slow tests and the unsampled cases, and `make test-all` leaves out neither."""

import re
import shlex
import subprocess

import pytest

from gate.planted import PlantedSuite
from harness import ROOT

TESTS = """
def test_usual(): pass

@pytest.mark.slow
def test_slow(): pass

@pytest.mark.soak
def test_long(): pass

@pytest.mark.sampled(every=3)
@pytest.mark.parametrize("number", range(4))
def test_first(number): pass

@pytest.mark.sampled(every=3)
@pytest.mark.parametrize("number", range(2))
def test_second(number): pass
"""
QUICK = {"usual", "first[0]", "first[3]", "second[0]"}
SLOW = {"slow", "first[1]", "first[2]", "second[1]"}


@pytest.mark.parametrize(("goal", "expected"), [("test", QUICK), ("test-all", QUICK | SLOW)])
def test_make_selects_tests_by_their_markers(tmp_path, goal, expected):
    # The other parts of the goal are replaced by a `make` that only prints the commands of `test-cluster`.
    words = ["make", "-s", "-C", ROOT, "-o", "deps-tests", "-o", "build-tests", goal, "MAKE=make -n", "TEST="]
    commands = subprocess.run(words, check=True, capture_output=True, text=True).stdout
    [arguments] = re.findall(r"-m gate -n \d+ (.*)", commands)
    suite = PlantedSuite(tmp_path)
    suite.add("a", TESTS)
    _, lines = suite.run("pytest", "--collect-only", *shlex.split(arguments))
    assert {line.partition("::test_")[2] for line in lines if "::" in line} == expected
