"""The run of the previous release's tests accepts exactly the listed differences."""

from tools.previous_release.differences import Expected, compare, read_listed

LISTED = {"a.slt:7": Expected("no error"), "test_b.py::test_c": Expected("KeyError")}


def problems(failures, ran=(), skipped=(), is_whole=False):
    return [text.splitlines()[0] for text in compare(LISTED, failures, ran, skipped, is_whole)]


def test_a_failure_must_be_listed_with_its_text():
    known = ("a.slt:7", "no error was raised")
    assert problems([known], ["a.slt"]) == []
    assert problems([known, ("a.slt:9", "no error was raised")], ["a.slt"]) == ["UNLISTED a.slt:9"]
    assert problems([("a.slt:7", "refused"), known], ["a.slt"]) == ["UNLISTED a.slt:7"]


def test_an_entry_is_stale_if_its_test_passes_or_does_not_exist():
    assert problems([], ["a.slt"]) == ["STALE a.slt:7"]
    assert problems([], ["test_b.py::test_c"]) == ["STALE test_b.py::test_c"]
    assert problems([], skipped=["test_b.py::test_c"], is_whole=True) == ["STALE a.slt:7"]


def test_an_intermittent_failure_need_not_occur():
    assert compare({"test_d": Expected("late", is_intermittent=True)}, [], ["test_d"], [], is_whole=True) == []


def test_the_list_names_records_and_tests():
    assert [name for name in read_listed() if ".slt:" not in name and ".py::test_" not in name] == []
