"""Formulas of prices on the PostgreSQL port have their exact values, wherever they are computed."""

from decimal import Decimal

import psycopg
import pytest

from harness import pg

NET = "price * quantity * (1 - discount / 100)"
LINES = [("250", "2", "10"), ("98765432.19", "1200.125", "12.5"), ("-0.0007", "0.001", "0.01"), ("0", "3", "100")]
ROWS = [dict(zip(("price", "quantity", "discount"), map(Decimal, line), strict=True)) for line in LINES]
NETS = [row["price"] * row["quantity"] * (1 - row["discount"] / 100) for row in ROWS]


@pytest.fixture(scope="module")
def conn(shared_factory):
    cluster = pg.start(shared_factory.cluster(2), tls=False).wait_balanced()
    with pg.connect(cluster[0]) as connection:
        connection.execute(f"""
            CREATE TABLE line (id INT PRIMARY KEY, price NUMERIC, quantity NUMERIC, discount NUMERIC,
                net NUMERIC(30,12) GENERATED ALWAYS AS ({NET}) STORED, CHECK ({NET} > -1))""")
        parameters = "(price NUMERIC, quantity NUMERIC, discount NUMERIC) RETURNS NUMERIC"
        connection.execute(f"CREATE FUNCTION net_of{parameters} LANGUAGE sql AS 'SELECT {NET}'")
        for key, line in enumerate(LINES):
            connection.execute("INSERT INTO line VALUES (%s, %s, %s, %s)", [key, *line])
        yield connection


@pytest.mark.parametrize("executor", ["auto", "datafusion"])
@pytest.mark.parametrize(
    "formula",
    [
        NET,
        "net",
        f"coalesce({NET} * NULL, net)",
        "net_of(price, quantity, discount)",
        f"{NET} * (quantity / quantity) * (quantity / quantity)",
        f"CASE WHEN id >= 0 THEN {NET} ELSE 0 END",
        f"sum({NET}) OVER (PARTITION BY id)",
        f"{NET} * (SELECT avg(1) FROM line)",
    ],
)
def test_a_formula_is_exact(conn, executor, formula):
    conn.execute(f"SET picodata.executor = {executor}")
    assert [value for (value,) in conn.execute(f"SELECT {formula} FROM line ORDER BY id")] == NETS


@pytest.mark.parametrize("factor", ["1e-18", "1e8"])
def test_a_product_that_its_type_cannot_hold_fails(conn, factor):
    with pytest.raises(psycopg.errors.NumericValueOutOfRange):
        conn.execute(f"SELECT a * a FROM (SELECT {factor}::numeric(38,18)) t (a)")
