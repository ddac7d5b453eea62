"""Data stored by commit f16df73 (rows, definitions, sequences, settings) opens intact and can be changed."""

from decimal import Decimal

import pytest

from compat import stored_format_1 as stored
from compat.stored_format_1 import ROWS, TABLES
from harness import TARANTOOL, wait_until
from harness.errors import error_of

pytestmark = pytest.mark.skipif(
    (2, 11) <= TARANTOOL < (3, 0), reason="Tarantool 2.11 does not open rows with UUIDs of an unknown variant"
)


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with stored.cluster(tmp_path_factory.mktemp("kept")) as cluster:
        cluster.start()
        if TARANTOOL >= (3, 0):
            # Tarantool's system spaces have the schema of 2.6.0, on which later versions refuse DDL.
            for replicaset in cluster[0].status()["replicasets"]:
                cluster.by_name(replicaset["master"]).eval("return box.schema.upgrade()")
        yield cluster


def test_topology_and_settings_are_preserved(cluster):
    cluster.wait_in_sync()
    status = cluster[0].status()
    assert status["cluster"] == "kept"
    replicasets = sorted((r["name"], r["weight"], r["buckets"]) for r in status["replicasets"])
    assert replicasets == [("default_1", 1, 750), ("default_2", 3, 2250)]
    settings = {s["name"]: s["value"] for s in cluster[0].call("settings")}
    wanted = {"sql_rows_max": 500000, "offline_after_ms": 1500, "move_buckets_max": 700}
    assert {name: settings[name] for name in wanted} == wanted


@pytest.mark.parametrize("table", TABLES)
def test_rows_of_every_type_are_preserved(cluster, table):
    wanted = {values[0]: values for values in map(stored.row, range(ROWS))}
    if table == "every_type":
        wanted[5][12] = "changed"
    for instance in cluster:
        got = {values[0]: values for values in instance.sql(f"SELECT * FROM {table}")}
        assert got.keys() == wanted.keys()
        for key, values in wanted.items():
            differing = [pair for pair in zip(got[key][:20], values, strict=True) if not stored.is_same(*pair)]
            assert not differing, f"row {key} on {instance.name}"
    assert len(cluster[0].call("crud.get", table, 17)["rows"]) == 1


@pytest.mark.parametrize(
    ("table", "index", "column"),
    [
        ("every_type", "every_type_da", 15),
        ("every_type_vinyl", "every_type_vinyl_t", 12),
        ("every_type_global", "every_type_global_uu", 14),
    ],
)
def test_indexes_find_their_rows(cluster, table, index, column):
    found = cluster[0].call("crud.select", table, [["=", index, [stored.row(17)[column]]]])["rows"]
    assert [values[0] for values in found] == [17]


def test_defaults_views_and_altered_tables_are_preserved(cluster):
    sql = cluster[1].sql
    counted = (
        "SELECT count(*), sum(price), count(DISTINCT id), count(DISTINCT number), count(DISTINCT token) FROM orders"
    )
    assert sql(counted) == [[ROWS, Decimal(ROWS * (ROWS + 1) // 2), ROWS, ROWS, ROWS]]
    assert sql("SELECT count(*) FROM orders WHERE (number - 1000) % 5 <> 0 OR state <> 'new' OR made IS NULL") == [[0]]
    assert sql("SELECT count(*), min(price) FROM dear") == [[200, Decimal(101)]]
    dear = Decimal(sum(k + 1 for k in range(0, ROWS, 50) if k + 1 > 100))
    assert sql("SELECT who, total FROM dear_sums ORDER BY who LIMIT 1") == [[0, dear]]
    keyless = sql("SELECT count(*), count(DISTINCT n), min(kind), max(kind) FROM log_lines")
    assert keyless == [[270, 270, "kind 0", "kind 8"]]
    assert sql("SELECT count(*), sum(value), max(at) FROM readings") == [[300, 11287.5, "2026-01-01 05:00:00"]]
    assert sql('SELECT "from" FROM "Größen" WHERE "Größe" = 42') == [["from 42"]]
    altered = sql("SELECT * FROM renamed WHERE id IN (5, 1000) ORDER BY id")
    assert altered == [[5, "name 5", 5, "was there before"], [1000, "after", 1, "given"]]
    assert sql("SELECT count(*), count(added) FROM renamed") == [[101, 101]]
    assert sql("SELECT id FROM emptied") == [[7]]
    assert error_of(cluster[0].sql, "SELECT * FROM dropped").code == 20101
    assert error_of(cluster[0].sql, "SELECT * FROM before_rename").code == 20101


@pytest.mark.parametrize(
    ("statement", "code"),
    [
        ("INSERT INTO orders (customer, code, price) VALUES (1, 'longer than 8', 1)", 20112),
        ("INSERT INTO renamed (id, wide) VALUES (2000, 0)", 20112),
        ("INSERT INTO renamed (id, wide) VALUES (2000, NULL)", 20108),
        ("INSERT INTO orders (customer, code, price) VALUES (1, 'c1', 1)", 20109),
        ("INSERT INTO every_type_global (id, uu) SELECT 5000, uu FROM every_type_global WHERE id = 17", 20109),
        ("INSERT INTO orders (customer, id, price) VALUES (1, 1, 1)", 20106),
        ("DROP VIEW dear", 20113),
    ],
)
def test_constraints_are_still_enforced(cluster, statement, code):
    assert error_of(cluster[0].sql, statement).code == code


def test_sequences_continue_after_their_last_values(cluster):
    ids = {values[0] for values in cluster[0].sql("SELECT id FROM orders")}
    numbers = {values[0] for values in cluster[0].sql("SELECT number FROM orders")}
    for at, instance in enumerate(cluster):
        insert = "INSERT INTO orders (customer, code, price) VALUES (?, ?, 1) RETURNING id, number, state"
        [[new_id, number, state]] = instance.sql(insert, at, f"new{at}")
        assert state == "new"
        assert new_id not in ids
        assert number not in numbers
        ids.add(new_id)
        numbers.add(number)
    assert cluster[0].sql("DELETE FROM orders WHERE code LIKE 'new%'") == len(cluster)


def test_tables_from_an_older_version_accept_writes_and_ddl(cluster):
    for table in TABLES:
        assert cluster[0].sql(f"INSERT INTO {table} (id, t) VALUES (900000, 'new')") == 1
        assert cluster[0].sql(f"UPDATE {table} SET t = 'newer' WHERE id = 900000") == 1
        assert cluster[0].sql(f"DELETE FROM {table} WHERE id = 900000") == 1
    assert cluster[0].sql("CREATE TABLE made_later (id INT PRIMARY KEY)") == 0
    assert cluster[0].sql("ALTER TABLE every_type ADD COLUMN later INT DEFAULT 3") == 0
    assert cluster[0].sql("SELECT count(*) FROM every_type WHERE later = 3") == [[ROWS]]
    cluster.wait_in_sync()
    master = cluster[0].call("switchover", "default_1")
    wait_until(lambda: cluster[0].replicaset("default_1")["master"] == master, "the other master")
    assert cluster[0].sql("SELECT count(*) FROM every_type") == [[ROWS]]
