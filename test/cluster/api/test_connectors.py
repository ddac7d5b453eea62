"""Requests are accepted in the forms that connectors send, and results use forms that every connector can read."""

from decimal import Decimal

import msgpack
import pytest
import tarantool
from tarantool.error import DatabaseError

from harness import PASSWORD, TARANTOOL
from harness.errors import error_of

INVALID_MSGPACK, ARGUMENT, WRONG_TYPE, VALUE_OUT_OF_RANGE = 20, 20002, 20107, 20110
DECIMAL_EXT, DATETIME_EXT = 1, 4
SQL_TEXT, SQL_INFO, DATA = 0x40, 0x42, 0x30

# Tarantool 2.11 and later pass the body of a connector's `execute` to this function. It can be called on any version.
EXECUTE = "return require('picodata.core').execute(string.fromhex(...)):hex()"


@pytest.fixture(scope="module")
def one(shared_factory):
    return shared_factory.cluster(1).start()[0]


def test_execute_supports_every_kind_of_statement(one):
    def execute(text):
        [result] = one.eval(EXECUTE, msgpack.packb({SQL_TEXT: text}).hex())
        return msgpack.unpackb(bytes.fromhex(result), strict_map_key=False)

    assert execute("CREATE TABLE executed (id INT PRIMARY KEY)") == {SQL_INFO: {0: 0}}
    inserts = "INSERT INTO executed VALUES (1); INSERT INTO executed VALUES (2);"
    assert execute(f"BEGIN; {inserts} SELECT id FROM executed WHERE id = 1; COMMIT") == {SQL_INFO: {0: 2}}
    assert execute("DO $$ BEGIN DELETE FROM executed WHERE id = 2; END $$") == {SQL_INFO: {0: 1}}
    assert execute("SELECT id FROM executed")[DATA] == [[1]]


def test_a_datetime_is_a_timestamp_with_time_zone(one):
    one.sql("CREATE TABLE moments (day DATE PRIMARY KEY, local TIMESTAMP, at TIMESTAMPTZ)")
    late = tarantool.Datetime(year=2023, month=7, day=2, hour=1, nsec=123_456_789, tzoffset=120)
    row = ["2023-07-01", "2023-07-01 23:00:00.123457", "2023-07-01 23:00:00.123457+00"]
    assert one.sql("INSERT INTO moments VALUES ($1, $1, $1)", late) == 1
    assert one.sql("SELECT * FROM moments WHERE at = ?", late) == [row]
    assert one.call("crud.replace", "moments", [late, late, late])["rows"] == [row]
    midnight = tarantool.Datetime(year=2023, month=7, day=1)
    for moment, found in ((midnight, [row]), (late, [])):
        assert one.sql("SELECT * FROM moments WHERE day = ?", moment) == found
        assert one.call("crud.get", "moments", moment)["rows"] == found
    assert one.sql("SELECT ?", tarantool.Datetime(year=1969, month=12, day=31)) == [["1969-12-31 00:00:00+00"]]

    def code_for(data):
        return error_of(one.sql, "SELECT ?", msgpack.ExtType(DATETIME_EXT, data)).code

    assert code_for((10**14).to_bytes(8, "little")) == VALUE_OUT_OF_RANGE
    # Newer Tarantools refuse an invalid datetime themselves.
    codes = [VALUE_OUT_OF_RANGE, ARGUMENT] if TARANTOOL < (2, 11) else [INVALID_MSGPACK] * 2
    assert [code_for(b"\x7f" * 8), code_for(bytes(9))] == codes


@pytest.mark.parametrize(
    ("text", "stored"),
    [(r"D:\new", rb"D:\new"), (r"\xyz", rb"\xyz"), ("end\\", b"end\\"), (r"\x6162", b"ab"), (r"\\\141", rb"\a")],
)
def test_a_string_bound_to_varbinary_is_unescaped_only_if_all_escapes_are_valid(one, text, stored):
    one.sql("CREATE TABLE IF NOT EXISTS blobs (id INT PRIMARY KEY, content VARBINARY)")
    one.sql("INSERT INTO blobs VALUES (1, ?) ON CONFLICT DO REPLACE", text)
    one.sql("INSERT INTO blobs SELECT 2, ? ON CONFLICT DO REPLACE", text)
    assert one.sql("SELECT content FROM blobs WHERE content = ?", text) == [[stored], [stored]]
    assert one.sql("SELECT CAST(? AS VARBINARY)", text) == [[stored]]


def test_decimals_in_results_are_zero_padded_to_their_scale(one):
    """npm's tarantool-driver puts the point before the last digits, and adds no zeros if there are too few."""
    one.sql("CREATE TABLE rates (id INT PRIMARY KEY, rate DECIMAL(38,4))")
    one.sql("INSERT INTO rates VALUES (1, 0.0005)")
    one.sql("CREATE PROCEDURE all_rates() RETURNS TABLE (rate DECIMAL(38,4)) LANGUAGE sql AS 'SELECT rate FROM rates'")
    one.sql("CREATE PROCEDURE in_lua() RETURNS TABLE (rate DECIMAL(5,4)) LANGUAGE lua AS $$ return {{'0.0005'}} $$")
    connection = tarantool.Connection(
        one.host,
        one.port,
        user="admin",
        password=PASSWORD,
        fetch_schema=False,
        unpacker_factory=lambda _: msgpack.Unpacker(strict_map_key=False),
    )
    padded = [[msgpack.ExtType(DECIMAL_EXT, bytes.fromhex("04 00 00 5c"))]]
    for function, *args in [
        ("sql", "SELECT rate FROM rates"),
        ("sql", "SELECT rate FROM rates WHERE id = 1"),
        ("sql", "UPDATE rates SET rate = rate RETURNING rate"),
        ("sql", "CALL all_rates()"),
        ("sql", "CALL in_lua()"),
        ("crud.get", "rates", 1, {"fields": ["rate"]}),
    ]:
        assert connection.call(f"picodata.{function}", args)[0]["rows"] == padded, args
    assert connection.call("picodata.crud.get", ["rates", 1])[0]["rows"] == [[1, *padded[0]]]
    connection.close()
    smallest = "SELECT CAST('-1e-38' AS DECIMAL(38,38))"
    assert one.sql(smallest) == [[Decimal("-1e-38")]]
    assert one.eval("return require('picodata').sql(...).rows[1][1] == require('decimal').new('-1e-38')", smallest) == [
        True
    ]


def test_crud_converts_strings_to_numbers_and_booleans(one):
    one.sql("CREATE TABLE typed (id INT PRIMARY KEY, n INT, x DOUBLE, price DECIMAL(6,2), flag BOOLEAN)")
    one.call("crud.insert", "typed", ["1", "4", "0.5", "1.25", "true"])
    added = [["+", "n", "1"], ["-", "x", "0.25"], ["+", "price", "0.5"], ["=", "flag", "f"]]
    assert one.call("crud.update", "typed", "1", added)["rows"] == [[1, 5, 0.25, Decimal("1.75"), False]]
    one.call("crud.upsert", "typed", [1], [["|", "n", "2"], ["=", "x", "3"]])
    assert one.call("crud.select", "typed", [[">", "n", "6"]], {"fields": ["n", "x"]})["rows"] == [[7, 3.0]]
    for operation in (["=", "n", "one"], ["+", "n", "1.5"], ["&", "n", "-1"], ["+", "price", ""]):
        assert error_of(one.call, "crud.update", "typed", 1, [operation]).code == WRONG_TYPE, operation


def test_crud_refuses_writes_to_a_system_table(one):
    with pytest.raises(DatabaseError, match="is a system table"):
        one.call("crud.insert", "_pico_table", [1])
