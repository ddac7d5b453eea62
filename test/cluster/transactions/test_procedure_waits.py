"""A procedure waits for locks as long as a statement does."""

from harness.transactions import outcome, wait_blocked


def test_waiting_for_a_lock_does_not_count_as_keeping_the_instance_busy(db, keys, connect):
    body = "BEGIN UPDATE t SET v = v + 1 WHERE id = a; UPDATE t SET v = v + 1 WHERE id = b; END"
    db.sql(f"CREATE PROCEDURE raise_both(a INT, b INT) LANGUAGE plpgsql AS $$ {body} $$")
    holder, caller = connect().begin(), connect()
    holder.sql("UPDATE t SET v = 0 WHERE id = ?", keys[0])
    called = caller.start(caller.sql, "CALL raise_both(?, ?)", *keys[:2])
    wait_blocked(db)
    # This later wait is longer than a procedure may run without yielding.
    assert outcome(db.sql, "DELETE FROM t WHERE id = ?", keys[0], lock_timeout=0.7) == "LOCK_NOT_AVAILABLE"
    holder.sql("COMMIT")
    assert called() == 2
    assert db.sql("SELECT v FROM t ORDER BY id") == [[1], [21]]
