"""A change of a primary key that has waited for its row reports no error about the row's earlier values."""

import pytest

from harness.transactions import outcome, wait_blocked

STATEMENTS = {
    "update": "UPDATE t SET id = {new} WHERE id = {old}",
    "merge": "MERGE INTO t USING (SELECT {old} AS k) s ON id = k WHEN MATCHED THEN UPDATE SET id = {new}",
}


@pytest.mark.parametrize("form", STATEMENTS)
def test_the_second_of_two_equal_changes_of_a_key_finds_no_row(db, keys, connect, form):
    change = STATEMENTS[form].format(old=keys[0], new=keys[3])
    holder, waiter = connect().begin(), connect()
    holder.sql(change)
    waited = waiter.start(waiter.sql, change)
    wait_blocked(db)
    holder.sql("COMMIT")
    assert waited() == 0
    assert db.sql("SELECT id, v FROM t ORDER BY id") == [[keys[1], 20], [keys[3], 10]]


def test_a_row_with_a_new_key_is_checked_with_its_newest_values(db, keys, connect):
    db.sql("CREATE TABLE stock (id INT PRIMARY KEY, n INT CHECK (n >= 0))")
    db.sql("INSERT INTO stock VALUES (?, 1)", keys[0])
    holder, waiter = connect().begin(), connect()
    holder.sql("UPDATE stock SET n = 100")
    waited = waiter.start(waiter.sql, "UPDATE stock SET id = ?, n = n - 10", keys[1])
    wait_blocked(db)
    holder.sql("COMMIT")
    assert waited() == 1
    assert db.sql("SELECT id, n FROM stock") == [[keys[1], 90]]


def test_a_new_key_that_is_taken_is_still_a_duplicate_after_a_wait(db, keys, connect):
    holder, waiter = connect().begin(), connect()
    holder.sql("UPDATE t SET v = 11 WHERE id = ?", keys[0])
    waited = waiter.start(waiter.sql, "UPDATE t SET id = ? WHERE id = ?", keys[1], keys[0])
    wait_blocked(db)
    holder.sql("COMMIT")
    assert waited() == "DUPLICATE_KEY"
    assert outcome(db.sql, "UPDATE t SET id = ? WHERE id = ?", keys[1], keys[0]) == "DUPLICATE_KEY"
