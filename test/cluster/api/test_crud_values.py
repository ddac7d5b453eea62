"""`picodata.crud` never stores a value that does not fit its column, and an impossible key matches no row."""

from decimal import Decimal

import pytest

from harness.errors import error_of

VALUE_OUT_OF_RANGE = 20110
NAN = float("nan")


@pytest.mark.parametrize("clause", ["BY (id)", "GLOBALLY"])
def test_update_arithmetic_is_range_checked_and_rounded_to_the_column_type(cluster, clause):
    gateway = cluster[0]
    gateway.sql("DROP TABLE IF EXISTS sums")
    columns = "id INT PRIMARY KEY, total BIGINT, units UNSIGNED, share REAL, price DECIMAL(6, 2)"
    gateway.sql(f"CREATE TABLE sums ({columns}) DISTRIBUTED {clause}")
    row = [1, 2**63 - 1, 2**63 - 1, 0.0, Decimal("4.60")]
    gateway.call("crud.insert", "sums", row)
    for operation in (["+", "total", 1], ["+", "units", 1], ["+", "price", 9999]):
        assert error_of(gateway.call, "crud.update", "sums", 1, [operation]).code == VALUE_OUT_OF_RANGE, operation
    assert gateway.sql("SELECT * FROM sums") == [row]
    operations = [["+", "share", 16777217], ["+", "price", Decimal("0.005")], ["-", "total", 1]]
    row = [1, 2**63 - 2, 2**63 - 1, 16777216.0, Decimal("4.61")]
    assert gateway.call("crud.update", "sums", 1, operations)["rows"] == [row]
    assert gateway.call("crud.get", "sums", 1)["rows"] == gateway.sql("SELECT * FROM sums") == [row]


@pytest.mark.parametrize("data", [rb"\x41", rb"a\\b", rb"a\nb", b"\xff\x00", b""])
def test_bytes_read_in_lua_can_be_written_back_unchanged(cluster, data):
    gateway = cluster[0]
    gateway.sql("CREATE TABLE IF NOT EXISTS blobs (k BYTEA PRIMARY KEY, a BYTEA, b BYTEA)")
    gateway.call("crud.insert", "blobs", [data, data])
    code = """local crud, key = require('picodata').crud, ...
    crud.replace('blobs', crud.get('blobs', key).rows[1])
    crud.update('blobs', key, {{'=', 'b', key}})
    return crud.count('blobs', {{'==', 'b', key}})"""
    assert gateway.eval(code, data) == [1]
    assert gateway.sql("DELETE FROM blobs RETURNING *") == [[data] * 3]


def test_sql_unescapes_a_string_parameter_for_a_bytea_column(cluster):
    gateway = cluster[0]
    gateway.sql("CREATE TABLE escaped (id INT PRIMARY KEY, a BYTEA, b BYTEA)")
    gateway.sql("INSERT INTO escaped VALUES (1, ?, NULL)", r"\x41")
    gateway.sql("BEGIN; UPDATE escaped SET b = ? WHERE id = 1; COMMIT", r"a\\b")
    assert gateway.sql("SELECT a, b FROM escaped") == [[b"A", rb"a\b"]]


def test_nan_is_refused_in_a_primary_key(cluster):
    gateway = cluster[0]
    gateway.sql(
        "CREATE TABLE measures (place INT, at DOUBLE, value DOUBLE, PRIMARY KEY (place, at)) DISTRIBUTED BY (place)"
    )
    gateway.call("crud.insert", "measures", [1, 0.5, NAN])
    assert gateway.call("crud.delete", "measures", [1, NAN])["rows"] == []
    assert gateway.call("crud.count", "measures", [["<", "primary", [1, NAN]]]) == 1
    assert gateway.call("crud.count", "measures", [["==", "value", NAN]]) == 1
    assert error_of(gateway.call, "crud.insert", "measures", [1, NAN, 0]).code == VALUE_OUT_OF_RANGE
    assert error_of(gateway.sql, "INSERT INTO measures VALUES (1, ?, 0)", NAN).code == VALUE_OUT_OF_RANGE


def test_a_time_zone_offset_cannot_push_a_timestamp_out_of_range(cluster):
    gateway = cluster[0]
    gateway.sql("CREATE TABLE moments (id INT PRIMARY KEY, at TIMESTAMPTZ)")
    for text in ("9999-12-31 23:59:59-01", "0001-01-01 00:30:00+01"):
        assert error_of(gateway.call, "crud.insert", "moments", [1, text]).code == VALUE_OUT_OF_RANGE, text
        assert error_of(gateway.sql, "INSERT INTO moments VALUES (1, ?)", text).code == VALUE_OUT_OF_RANGE, text
