"""Foreign keys and unique indexes without the sharding key: adding them, who may, and what they depend on."""

import pytest

from harness.errors import expect_error
from harness.users import PASSWORD, login, sql

KINDS = ["", "USING vinyl", "DISTRIBUTED GLOBALLY"]


def foreign_keys(instance, table):
    return instance.sql("SELECT name, is_valid FROM _pico_foreign_key WHERE table_name = ? ORDER BY name", table)


def indexes(instance, table):
    return instance.sql("SELECT name, is_unique FROM _pico_index WHERE table_name = ? AND NOT is_primary", table)


@pytest.mark.parametrize("parent_kind", KINDS)
@pytest.mark.parametrize("child_kind", KINDS)
def test_existing_rows_are_validated_for_every_kind_of_table(cluster, parent_kind, child_kind):
    admin = cluster[0]
    admin.sql(f"CREATE TABLE p (a INT, b TEXT, PRIMARY KEY (a, b)) {parent_kind}")
    admin.sql(f"CREATE TABLE c (id INT PRIMARY KEY, b VARCHAR(5), a BIGINT) {child_kind}")
    admin.sql("INSERT INTO p SELECT n, 'x' FROM generate_series(1, 50) g (n)")
    admin.sql("INSERT INTO c SELECT n, 'x', n FROM generate_series(1, 51) g (n)")
    add = "ALTER TABLE c ADD FOREIGN KEY (b, a) REFERENCES p (b, a)"
    assert "51" in expect_error("FOREIGN_KEY_VIOLATION", admin.sql, add)
    assert (foreign_keys(cluster[1], "c"), indexes(cluster[1], "c")) == ([], [])

    admin.sql("UPDATE c SET a = NULL WHERE id = 51")
    expect_error("FOREIGN_KEY_VIOLATION", admin.sql, add + " MATCH FULL")
    admin.sql(add)
    assert foreign_keys(cluster[1], "c") == [["c_b_a_fkey", True]]
    assert indexes(cluster[1], "c") == [["c_b_a_fkey_idx", False]]
    admin.sql("DROP TABLE p, c")


def test_tables_of_one_batch_can_reference_each_other(cluster):
    admin = cluster[0]
    admin.sql(
        "CREATE TABLE team (id INT PRIMARY KEY, captain TEXT);"
        "CREATE TABLE player (id INT PRIMARY KEY, nick TEXT UNIQUE, team INT REFERENCES team);"
        "ALTER TABLE team ADD FOREIGN KEY (captain) REFERENCES player (nick) DEFERRABLE"
    )
    assert foreign_keys(admin, "team") == [["team_captain_fkey", True]]
    expect_error("IN_USE", admin.sql, "TRUNCATE team")
    admin.sql("TRUNCATE team, player")
    expect_error("IN_USE", admin.sql, "DROP TABLE team")
    admin.sql("DROP TABLE team CASCADE")
    assert foreign_keys(admin, "player") == []


def test_create_index_validates_a_unique_index_without_the_sharding_key(cluster):
    admin = cluster[0]
    admin.sql("CREATE TABLE account (id INT PRIMARY KEY, email TEXT)")
    admin.sql("INSERT INTO account VALUES (1, 'a'), (2, 'a'), (3, NULL), (4, NULL)")
    options = {"name": "once", "columns": ["email"], "unique": True}
    expect_error("DUPLICATE_KEY", admin.call, "create_index", "account", options)
    assert indexes(admin, "account") == []

    admin.sql("DELETE FROM account WHERE id = 2")
    assert admin.call("create_index", "account", options) is True
    assert admin.call("create_index", "account", {**options, "if_not_exists": True}) is False
    assert indexes(cluster[1], "account") == [["once", True]]
    admin.sql("INSERT INTO account VALUES (5, 'a') ON CONFLICT DO NOTHING")
    admin.sql("INSERT INTO account VALUES (6, 'a') ON CONFLICT (email) DO UPDATE SET email = 'b'")
    assert admin.sql("SELECT id, email FROM account WHERE email IS NOT NULL") == [[1, "b"]]


def test_adding_needs_ownership_of_the_parent_and_validating_needs_no_privilege_on_it(cluster):
    admin = cluster[0]
    admin.sql("CREATE USER ann PASSWORD ?", PASSWORD)
    admin.sql("GRANT CREATE ON SCHEMA public TO ann")
    admin.sql("CREATE TABLE country (id INT PRIMARY KEY)")
    ann = login(admin, "ann")
    sql(ann, "CREATE TABLE city (id INT PRIMARY KEY, country INT)")
    add = "ALTER TABLE city ADD CONSTRAINT located FOREIGN KEY (country) REFERENCES country NOT VALID"
    expect_error("ACCESS_DENIED", sql, ann, add)
    admin.sql(add)
    sql(ann, "ALTER TABLE city VALIDATE CONSTRAINT located")
    assert foreign_keys(admin, "city") == [["located", True]]


def test_the_documented_differences_from_postgresql_hold(cluster):
    db = cluster[0]
    db.sql(
        "CREATE TABLE seat (a INT, b INT, x INT, y INT UNIQUE, PRIMARY KEY (a, b), UNIQUE (a, x)) DISTRIBUTED BY (a)"
    )
    insert = "INSERT INTO seat VALUES (1, ?, ?, ?) ON CONFLICT (a, b) DO NOTHING"
    db.sql(insert, 1, 1, 1)
    db.sql(insert, 2, 1, 2)
    expect_error("DUPLICATE_KEY", db.sql, insert + " RETURNING a", 2, 1, 2)
    expect_error("DUPLICATE_KEY", db.sql, insert, 2, 2, 1)

    db.sql("CREATE TABLE ticket (y INT GENERATED ALWAYS AS IDENTITY REFERENCES seat (y) ON UPDATE CASCADE)")
    db.sql("INSERT INTO ticket OVERRIDING SYSTEM VALUE VALUES (1)")
    db.sql("UPDATE seat SET y = 5")
    assert db.sql("SELECT b, y FROM seat JOIN ticket USING (y)") == [[1, 5]]
