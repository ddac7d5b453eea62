"""Times of day in parameters are read as PostgreSQL reads them."""

import pytest

FRACTIONS = ["10:00:00.0000005", "10:00:00.0000015", "10:00:00.1234565", "10:00:00.1234575", "10:00:00.12345650001"]


@pytest.mark.parametrize("clock", [*FRACTIONS, "10:20.5", "59:59.25", "10:20"])
@pytest.mark.parametrize(("name", "date"), [("time", ""), ("timestamp", "2024-01-02 "), ("timestamptz", "2024-01-02 ")])
def test_a_fraction_belongs_to_the_seconds_and_is_rounded_alike(both, name, date, clock):
    both.run(f"SELECT $1::{name} AS x", date + clock)
    assert both.sync()[-2] == "C SELECT 1"


@pytest.mark.parametrize("text", ["2024-01-02 10:00", "x 10:00", "10:00 11:00", "2024-13-45 10:00"])
def test_only_a_date_may_precede_a_time(both, text):
    both.run("SELECT $1::time AS x", text)
    both.sync()
