"""Statements that have waited for locks, in cases that the scenarios of test_isolation.py cannot express."""

import pytest

from harness.transactions import values
from harness.waiting import wait_until


@pytest.mark.parametrize(("action", "count"), [("NOTHING", 1), ("UPDATE SET v = labels.v + 1", 7)])
def test_an_upsert_waits_for_any_number_of_inserts_of_its_keys(db, connect, action, count):
    columns = "site INT, id INT, name INT, v INT, PRIMARY KEY (site, id), UNIQUE (site, name)"
    db.sql(f"CREATE TABLE IF NOT EXISTS labels ({columns}) DISTRIBUTED BY (site)")
    db.sql("DELETE FROM labels")
    upserter, others = connect(), [connect().begin() for _ in range(6)]
    for n, other in enumerate(others):
        other.sql("INSERT INTO labels VALUES (1, ?, ?, 0)", n, n)
    rows = values([(1, 100 + n, n, 0) for n in range(7)])
    upsert = upserter.start(upserter.sql, f"INSERT INTO labels VALUES {rows} ON CONFLICT (site, name) DO {action}")
    for other in others:
        wait_until(lambda it=other: db.sql("SELECT 1 FROM _pico_lock WHERE blocked_by = ?", it.handle), "the wait")
        other.sql("COMMIT")
    assert upsert() == count
    assert db.sql("SELECT count(*), sum(v) FROM labels") == [[7, count - 1]]
