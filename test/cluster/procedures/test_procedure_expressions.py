"""Expressions in procedures mean the same as in queries. `src/sql/tests/expressions.rs` compares each function."""

from decimal import Decimal

import pytest

from harness.errors import expect_error

DEVICE = "64d22e4d-ac92-4a23-899a-e59f34af5479"


@pytest.fixture(scope="module")
def db(cluster):
    cluster[0].sql(
        "CREATE TABLE daily (shop INT, day DATE, n INT, tax DECIMAL(10,2), PRIMARY KEY (shop, day))"
        " DISTRIBUTED BY (shop)"
    )
    return cluster[0]


def test_dates_and_decimals_keep_their_types(db):
    db.sql("""CREATE PROCEDURE mark(d DATE, t TIMESTAMP, net DECIMAL(10,2), k INT) LANGUAGE plpgsql AS $$ BEGIN
        IF d >= t THEN
            INSERT INTO daily VALUES (1, d, 0, net * 19 / 100);
            INSERT INTO daily VALUES (1, d + 1, EXTRACT(year FROM t), coalesce(k, net) / 2);
        END IF;
    END $$""")
    db.sql("""CREATE PROCEDURE tick(s INT, d DATE) LANGUAGE sql AS $$
        UPDATE daily SET n = n + 1 WHERE shop = s AND day = d $$""")
    assert db.sql("CALL mark('2024-01-01', '2024-01-01 00:00:00', 10.00, 7)") == 2
    assert db.sql("CALL tick(1, DATE '2024-01-01')") == 1
    rows = db.sql("SELECT n, tax FROM daily WHERE shop = 1 ORDER BY day")
    assert rows == [[1, Decimal("1.90")], [2024, Decimal("3.50")]]


@pytest.mark.parametrize("source", ["", "FROM (VALUES (1)) AS one (x)"], ids=["script", "query"])
@pytest.mark.parametrize(
    ("parameters", "expression", "arguments", "expected"),
    [
        ("k INT", "'order ' || CAST(k AS TEXT)", "7", "order 7"),
        ("t TEXT", "CAST(t AS INT) + 1", "'12'", "13"),
        ("j JSON", "json_build_object('in', j) -> 'in' ->> 'a'", """'{"a": 1}'""", "1"),
        ("price BIGINT", "3 * price", "2000000000", "6000000000"),
        ("a TEXT, b TEXT", "a || b", "NULL, NULL", None),
        ("u UUID, t TEXT", "u = t", f"'{DEVICE}', '{DEVICE.upper()}'", "true"),
        ("k INT, t TEXT", "k = t", "7, '07'", "true"),
        ("d DATE, t TEXT", "d = t", "'2024-01-02', '2024-01-02'", "true"),
    ],
)
def test_variables_keep_their_types(db, source, parameters, expression, arguments, expected):
    db.sql("DROP PROCEDURE IF EXISTS computed")
    db.sql(
        f"CREATE PROCEDURE computed({parameters}) RETURNS TABLE (r TEXT) LANGUAGE sql AS $$"
        f" SELECT {expression} {source} $$"
    )
    assert db.sql(f"CALL computed({arguments})") == [[expected]]


def test_conditions_are_evaluated_in_their_order_and_keep_their_parentheses(db):
    db.sql("INSERT INTO daily VALUES (2, '2024-01-01', 0, NULL)")
    changed = db.sql("""DO $$ BEGIN
        UPDATE daily SET n = 5 WHERE shop = 2 AND day = '2024-01-01' AND n * 2 <> 0 AND 1 / n > 0;
        DELETE FROM daily WHERE shop = 2 AND day = '2024-01-01' AND n = 7 AND (n = 1 OR n = 0);
    END $$""")
    assert changed == 0


def test_a_string_that_is_compared_with_a_key_takes_its_type(db):
    db.sql("CREATE TABLE devices (id UUID PRIMARY KEY, n INT)")
    db.sql("INSERT INTO devices VALUES (?, 0)", DEVICE)
    db.sql("CREATE PROCEDURE touch(k TEXT) LANGUAGE sql AS $$ UPDATE devices SET n = n + 1 WHERE id = k $$")
    assert db.sql("CALL touch(?)", DEVICE.upper()) == 1
    db.sql("INSERT INTO daily VALUES (3, '2024-01-01', 0, NULL)")
    db.sql(
        "CREATE PROCEDURE clear(s TEXT) LANGUAGE sql AS $$ DELETE FROM daily WHERE shop = s AND day = '2024-01-01' $$"
    )
    assert db.sql("CALL clear('3')") == 1


def test_a_random_key_is_the_same_where_the_row_is_routed_and_where_it_is_written(cluster, db):
    db.sql("CREATE TABLE draws (id BIGINT PRIMARY KEY, code TEXT DEFAULT md5(CAST(random() AS TEXT)))")
    db.sql("""CREATE PROCEDURE draw() LANGUAGE plpgsql AS $$ DECLARE k BIGINT := floor(random() * 1e15); BEGIN
        INSERT INTO draws (id) VALUES (k); UPDATE draws SET code = upper(code) WHERE id = k; END $$""")
    for number in range(20):
        assert cluster[number % 2].sql("CALL draw()") == 2
    assert db.sql("SELECT count(DISTINCT code) FROM draws") == [[20]]


def test_the_work_of_a_function_is_limited_only_in_a_procedure_that_writes(db):
    value = "length(regexp_replace(repeat('a', 100000), 'a', 'bb', 'g'))"
    db.sql(f"DO $$ DECLARE n INT := {value}; BEGIN IF n <> 200000 THEN RAISE EXCEPTION 'wrong'; END IF; END $$")
    writing = f"DO $$ DECLARE n INT := {value}; BEGIN INSERT INTO daily VALUES (4, '2024-01-01', n, NULL); END $$"
    expect_error("LIMIT_EXCEEDED", db.sql, writing)
