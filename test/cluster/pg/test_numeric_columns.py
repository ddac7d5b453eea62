"""A NUMERIC column keeps each value with its scale and all its digits, wherever PostgreSQL does."""

import random
from decimal import Decimal

import psycopg
import pytest

from harness.errors import expect_error
from pg.comparison import assert_same, execute_in_both, outcome

LONG = "1234567890" * 100
THIRD = "0." + "3" * 45
# No two are equal, and all can be keys.
KEYS = ["0", "3", "19.90", "-0.5", "3.5e-12", "52.520006599999995", "1e37", "1e38", "-1e60", "1e-50", THIRD, LONG]
KEYS += ["NaN", "Infinity", "-Infinity"]
VALUES = [*KEYS, "3.000", "3." + "0" * 60, THIRD + "00", f"-{LONG}.{LONG}", "0.00"]
EXECUTORS = ["auto", "datafusion"]


def listed(values):
    return ", ".join(f"({at}, '{value}')" for at, value in enumerate(values))


@pytest.fixture
def amounts(pair):
    execute_in_both(
        pair, f"CREATE TABLE t (id int PRIMARY KEY, n numeric, s text);\nINSERT INTO t VALUES {listed(VALUES)}"
    )
    return pair


@pytest.mark.parametrize("executor", EXECUTORS)
def test_queries_have_the_stored_values(amounts, executor):
    amounts[0].execute(f"SET picodata.executor = {executor}")
    each = ["n", "n::text", "n + 1", "n * 1.10", "-n", "scale(n)", "to_jsonb(n)", "ARRAY[n, 1.0]", "n = 3", "n > 1e-60"]
    finite = "FROM t WHERE abs(n) < 'Infinity'"
    assert_same(
        amounts,
        [
            *(f"SELECT {value} FROM t WHERE id = {at}" for value in each for at in range(len(VALUES))),
            *(f"SELECT id, {value} FROM t ORDER BY id" for value in each),
            ("SELECT n FROM t WHERE abs(n) <> 'Infinity' ORDER BY id", None, True),
            "SELECT id FROM t ORDER BY n, id",
            "SELECT id FROM t ORDER BY n DESC, id LIMIT 5",
            "SELECT count(*), min(id) FROM t GROUP BY n ORDER BY 2",
            "SELECT count(DISTINCT n), min(n), max(n), sum(n) FROM t",
            f"SELECT sum(n), avg(n), max(n) {finite}",
            "SELECT sum(n), avg(n), count(DISTINCT n) FROM t WHERE id IN (0, 1, 2, 15, 19)",
            "SELECT a.id, b.id FROM t a JOIN t b USING (n) ORDER BY 1, 2",
            "SELECT id FROM t WHERE n IN (3, 'NaN', 1e-50) ORDER BY id",
            "SELECT id FROM t WHERE n IN (SELECT n FROM t WHERE id IN (1, 10)) ORDER BY id",
            "SELECT id, rank() OVER (ORDER BY n) FROM t ORDER BY id",
            "SELECT row_to_json(t) FROM t ORDER BY id",
            "SELECT count(*) FROM (SELECT n FROM t UNION SELECT 3.0) u",
        ],
    )


def test_a_frame_with_an_offset_is_exact_or_refused(amounts):
    query = """SELECT id, count(*) OVER (ORDER BY n {} RANGE BETWEEN {} PRECEDING AND {} FOLLOWING)
        FROM t WHERE {} ORDER BY id"""
    offsets = ["0", "3", "16.9", "0.0000000000035", "0.0000000000034", "1e30"]
    narrow = "id IN (0, 1, 2, 3, 4, 5, 15, 16)"
    assert_same(amounts, [query.format(order, it, it, narrow) for it in offsets for order in ("ASC", "DESC")])
    for at in 8, 9, 12, 13:
        assert outcome(amounts[0], query.format("", 1, 1, f"id = {at}")) == "0A000"


def test_each_way_to_write_keeps_the_value(pair):
    execute_in_both(
        pair, "CREATE TABLE t (id int PRIMARY KEY, n numeric, m numeric[]);\nCREATE TABLE u (id int, n numeric)"
    )
    for at, text in enumerate(VALUES):
        number, literal = Decimal(text), text if text[-1].isdigit() else f"'{text}'"
        writes = [
            f"INSERT INTO t VALUES ({at}, {literal}, ARRAY[{literal}::numeric, NULL])",
            f"UPDATE t SET n = {literal} WHERE id = {at} RETURNING n, n::text",
            ("UPDATE t SET n = %t, m = %t WHERE id = %s", [number, [number], at]),
            ("UPDATE t SET n = %b, m = %b WHERE id = %s RETURNING m, n + 0", [number, [number], at]),
            f"UPDATE t SET n = numeric '{text}' WHERE id = {at}",
            (f"INSERT INTO t VALUES ({at}, %s) ON CONFLICT (id) DO UPDATE SET n = t.n + excluded.n", [number]),
            f"UPDATE t SET n = n * 1.10 WHERE id = {at} AND n <> 3 RETURNING n > 1",
            f"INSERT INTO u SELECT id, n FROM t WHERE id = {at} RETURNING n",
            f"MERGE INTO t USING u ON t.id = u.id AND t.id = {at} WHEN MATCHED THEN UPDATE SET n = u.n - 1.5",
            f"SELECT n FROM t WHERE id = {at} FOR UPDATE",
        ]
        check = f"SELECT * FROM t WHERE id = {at}"
        assert_same(pair, [step for write in writes for step in (write, check)])
    floats = [("UPDATE t SET n = %s WHERE id = 0 RETURNING n", [it]) for it in (0.1 + 0.2, 1e300, float("nan"))]
    assert_same(
        pair,
        [*floats, "UPDATE t SET n = 0.1::real WHERE id = 0 RETURNING n", "DELETE FROM u WHERE id = 18 RETURNING n"],
    )


@pytest.mark.parametrize("form", ["text", "binary"])
def test_copy_keeps_the_value(amounts, form):
    ours, theirs = amounts
    # PostgreSQL sends an infinity with a scale that means nothing.
    if form == "binary":
        execute_in_both(amounts, "DELETE FROM t WHERE abs(n) = 'Infinity'")
    data = []
    for connection in amounts:
        with connection.cursor().copy(f"COPY (SELECT * FROM t ORDER BY id) TO STDOUT (FORMAT {form})") as copy:
            data.append(b"".join(copy))
    assert data[0] == data[1]
    ours.execute("DELETE FROM t")
    with ours.cursor().copy(f"COPY t FROM STDIN (FORMAT {form})") as copy:
        copy.write(data[1])
    assert_same((ours, theirs), ["SELECT * FROM t ORDER BY id"])


@pytest.mark.parametrize("declared", ["78,0", "50,30", "1000,500", "3,-2", "2,5"])
def test_a_declared_type_of_any_size_rounds_and_is_a_key(pair, declared):
    execute_in_both(pair, f"CREATE TABLE t (n numeric({declared}) PRIMARY KEY, m numeric({declared})[])")
    inserts = [
        f"INSERT INTO t VALUES ('{it}', '{{{it}}}') RETURNING *" for it in [*VALUES, "1250", "-1e10", "0.000125"]
    ]
    searches = [f"SELECT n FROM t WHERE n {sign} '{it}' ORDER BY n" for it in VALUES for sign in ("=", "<", ">=")]
    described = """SELECT format_type(atttypid, atttypmod) FROM pg_attribute
        WHERE attrelid = 't'::regclass AND attnum > 0 ORDER BY attnum"""
    assert_same(pair, [*inserts, *searches, described, f"SELECT (n * 1.5)::numeric({declared}) FROM t WHERE n = 0"])


@pytest.mark.parametrize("clause", ["", "USING vinyl", "DISTRIBUTED GLOBALLY"])
def test_a_key_is_compared_by_value(pair, clause):
    execute_in_both(pair, f"CREATE TABLE t (n numeric PRIMARY KEY, u numeric UNIQUE, v int) {clause}")
    execute_in_both(pair, "INSERT INTO t VALUES " + ", ".join(f"('{it}', '{it}', 0)" for it in KEYS))
    statements = []
    for it in [*KEYS, "3.000", "19.9", "0.0"]:
        statements += [
            f"INSERT INTO t VALUES ('{it}', 7, 0)",
            f"INSERT INTO t VALUES (7, '{it}', 0)",
            f"INSERT INTO t VALUES ('{it}', 7, 0) ON CONFLICT (n) DO UPDATE SET v = t.v + 1 RETURNING *",
            f"INSERT INTO t VALUES (7, '{it}', 0) ON CONFLICT (u) DO UPDATE SET v = t.v + 1 RETURNING *",
            f"INSERT INTO t VALUES (7, '{it}', 0) ON CONFLICT DO NOTHING RETURNING *",
        ]
    for it in VALUES:
        statements += [("SELECT * FROM t WHERE n = %s", [Decimal(it)]), f"UPDATE t SET v = v + 1 WHERE u = '{it}'"]
    statements += [
        "INSERT INTO t VALUES (8.0, 8, 0), (8.00, 9, 0)",
        "INSERT INTO t VALUES (8, 8.0, 0), (9, 8.00, 0)",
        "INSERT INTO t VALUES (8.0, 8, 0), (8.00, 9, 0) ON CONFLICT (n) DO UPDATE SET v = 1",
        "INSERT INTO t VALUES (8.0, 8, 0), (8.00, 9, 0), (9, 8.000, 0) ON CONFLICT DO NOTHING RETURNING *",
        "SELECT * FROM t WHERE n IN (3, 3.0, 3.00)",
        "UPDATE t SET v = v + 1 WHERE n IN (3, 3.0, 3.00) RETURNING *",
        "UPDATE t SET n = 3.00, u = 3.0 WHERE n = 3 RETURNING *",
        "BEGIN",
        "DELETE FROM t WHERE n = 19.9",
        "INSERT INTO t VALUES (19.900, 19.9000, 5)",
        "UPDATE t SET v = -1 WHERE n = 'NaN'",
        "SELECT * FROM t WHERE n > 0 ORDER BY n LIMIT 3",
        "SELECT * FROM t WHERE u = 19.9",
        "COMMIT",
        "SELECT * FROM t ORDER BY n",
    ]
    assert_same(pair, statements)


def test_vinyl_finds_a_key_of_another_scale_on_disk(pg_cluster, pair):
    execute_in_both(pair, "CREATE TABLE t (n numeric PRIMARY KEY, u numeric UNIQUE) USING vinyl")
    execute_in_both(pair, "INSERT INTO t SELECT i + 0.50, i + 0.50 FROM generate_series(1, 50) i")
    for instance in pg_cluster:
        instance.eval("box.snapshot()")
    forms = ["SELECT * FROM t WHERE n = {}", "SELECT * FROM t WHERE u = {}", "INSERT INTO t VALUES ({}, NULL)"]
    assert_same(pair, [form.format(f"{at}.5") for at in range(1, 51) for form in forms])


def test_a_wide_key_cannot_end_in_a_zero(amounts):
    ours = amounts[0]
    ours.execute("CREATE TABLE parent (n numeric PRIMARY KEY); DELETE FROM t WHERE id IN (1, 10, 15, 19)")
    ours.execute("INSERT INTO parent SELECT trim_scale(n) FROM t")
    for statement in [
        f"INSERT INTO parent VALUES (7.{'0' * 60})",
        "CREATE UNIQUE INDEX ON t (n)",
        "CREATE UNIQUE INDEX ON t (id, n)",
        "ALTER TABLE t ADD FOREIGN KEY (n) REFERENCES parent",
        "ALTER TABLE t DROP CONSTRAINT t_pkey, ADD PRIMARY KEY (n)",
    ]:
        with pytest.raises(psycopg.errors.NumericValueOutOfRange, match="trim_scale"):
            ours.execute(statement)
    ours.execute("UPDATE t SET n = trim_scale(n); ALTER TABLE t ADD UNIQUE (n), ADD FOREIGN KEY (n) REFERENCES parent")


@pytest.mark.parametrize("child", ["numeric", "numeric(12,2)", "numeric(80,50)", "bigint"])
@pytest.mark.parametrize("parent", ["numeric", "numeric(12,2)", "numeric(80,50)"])
def test_a_foreign_key_is_compared_by_value(pair, parent, child):
    execute_in_both(
        pair,
        f"CREATE TABLE p (n {parent} PRIMARY KEY);\nCREATE TABLE c (id int, n {child} REFERENCES p ON DELETE CASCADE)",
    )
    numbers = ["3.0", "19.90", THIRD, "1e9", "-0.5"]
    references = ["3", "3.00", "19.9", THIRD, "0.33", "1e9", "4", "-0.50"]
    statements = [f"INSERT INTO p VALUES ({it})" for it in numbers]
    statements += [f"INSERT INTO c VALUES ({at}, {it})" for at, it in enumerate(references)]
    for number in [*numbers, "0.33"]:
        statements += [f"DELETE FROM p WHERE n = {number} RETURNING n", "SELECT * FROM c ORDER BY id"]
    assert_same(pair, statements)


@pytest.mark.sampled(every=3)
@pytest.mark.parametrize("wide_share", [0, 0.02, 0.3])
def test_indexes_change_no_result(pair, wide_share):
    rng = random.Random(75)

    def number():
        if rng.random() < wide_share:
            return rng.choice(VALUES[7:11] + VALUES[12:18])
        return str(Decimal(rng.randrange(-30, 30) * 100).scaleb(-3).quantize(Decimal(10) ** -rng.randrange(1, 4)))

    execute_in_both(pair, "CREATE TABLE t (id int PRIMARY KEY, g int, n numeric, m numeric)")
    rows = [f"({at}, {rng.randrange(8)}, '{number()}', nullif('{number()}', 0.0))" for at in range(200)]
    execute_in_both(
        pair, f"INSERT INTO t VALUES {', '.join(rows)};\nCREATE INDEX ON t (n, m);\nCREATE INDEX ON t (g, m)"
    )
    execute_in_both(pair, "CREATE INDEX ON t ((n * m))")
    statements = []
    for _ in range(60):
        low, high, group = f"'{number()}'", f"'{number()}'", rng.randrange(8)
        conditions = [f"n = {low}", f"n < {low}", f"n BETWEEN {low} AND {high}", f"n = {low} AND m > {high}", "true"]
        conditions += [f"g = {group}", f"g = {group} AND m <= {low}", f"n IN ({low}, {high}, 3)", f"n * m > {low}"]
        for condition in conditions:
            order = rng.choice(["n", "n DESC", "m", "m DESC", "n, m", "g, m", "n * m"])
            statements.append(f"SELECT id FROM t WHERE {condition} ORDER BY {order}, id LIMIT {rng.choice([2, 500])}")
        statements.append(f"SELECT trim_scale(min(m)), trim_scale(max(m)), count(DISTINCT m) FROM t WHERE g = {group}")
    assert_same(pair, statements)


def test_definitions_compute_with_all_digits(pair):
    execute_in_both(
        pair,
        f"""CREATE DOMAIN amount AS numeric CHECK (VALUE <> 1e-50);
        CREATE TABLE t (id int PRIMARY KEY, n numeric CHECK (n <> 3.5e-12), d amount, a numeric DEFAULT 1.50,
            b numeric DEFAULT {THIRD}, c numeric DEFAULT 1 / 3.0, g numeric GENERATED ALWAYS AS (n * 1.10) STORED);
        CREATE INDEX ON t (n) WHERE n > 0;
        CREATE VIEW v AS SELECT id, n, n / 7 AS part FROM t""",
    )
    inserts = [f"INSERT INTO t (id, n, d) VALUES ({at}, '{it}', '{it}') RETURNING *" for at, it in enumerate(VALUES)]
    changes = [
        "ALTER TABLE t ADD e numeric DEFAULT 2.50",
        "ALTER TABLE t ALTER a TYPE numeric(60,45), ALTER c TYPE numeric(5,2)",
        "ALTER TABLE t ALTER a TYPE numeric, ALTER c TYPE numeric",
        "ALTER TABLE t ALTER d TYPE text",
        "ALTER TABLE t ALTER d TYPE numeric USING d::numeric",
        "ALTER TABLE t ALTER b TYPE float8, ALTER e TYPE int",
        "ALTER TABLE t ALTER b TYPE numeric, ALTER e TYPE numeric",
    ]
    assert_same(
        pair,
        [
            *inserts,
            "SELECT * FROM v ORDER BY id",
            "SELECT id FROM t WHERE n > 0 ORDER BY n, id",
            "SELECT column_default FROM information_schema.columns WHERE table_name = 't' AND column_name = 'a'",
            "CREATE TABLE w AS SELECT id, n, n / 3 AS third, 1.50 AS k, n::numeric(1000,2) AS r FROM t WHERE id < 11",
            "CREATE TABLE x (LIKE w)",
            "INSERT INTO x SELECT * FROM w",
            "SELECT * FROM x ORDER BY id",
            *(step for change in changes for step in (change, "SELECT * FROM t ORDER BY id")),
        ],
    )


ROUTINES = """CREATE TABLE log (id int, n numeric, s text);
CREATE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
    INSERT INTO log VALUES (NEW.id, NEW.n, OLD.n || ' ' || row_to_json(NEW)); NEW.n := NEW.n * 1.0; RETURN NEW; END $$;
CREATE TRIGGER audit BEFORE UPDATE ON t FOR EACH ROW EXECUTE FUNCTION audit();
CREATE FUNCTION selected(k int) RETURNS numeric LANGUAGE plpgsql AS $$ DECLARE v numeric; BEGIN
    SELECT n INTO v FROM t WHERE id = k; RETURN v; END $$;
CREATE FUNCTION by_record(k int) RETURNS text LANGUAGE plpgsql AS $$ DECLARE r record; w t%ROWTYPE; v t.n%TYPE; BEGIN
    FOR r IN SELECT * FROM t WHERE id = k LOOP v := r.n; END LOOP; SELECT * INTO w
    FROM t WHERE id = k; RETURN v || ' ' || w; END $$;
CREATE FUNCTION equal_to(v numeric) RETURNS bigint LANGUAGE plpgsql AS $$ BEGIN
    RETURN (SELECT count(*) FROM t WHERE n = v AND n + 1 = v + 1); END $$;
CREATE FUNCTION executed(v numeric) RETURNS text LANGUAGE plpgsql AS $$ DECLARE s text; BEGIN
    EXECUTE 'SELECT $1 * 2' INTO s USING v; RETURN s; END $$;
CREATE FUNCTION rows_of(k int) RETURNS SETOF t LANGUAGE plpgsql AS $$ BEGIN
    RETURN QUERY SELECT * FROM t WHERE id = k; END $$;
CREATE FUNCTION in_sql(k int) RETURNS numeric LANGUAGE sql AS 'SELECT n FROM t WHERE id = k'"""


def test_routines_keep_all_digits(amounts):
    execute_in_both(amounts, ROUTINES)
    calls = ["selected({})", "by_record({})", "in_sql({})", "* FROM rows_of({})"]
    calls += ["equal_to(n), executed(n) FROM t WHERE id = {}"]
    statements = [f"SELECT {call.format(at)}" for at in range(len(VALUES)) for call in calls]
    statements += [("SELECT equal_to(%s)", [Decimal(it)]) for it in VALUES]
    statements += ["UPDATE t SET s = 'x'", "SELECT * FROM t ORDER BY id", "SELECT * FROM log ORDER BY id"]
    assert_same(amounts, statements)


PROCEDURES = """CREATE PROCEDURE plain(k int, v numeric DEFAULT 1.5) LANGUAGE plpgsql AS $$ BEGIN
    UPDATE t SET n = v WHERE id = k; END $$;
CREATE PROCEDURE in_sql(k int, v numeric) LANGUAGE sql AS 'UPDATE t SET n = n + v WHERE id = k';
CREATE PROCEDURE returning_it(k int, INOUT v numeric) LANGUAGE plpgsql AS $$ BEGIN
    UPDATE t SET n = v WHERE id = k RETURNING n * 1.0 INTO v; END $$;
CREATE PROCEDURE copying(k int) LANGUAGE plpgsql AS $$ DECLARE v numeric; BEGIN
    SELECT n INTO v FROM t WHERE id = k; CALL plain(0, v); END $$;
CREATE PROCEDURE basic(k int, factor int) LANGUAGE plpgsql AS $$ BEGIN
    UPDATE t SET n = n * factor + 0.10 WHERE id = k; UPDATE t SET n = n - factor, s = n WHERE id = k; END $$;
CREATE FUNCTION same(v numeric) RETURNS numeric LANGUAGE plpgsql AS $$ BEGIN RETURN v; END $$"""


def test_procedures_keep_all_digits(amounts):
    execute_in_both(amounts, PROCEDURES)
    calls = ["CALL plain(0)"]
    for at, text in enumerate(VALUES):
        calls += [f"CALL {name}(0, '{text}')" for name in ("plain", "in_sql", "returning_it")]
        calls += [("CALL plain(0, %s)", [Decimal(text)]), f"CALL copying({at})", "CALL basic(0, 3)"]
        calls += [("SELECT same(%s)", [Decimal(text)]), f"SELECT same({text if text[-1].isdigit() else 0})"]
    assert_same(amounts, [step for call in calls for step in (call, "SELECT * FROM t WHERE id = 0")])


def test_array_variables_keep_all_digits(amounts):
    execute_in_both(
        amounts,
        """CREATE FUNCTION changed(INOUT a numeric[], v numeric) LANGUAGE plpgsql AS $$ DECLARE x numeric; BEGIN
            a := a || v; a[4] := a[1] * 1.0; a := array_append(a, 2.50); SELECT a || n INTO a
            FROM t WHERE id = 2; FOREACH x IN ARRAY a LOOP a := a || x; END LOOP; END $$;
        CREATE FUNCTION gathered() RETURNS text LANGUAGE plpgsql AS $$ DECLARE a numeric[]; BEGIN
            SELECT array_agg(n ORDER BY id) INTO a FROM t; RETURN (SELECT count(*) FROM t WHERE n = ANY (a))
            || a::text; END $$;
        CREATE PROCEDURE doubled(INOUT a numeric[]) LANGUAGE plpgsql AS $$ BEGIN a := a || a; END $$""",
    )
    calls = ["SELECT gathered()", "SELECT changed(ARRAY[n, 1.50], n) FROM t ORDER BY id"]
    assert_same(amounts, [*calls, *(f"CALL doubled('{{{it}}}')" for it in VALUES)])


def test_a_basic_procedure_can_call_all_functions_of_the_port(pair):
    body = """DECLARE x float8; BEGIN x := {}(60);
        UPDATE t SET v = x + sind(v) WHERE id = k; DELETE FROM t WHERE id = 0; END"""
    create = "CREATE PROCEDURE turn(k int) LANGUAGE plpgsql AS $$ " + body + " $$"
    execute_in_both(pair, "CREATE TABLE t (id int PRIMARY KEY, v float8);\nINSERT INTO t VALUES (1, 30)")
    assert outcome(pair[0], create.format("missing")) == "42883"
    assert_same(pair, [create.format("cosd"), "CALL turn(1)", "SELECT * FROM t"])


@pytest.mark.parametrize("declared", ["39,1", "3,4", "3,-1"])
def test_iproto_declares_only_decimals(pg_cluster, declared):
    expect_error("INVALID_STATEMENT", pg_cluster[0].sql, f"CREATE TABLE refused (n DECIMAL({declared}))")


def as_sent(text):
    """IPROTO has a number that no decimal holds as its text."""
    number = Decimal(text)
    digits = f"{number:f}"
    return number if number.is_finite() and len(digits.lstrip("-0").replace(".", "")) <= 38 else digits


@pytest.mark.parametrize("executor", EXECUTORS)
def test_iproto_returns_the_stored_values_and_computes_with_decimals(pg_cluster, conn, executor):
    instance = pg_cluster[0]

    def sql(text):
        return [list(row) for row in instance.sql(text, executor=executor)]

    conn.execute("DROP TABLE IF EXISTS shared; CREATE TABLE shared (id int, n numeric PRIMARY KEY, m numeric, s text)")
    conn.execute(f"INSERT INTO shared SELECT id, n::numeric, n::numeric FROM (VALUES {listed(KEYS)}) v (id, n)")
    stored = [[as_sent(it)] for it in KEYS]
    assert sql("SELECT n FROM shared ORDER BY id") == stored
    assert sql("SELECT b.m FROM shared a JOIN (SELECT * FROM shared) b USING (id) ORDER BY id LIMIT 50") == stored
    assert sql("SELECT m FROM shared WHERE id = 4") == [[Decimal("3.5e-12")]]
    expect_error("VALUE_OUT_OF_RANGE", sql, "SELECT sum(m) FROM shared")
    assert sql("SELECT m * 2, sum(n) FROM shared WHERE id = 2 GROUP BY m") == [[Decimal("39.8"), Decimal("19.9")]]
    assert instance.call("crud.get", "shared", [Decimal("3.00")])["rows"] == [[1, Decimal(3), Decimal(3), None]]
    before = outcome(conn, "SELECT id, n, m FROM shared ORDER BY id")
    instance.sql("UPDATE shared SET s = 'x'", executor=executor)
    instance.sql("UPDATE shared SET id = id + 100 RETURNING id", executor=executor)
    assert outcome(conn, "SELECT id - 100, n, m FROM shared WHERE s = 'x' ORDER BY id") == before
    instance.sql("UPDATE shared SET m = m + 1 WHERE id = 102", executor=executor)
    instance.call("crud.update", "shared", [3], [["+", "m", Decimal("0.50")]])
    assert outcome(conn, "SELECT m FROM shared WHERE id IN (101, 102) ORDER BY id") == [[b"3.50"], [b"20.9"]]
    instance.sql("DELETE FROM shared", executor=executor)
    assert sql("SELECT count(*) FROM shared") == [[0]]
