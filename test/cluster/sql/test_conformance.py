"""docs/conformance.md matches the SQL tests."""

from tools import conformance


def test_the_sql_conformance_page_is_up_to_date():
    assert conformance.PAGE.read_text() == conformance.page(), "run `make conformance`"


def test_every_feature_is_tested_by_a_statement():
    empty = [name for name, _, ours, _, missing in conformance.sections() if not ours and not missing]
    assert not empty
