"""Rows without a parent, which NOT VALID has let stand, can get new primary keys. No other row can become one."""

import pytest

from harness.errors import expect_error
from transactions.scripts import compare


@pytest.mark.parametrize(
    ("placement", "deferral"),
    [("", ""), ("", "INITIALLY DEFERRED"), ("DISTRIBUTED BY (ref)", ""), ("DISTRIBUTED GLOBALLY", "")],
)
def test_a_new_primary_key_does_not_check_an_unchanged_reference(connect, reference, placement, deferral):
    script = f"""CREATE TABLE p (id INT PRIMARY KEY); INSERT INTO p VALUES (1);
        CREATE TABLE c (id INT, ref INT, PRIMARY KEY (ref, id)) {placement};
        INSERT INTO c VALUES (1, 1), (2, 8), (3, 9);
        ALTER TABLE c ADD FOREIGN KEY (ref) REFERENCES p {deferral} NOT VALID;
        UPDATE c SET id = 4 WHERE id = 3; UPDATE c SET id = id + 10; UPDATE c SET id = id;
        ! UPDATE c SET id = id + 10, ref = 9; ! UPDATE c SET ref = 17 - ref WHERE ref > 1;
        ! INSERT INTO c VALUES (5, 9); ! DELETE FROM p; DELETE FROM c WHERE ref = 8"""
    compare(connect(), reference, script)


def test_a_new_orphan_is_refused_even_if_it_is_changed_again(db):
    db.sql("CREATE TABLE vendor (id INT PRIMARY KEY); CREATE TABLE bill (id INT PRIMARY KEY, vendor INT, n INT UNIQUE)")
    db.sql("ALTER TABLE bill ADD FOREIGN KEY (vendor) REFERENCES vendor INITIALLY DEFERRED NOT VALID")
    expect_error("FOREIGN_KEY_VIOLATION", db.call, "crud.replace_many", "bill", [[1, 9, 1], [1, 9, 2]])
    text = "BEGIN; INSERT INTO bill VALUES (1, 9, 1); UPDATE bill SET id = 2; COMMIT"
    expect_error("FOREIGN_KEY_VIOLATION", db.sql, text)
    assert db.sql("SELECT * FROM bill") == []
