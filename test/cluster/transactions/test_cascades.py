"""Referential actions change exactly the children of their parent, and they end."""

import pytest

from harness import wait_until
from harness.errors import CODES, expect_error
from harness.programs import user
from harness.transactions import wait_blocked, wait_no_locks
from transactions.scripts import compare


@pytest.fixture(scope="module")
def failpoint(shared_factory):
    return shared_factory.folder / "failpoint"


@pytest.fixture(scope="module")
def cluster(shared_factory, failpoint):
    cluster = shared_factory.cluster(2, env={"PICODATA_FAILPOINTS": str(failpoint)}).start().wait_balanced()
    cluster[0].call("set_setting", "balance", False)
    return cluster


def create(db, parent, child):
    db.sql("DROP TABLE IF EXISTS child, parent")
    db.sql(f"CREATE TABLE parent {parent}; CREATE TABLE child {child}")


@pytest.mark.parametrize(
    ("action", "text", "folder"),
    [
        ("ON DELETE CASCADE", "DELETE FROM parent", "gone"),
        ("ON DELETE SET NULL", "DELETE FROM parent", None),
        ("ON UPDATE CASCADE", "UPDATE parent SET id = 3", 3),
    ],
)
def test_children_that_change_during_a_long_search(db, connect, failpoint, action, text, folder):
    count = 1100
    columns = "(owner INT, id INT, folder INT, rank INT, PRIMARY KEY (owner, id)) DISTRIBUTED BY (owner)"
    create(db, "(id INT PRIMARY KEY)", columns)
    db.sql("CREATE INDEX ON child (folder, rank)")
    db.sql(f"ALTER TABLE child ADD FOREIGN KEY (folder) REFERENCES parent {action}")
    db.sql("INSERT INTO parent VALUES (1), (2)")
    db.sql(f"INSERT INTO child SELECT 1, n, 1, n FROM generate_series(1, {count}) n")
    # These locks make the outcome the same if the machine is too slow for the pause.
    mover, session = connect().begin(), connect()
    mover.sql("UPDATE child SET folder = 2 WHERE owner = 1 AND id = 1")
    mover.sql("UPDATE child SET rank = ? WHERE owner = 1 AND id = 2", count + 1)
    mover.sql("UPDATE child SET rank = 0 WHERE owner = 1 AND id = ?", count)
    failpoint.write_text("probe.searching park 500")
    changed = session.start(session.sql, f"{text} WHERE id = 1")
    wait_until(lambda: not failpoint.exists(), "the search to pause")
    mover.sql("COMMIT")
    assert changed() == 1
    expected = {2: 1} if folder == "gone" else {2: 1, folder: count - 1}
    assert dict(db.sql("SELECT folder, count(*) FROM child GROUP BY folder")) == expected


@pytest.mark.parametrize("placement", ["", "DISTRIBUTED GLOBALLY"])
def test_trailing_spaces_are_part_of_a_key(connect, reference, placement):
    script = f"""CREATE TABLE p (code TEXT PRIMARY KEY) {placement};
        CREATE TABLE c (code VARCHAR(2) PRIMARY KEY REFERENCES p ON DELETE CASCADE ON UPDATE CASCADE) {placement};
        CREATE TABLE g (id INT PRIMARY KEY, code TEXT REFERENCES c);
        INSERT INTO p VALUES ('DE'), ('DE '), ('FR'), ('FR '); INSERT INTO c VALUES ('DE'), ('FR');
        DELETE FROM p WHERE code = 'DE '; UPDATE p SET code = 'IT' WHERE code = 'FR ';
        DELETE FROM c WHERE code = 'FR '; ! INSERT INTO g VALUES (1, 'DE '); INSERT INTO g VALUES (1, 'DE')"""
    compare(connect(), reference, script)


@pytest.mark.parametrize("new", ["DE ", "FR "])
def test_a_cascade_does_not_shorten_the_new_key(db, new):
    create(db, "(code TEXT PRIMARY KEY)", "(id INT PRIMARY KEY, code VARCHAR(2) REFERENCES parent ON UPDATE CASCADE)")
    db.sql("BEGIN; INSERT INTO parent VALUES ('DE'), ('FR'); INSERT INTO child VALUES (1, 'DE'); COMMIT")
    expect_error("FOREIGN_KEY_VIOLATION", db.sql, "UPDATE parent SET code = ? WHERE code = 'DE'", new)
    assert db.sql("SELECT * FROM child JOIN parent USING (code)") == [["DE", 1]]


@pytest.mark.parametrize("sharding", ["owner", "id"])
def test_children_follow_a_row_that_one_call_changes_twice(db, sharding):
    keys = "PRIMARY KEY (owner, id), UNIQUE (owner, nick)"
    link = "FOREIGN KEY (owner, nick) REFERENCES parent (owner, nick) ON UPDATE CASCADE"
    columns = "owner INT, id INT, nick TEXT"
    create(db, f"({columns}, {keys}) DISTRIBUTED BY ({sharding})", f"({columns}, PRIMARY KEY (id), {link})")
    for table in ("parent", "child"):
        db.sql(f"INSERT INTO {table} VALUES (0, 1, 'a'), (0, 2, 'x')")
    children = "SELECT nick FROM child ORDER BY id"
    db.sql("INSERT INTO parent VALUES (0, 1, 'b'), (0, 1, 'c'), (0, 2, 'b') ON CONFLICT DO REPLACE")
    assert db.sql(children) == [["c"], ["b"]]
    # A new row has the old key of row 1 for a moment.
    db.call("crud.replace_many", "parent", [[0, 1, "d"], [0, 3, "c"], [0, 3, "e"]], {"rollback_on_error": True})
    assert db.sql(children) == [["d"], ["b"]]
    upserts = [[[0, key, ""], [["=", "nick", nick]]] for key, nick in ((1, "f"), (2, "d"), (1, "b"))]
    db.call("crud.upsert_many", "parent", upserts, {"rollback_on_error": True})
    assert db.sql(children) == [["b"], ["d"]]


def test_updates_in_a_cycle_are_refused(db):
    link = "REFERENCES {} (n) ON UPDATE CASCADE"
    create(db, "(id INT PRIMARY KEY, n INT UNIQUE)", f"(id INT PRIMARY KEY, n INT UNIQUE {link.format('parent')})")
    for table in ("parent", "child"):
        db.sql(f"INSERT INTO {table} VALUES (1, 1), (2, 2), (3, 3)")
    db.sql(f"ALTER TABLE parent ADD FOREIGN KEY (n) {link.format('child')}")
    for value in ("4 - n", "n % 3 + 1"):
        assert "causes itself" in expect_error("FOREIGN_KEY_VIOLATION", db.sql, f"UPDATE parent SET n = {value}")
    assert db.sql("UPDATE parent SET n = n + 10") == 3
    assert db.sql("SELECT n FROM child ORDER BY id") == [[11], [12], [13]]


def test_a_cascade_obeys_its_timeout_and_a_cancellation(db, connect, failpoint):
    link = "ref INT REFERENCES parent ON DELETE CASCADE, up INT, FOREIGN KEY (ref, up) REFERENCES child"
    create(db, "(id INT PRIMARY KEY)", f"(id INT, {link}, PRIMARY KEY (ref, id)) DISTRIBUTED BY (ref)")
    db.sql("INSERT INTO parent VALUES (1)")
    db.sql("INSERT INTO child SELECT n, 1, NULL FROM generate_series(1, 1100) n")
    # One of these sessions is on the master of the rows, so its requests have no timeouts of their own.
    for session in (connect(), connect()):
        failpoint.write_text("probe.searching park 400")
        expect_error("TIMEOUT", session.begin().crud, "delete", "parent", 1, timeout=0.3)
        session.sql("ROLLBACK")
        wait_no_locks(db)
    failpoint.write_text("probe.searching park 500")
    deleted = session.begin().start(session.sql, "DELETE FROM parent")
    wait_until(lambda: not failpoint.exists(), "the search to pause")
    assert db.call("cancel", session.handle)
    # On a slow machine the statement ends first, and the next one fails.
    assert "CANCELLED" in (deleted(), session.comparable("COMMIT"))
    assert db.sql("SELECT count(*) FROM child") == [[1100]]


def test_an_expression_that_fails_in_a_cascade_shows_no_value_of_the_child(db):
    check = "CHECK (CASE WHEN ref = 2 THEN note::INT > 0 ELSE true END)"
    create(db, "(id INT PRIMARY KEY)", f"(ref INT REFERENCES parent ON UPDATE CASCADE, note TEXT, {check})")
    db.sql("BEGIN; INSERT INTO parent VALUES (1); INSERT INTO child VALUES (1, 'secret'); COMMIT")
    message = expect_error("WRONG_TYPE", user(db, "clerk", "ALL ON parent").sql, "UPDATE parent SET id = 2")
    assert "child_ref_fkey" in message
    assert "secret" not in message


@pytest.mark.parametrize(("sharding", "indexes"), [("a, b", [["child_a_fkey_idx"]]), ("a", [])])
def test_a_primary_key_serves_a_foreign_key_only_with_the_sharding_key(db, sharding, indexes):
    child = f"(a INT REFERENCES parent, b INT, PRIMARY KEY (a, b)) DISTRIBUTED BY ({sharding})"
    create(db, "(id INT PRIMARY KEY)", child)
    assert db.sql("SELECT name FROM _pico_index WHERE table_name = 'child' AND NOT is_primary") == indexes


@pytest.mark.parametrize(("row", "code"), [([2, "b", 9], "DUPLICATE_KEY"), ([2, "x", 8], "FOREIGN_KEY_VIOLATION")])
def test_rows_that_are_rolled_back_together_name_the_one_that_has_failed(db, row, code):
    create(db, "(id INT PRIMARY KEY)", "(id INT PRIMARY KEY, email TEXT UNIQUE, up INT REFERENCES child)")
    db.sql("INSERT INTO child VALUES (9, 'b', NULL)")
    options = {"rollback_on_error": True, "return_errors": True}
    errors = db.call("crud.insert_many", "child", [[1, "a", 3], row, [3, "c", 9]], options)["errors"]
    assert [error["code"] for error in errors] == [CODES[name] for name in ("CANCELLED", code, "CANCELLED")]
    assert db.sql("SELECT id FROM child") == [[9]]


@pytest.mark.parametrize("deferral", ["", "DEFERRABLE INITIALLY DEFERRED"])
@pytest.mark.parametrize(("change", "parent"), [("UPDATE parent SET id = 2", 2), ("DELETE FROM parent", None)])
def test_a_global_child_that_an_action_has_changed_meanwhile_is_no_violation(db, connect, change, parent, deferral):
    key = f"REFERENCES parent ON UPDATE CASCADE ON DELETE SET NULL {deferral}"
    create(db, "(id INT PRIMARY KEY)", f"(id INT PRIMARY KEY, up INT {key}) DISTRIBUTED GLOBALLY")
    db.sql("INSERT INTO parent VALUES (1)")
    db.sql("INSERT INTO child VALUES (10, 1)")
    holder, waiter = connect().begin(), connect()
    holder.sql(change)
    outcome = waiter.start(waiter.sql, "UPDATE child SET id = 11")
    wait_blocked(db)
    holder.sql("COMMIT")
    assert outcome() == 1
    assert db.sql("SELECT * FROM child") == [[11, parent]]
