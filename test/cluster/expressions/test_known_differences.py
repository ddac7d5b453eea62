"""A fixed sample of expressions differs from PostgreSQL exactly as the lists in `known/` say."""

import pytest

from expressions import baseline
from expressions.cases import Case
from expressions.comparison import Result, connected
from expressions.session import Outcome
from expressions.verdicts import Verdict, classify

TEN = Outcome("10", "numeric")
OVERFLOW = Outcome(sqlstate="22003")
UNSUPPORTED = Outcome(sqlstate="0A000")


@pytest.fixture(scope="module")
def lists(shared_factory, server):
    with connected(shared_factory, server) as comparison:
        if comparison.theirs.libpq.server_version // 10000 != 15:
            pytest.skip("the lists are for the catalog of PostgreSQL 15")
        return baseline.measure(comparison)


def test_no_difference_is_new(lists):
    if new := [text for differences in lists for text in differences.new()]:
        pytest.fail("\n".join(new), pytrace=False)


def test_each_listed_difference_still_occurs(lists):
    if gone := [text for differences in lists for text in differences.gone()]:
        pytest.fail("\n".join(["Remove these with `python -m expressions --update`:", *gone]), pytrace=False)


@pytest.mark.parametrize(
    ("ours", "theirs", "verdict"),
    [
        (TEN, TEN, Verdict.SAME),
        (OVERFLOW._replace(message="in other words"), OVERFLOW, Verdict.SAME),
        (Outcome("1", "numeric"), TEN, Verdict.VALUE),
        (Outcome(None, "text"), Outcome("", "text"), Verdict.VALUE),
        (Outcome("1.0", "text"), Outcome("1", "text"), Verdict.VALUE),
        (Outcome("10.00", "numeric"), TEN, Verdict.SCALE),
        (Outcome("10", "int4"), TEN, Verdict.TYPE),
        (TEN, OVERFLOW, Verdict.SQLSTATE),
        (OVERFLOW, TEN, Verdict.REFUSED),
        (UNSUPPORTED, OVERFLOW, Verdict.REFUSED),
        (Outcome(sqlstate="XX000"), TEN, Verdict.INTERNAL),
    ],
)
def test_verdicts(ours, theirs, verdict):
    assert classify({"view": (ours, theirs)}) == {"view": verdict}


def test_a_refusal_is_partial_if_another_place_answers():
    assert classify({"view": (TEN, TEN), "index": (UNSUPPORTED, TEN)})["index"] is Verdict.REFUSED_SOMEWHERE


@pytest.mark.parametrize(
    ("wrong_places", "new", "gone"),
    [("view check", 0, 0), ("view", 0, 1), ("", 0, 1), ("view check index", 1, 0), ("view index", 1, 1)],
)
def test_a_list_notices_a_change_in_one_place(tmp_path, wrong_places, new, gone):
    path, case = tmp_path / "list.txt", Case("pi()#1", "pi()", (), "UTC")
    path.write_text(baseline.HEADER + "pi()#1 UTC: v.. *; ... index\n")
    differences = baseline.CaseDifferences(path, ["view", "check", "index"])
    differences.add(case, [Result(case, 0, place, TEN, TEN, Verdict.VALUE) for place in wrong_places.split()])
    assert (len(differences.new()), len(differences.gone())) == (new, gone)
