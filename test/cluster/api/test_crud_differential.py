"""Random requests from a fixed seed return the same results through `picodata.crud` as through SQL.

`make random-crud` runs many more, with other seeds.
"""

import sys

import pytest

from harness import ROOT

sys.path.insert(0, str(ROOT / "test" / "differential"))
import crud  # noqa: E402

SEED = 20161
REQUESTS = 2000


@pytest.mark.long_timers
def test_random_crud_requests_match_their_sql_equivalents(factory, capsys):
    cluster = factory.cluster(2).start().wait_balanced()
    tester = crud.Tester(SEED, cluster)
    try:
        tester.run(REQUESTS)
    finally:
        assert not tester.differences, capsys.readouterr().out
    assert tester.refused * 3 < tester.asked, "most of the requests were refused, so little was compared"
