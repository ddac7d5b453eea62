"""Formulas of prices have their exact values, wherever they are computed."""

from decimal import Context, Decimal

import pytest

from harness import pg

NET = "price * quantity * (1 - discount / 100)"
LINES = [("250", "2", "10"), ("98765432.19", "1200.125", "12.5"), ("-0.0007", "0.001", "0.01"), ("0", "3", "100")]
ROWS = [dict(zip(("price", "quantity", "discount"), map(Decimal, line), strict=True)) for line in LINES]
NETS = [row["price"] * row["quantity"] * (1 - row["discount"] / 100) for row in ROWS]


@pytest.fixture(scope="module")
def cluster(shared_factory):
    return pg.start(shared_factory.cluster(2), tls=False).wait_balanced()


@pytest.fixture(scope="module")
def conn(cluster):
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


def test_a_formula_works_over_iproto(cluster, conn):
    for formula in NET, f"{NET} * (quantity / quantity)":
        assert [value for (value,) in cluster[0].sql(f"SELECT {formula} FROM line ORDER BY id")] == NETS


@pytest.mark.parametrize("executor", ["auto", "datafusion"])
def test_a_product_gets_the_scale_that_its_value_needs(cluster, conn, executor):
    conn.execute(f"SET picodata.executor = {executor}")
    conn.execute("CREATE TABLE token (id INT PRIMARY KEY, a NUMERIC(38,18) CHECK (a * a > 0))")
    for key, factor in enumerate(map(Decimal, ["1e-18", "1.123456789012345678", "12", "20.5", "1e8"])):
        square, query = Context(prec=76).multiply(factor, factor), f"SELECT a * a FROM token WHERE id = {key}"
        assert conn.execute("INSERT INTO token VALUES (%s, %s) RETURNING a * a", [key, factor]).fetchone() == (square,)
        assert conn.execute(query).fetchone() == (square,)
        assert cluster[0].sql(query) == [[square]]
    # No one scale holds both the smallest and the largest.
    assert conn.execute("SELECT min(a * a), max(a * a) FROM token").fetchone() == (Decimal("1e-36"), Decimal("1e16"))
    conn.execute("DELETE FROM token WHERE id > 0; CREATE INDEX ON token ((a * a))")
    assert conn.execute("SELECT id FROM token WHERE a * a > 0").fetchall() == [(0,)]
    conn.execute("DROP TABLE token")


def test_a_product_of_39_digits_is_exact(conn):
    query = "SELECT (a * a)::text FROM (SELECT 11.123456789012345678::numeric(38,18)) t (a)"
    assert conn.execute(query).fetchone() == ("123.731290937024843752527968299765279684",)


def test_a_product_makes_room_for_the_other_values_of_its_column(conn):
    query = "SELECT (quantity / 7) * (quantity / 7) FROM line WHERE id = 0 UNION SELECT price FROM line ORDER BY 1 DESC"
    assert conn.execute(query).fetchone() == (ROWS[1]["price"],)


def test_the_last_row_of_a_long_result_may_need_another_scale(conn):
    query = """SELECT n, a * a, repeat('x', 50)
        FROM (SELECT n, (CASE n WHEN 20000 THEN 1e-18 ELSE 1 END)::numeric(38,18) a
        FROM generate_series(1, 20000) n) t"""
    rows = sorted(row[:2] for row in conn.execute(query))
    assert rows == [*((n, 1) for n in range(1, 20000)), (20000, Decimal("1e-36"))]


def test_a_call_with_an_effect_is_not_repeated(conn):
    conn.execute("CREATE SEQUENCE ticket")
    rows = conn.execute("SELECT nextval('ticket'), (price / 7) * (quantity / 7) FROM line").fetchall()
    assert sorted(number for number, _ in rows) == [1, 2, 3, 4]


@pytest.mark.parametrize("factor", ["1e-18", "1.123456789012345678", "20.5", "1e8"])
@pytest.mark.parametrize(
    "statements",
    [
        ["SELECT a * a, noted(id) FROM factor"],
        ["SELECT noted(id) * a * a FROM factor"],
        ["SELECT p FROM (SELECT a * a p, noted(id) n FROM factor) s WHERE n = 1"],
        ["CREATE TABLE made AS SELECT a * a p, noted(id) FROM factor", "TABLE made"],
        ["CREATE TABLE made AS SELECT a * a p FROM factor", "SELECT p, noted(1) FROM made"],
        ["UPDATE factor SET a = 0 FROM (SELECT a * a p FROM factor) s WHERE id = noted(1) RETURNING p"],
        ["WITH gone AS (DELETE FROM factor RETURNING a * a p) SELECT p, noted(1) FROM gone"],
    ],
)
def test_a_product_is_exact_where_a_query_runs_only_once(cluster, conn, statements, factor):
    conn.execute("""
        CREATE TABLE IF NOT EXISTS factor (id INT PRIMARY KEY, a NUMERIC(38,18));
        CREATE TABLE IF NOT EXISTS note (id INT);
        CREATE OR REPLACE FUNCTION noted(n INT) RETURNS INT LANGUAGE plpgsql
            AS 'BEGIN INSERT INTO note VALUES (n); RETURN n; END'""")
    *changes, query = statements
    for run in conn.execute, cluster[0].sql:
        conn.execute("DROP TABLE IF EXISTS made; DELETE FROM factor; DELETE FROM note")
        conn.execute("INSERT INTO factor VALUES (1, %s)", [Decimal(factor)])
        for change in changes:
            run(change)
        assert [row[0] for row in run(query)] == [Context(prec=76).power(Decimal(factor), 2)]
        assert conn.execute("TABLE note").fetchall() == [(1,)]


def test_a_query_that_runs_again_does_not_see_the_writes_of_its_calls(conn):
    conn.execute("""
        CREATE TABLE grown AS SELECT g id, (g * 1e7)::numeric(38,18) a FROM generate_series(1, 50) g;
        CREATE FUNCTION grow(n BIGINT) RETURNS BIGINT LANGUAGE plpgsql
            AS 'BEGIN INSERT INTO grown VALUES (-n, 0); RETURN -n; END'""")
    rows = conn.execute("SELECT id, grow(id), a * a FROM grown").fetchall()
    assert sorted(rows) == [(n, -n, n * n * 10**14) for n in range(1, 51)]
    assert conn.execute("DELETE FROM grown WHERE id < 0").rowcount == 50
    rows = conn.execute("SELECT grow(id), a * a FROM grown ORDER BY random() LIMIT 9").fetchall()
    added = conn.execute("SELECT id FROM grown WHERE id < 0 ORDER BY id").fetchall()
    assert len(rows) == 9 and sorted(rows) == [(n, n * n * 10**14) for (n,) in added]


def test_a_query_that_runs_again_keeps_its_settings_and_earlier_products(conn):
    conn.execute("""SET my.step = 'old'; CREATE FUNCTION advance() RETURNS INT LANGUAGE plpgsql
        AS $$ BEGIN PERFORM set_config('my.step', 'new', false); RETURN 1; END $$""")
    query = f"""SELECT current_setting('my.step'), p, advance() * p * p * 1e12
        FROM (SELECT {NET} AS p FROM line WHERE id = 0) s"""
    assert conn.execute(query).fetchall() == [("old", 450, 450**2 * 10**12)]


def test_a_table_of_small_products_has_room_for_large_ones(conn):
    conn.execute(f"CREATE TABLE small AS SELECT {NET} AS p, pg_try_advisory_xact_lock(1) FROM line WHERE id = 3")
    assert conn.execute("UPDATE small SET p = p + 1e9 RETURNING p").fetchall() == [(10**9,)]


@pytest.mark.parametrize("executor", ["auto", "datafusion"])
def test_a_sum_of_39_digits_is_printed_whole(conn, executor):
    conn.execute(f"SET picodata.executor = {executor}")
    sums = "SELECT a + a AS s FROM (SELECT (id + 61.85)::numeric(38,36) FROM line WHERE id = 0) t (a)"
    forms = "s::text, '' || s, concat(s), format('%s', s), to_json(s)::text, array_to_string(ARRAY[s], '')"
    assert set(conn.execute(f"SELECT {forms} FROM ({sums}) r").fetchone()) == {"123.7" + "0" * 35}


@pytest.mark.parametrize("data", ["DATA", "NO DATA"])
def test_a_table_of_products_keeps_all_digits_of_later_ones(conn, data):
    square, factor = "SELECT a * a p FROM (SELECT {}::numeric(38,18)) t (a)", Decimal("1.123456789012345678")
    conn.execute("DROP TABLE IF EXISTS square")
    conn.execute(f"CREATE TABLE square AS {square.format(1)} WITH {data}")
    conn.execute(f"INSERT INTO square {square.format(factor)}")
    assert conn.execute("SELECT max(p) FROM square").fetchone() == (Context(prec=76).power(factor, 2),)


@pytest.mark.parametrize("call", ["", "AND is_called(id)"])
def test_a_quotient_equals_itself_in_a_query_that_runs_again(conn, call):
    conn.execute("CREATE SEQUENCE IF NOT EXISTS turn; DROP TABLE IF EXISTS m")
    conn.execute("CREATE TABLE m (id INT PRIMARY KEY, a NUMERIC(38,18))")
    conn.execute("INSERT INTO m VALUES (1, 1.5), (2, 2.0000000000001)")
    conn.execute(
        "CREATE OR REPLACE FUNCTION is_called(n INT) RETURNS BOOL LANGUAGE plpgsql AS 'BEGIN RETURN true; END'"
    )
    first = f"SELECT a * a / 7 FROM m WHERE id = 1 {call}"
    deleted = conn.execute(f"DELETE FROM m WHERE a * a / 7 <> ({first}) AND nextval('turn') > 0 RETURNING id")
    assert deleted.fetchall() == [(2,)]
