"""Names that Tarantool would reject are refused up front, and a table that it rejects blocks no other table."""

import pytest
import tarantool

from harness import wait_until

STATEMENTS = [
    "CREATE TABLE {} (id INT PRIMARY KEY)",
    "CREATE TABLE made (id INT PRIMARY KEY, {} INT)",
    "CREATE TABLE made (id INT PRIMARY KEY, CONSTRAINT {} UNIQUE (id))",
    "CREATE INDEX {} ON t (v)",
    "ALTER TABLE t RENAME TO {}",
    "ALTER TABLE t RENAME COLUMN v TO {}",
    "ALTER TABLE t ADD COLUMN {} INT",
    "ALTER TABLE t ADD COLUMN w INT; ALTER TABLE t RENAME COLUMN w TO {}",
    "ALTER INDEX by_v RENAME TO {}",
    "CREATE USER {} PASSWORD 'a good password'",
    "ALTER USER app RENAME TO {}",
]


@pytest.fixture(scope="module")
def db(cluster):
    cluster[0].sql("CREATE TABLE t (id INT PRIMARY KEY, v INT); CREATE INDEX by_v ON t (v)")
    cluster[0].sql("CREATE USER app PASSWORD 'a good password'")
    return cluster[0]


@pytest.mark.parametrize("statement", STATEMENTS)
def test_unprintable_characters_are_refused(db, statement):
    for character in "\t\x7f\x85\u2028\u2029\ufffd\uffff\u0378\U0001fae9":
        with pytest.raises(tarantool.error.DatabaseError, match=rf"U\+{ord(character):04X}"):
            db.sql(statement.format(f'"a{character}b"'))


@pytest.mark.parametrize(
    ("statement", "words"),
    [
        ("ALTER TABLE t RENAME TO _user", "taken by a space"),
        ("CREATE TABLE _vindex (id INT PRIMARY KEY)", "taken by a space"),
        ("ALTER TABLE t RENAME COLUMN v TO _pico_bucket_id", "reserved"),
        ('ALTER INDEX by_v RENAME TO "primary"', "already"),
        ('CREATE INDEX "primary" ON t (v)', "already"),
    ],
)
def test_names_reserved_or_used_by_tarantool_are_refused(db, statement, words):
    with pytest.raises(tarantool.error.DatabaseError, match=words):
        db.sql(statement)


def test_other_unicode_names_are_accepted(db):
    name = "gr\u00fcn \u8868\u200b\U0001f600\ue000"
    db.sql(f'CREATE TABLE "{name}" ("{name}" INT PRIMARY KEY)')
    assert db.eval("return box.space[...] ~= nil", name) == [True]


@pytest.mark.no_errors
def test_a_table_that_a_master_cannot_rename_blocks_nothing(factory):
    cluster = factory.pairs()
    name, master, replica, other = cluster.pick()
    other.sql("CREATE TABLE kept (id INT PRIMARY KEY)")
    other.sql("INSERT INTO kept SELECT * FROM generate_series(1, 20)")
    # Only this replicaset has the space, so the instance that receives the statement cannot see the conflict.
    master.eval("box.schema.space.create('cache')")
    other.sql("ALTER TABLE t RENAME TO cache")
    other.sql("CREATE TABLE later (id INT PRIMARY KEY)")
    other.call("switchover", name, replica.name)
    other.sql("INSERT INTO cache SELECT id, id FROM kept")
    assert other.sql("SELECT count(*) FROM kept JOIN cache USING (id)") == [[20]]
    wait_until(lambda: any("cache" in line for line in other.status()["differs"]), "status to name the table")
