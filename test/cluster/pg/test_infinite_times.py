"""A date or a timestamp can be `infinity` or `-infinity`, which are later and earlier than all others."""

import psycopg
import pytest
import tarantool

from pg.comparison import assert_same, execute_in_both, outcome

TYPES = ["date", "timestamp", "timestamptz"]
VALUES = ["infinity", "-infinity", "2020-02-29", "0001-01-02", "9999-12-30"]
EXECUTORS = ["auto", "datafusion"]
ROWS = ", ".join(f"({at}, '{value}')" for at, value in enumerate(VALUES))

EXPRESSIONS = [
    "v",
    "v::text",
    *(f"v::{ty}" for ty in [*TYPES, "time", "timestamp(0)"]),
    *(f"ARRAY[v]::{ty}[]::text" for ty in [*TYPES, "text"]),
    *(f"v {sign} {ty} '{it}'" for sign in "<=>" for ty in TYPES for it in VALUES[:3]),
    *(f"v {sign} INTERVAL '1 {unit}'" for sign in "+-" for unit in ["second", "day", "month"]),
    *(f"extract({part} FROM v)" for part in ["year", "month", "day", "epoch", "dow", "century"]),
    *(f"date_part('{part}', v)" for part in ["year", "month", "epoch"]),
    *(f"date_trunc('{unit}', v)" for unit in ["hour", "day", "year"]),
    "v + 1",
    "v - 1",
    "v + TIME '01:00'",
    "v - v",
    "v - DATE '2020-01-01'",
    "TIMESTAMP '2020-01-01' - v",
    "v AT TIME ZONE 'Asia/Tokyo'",
    "date_bin(INTERVAL '1 day', v, TIMESTAMP '2020-01-01')",
    "to_char(v, 'YYYY')",
    "to_json(v)::text",
    "jsonb_build_array(v)::text",
    "isfinite(v)",
    "v || 'x'",
    "concat(v, 'x')",
    "coalesce(v, TIMESTAMP '2020-01-01')",
    "greatest(v, DATE '2020-01-01')",
    "least(v, TIMESTAMP '2020-01-01')",
    "nullif(v, 'infinity')",
    "CASE WHEN id < 2 THEN v ELSE TIMESTAMP '2020-01-01' END",
    "v IN ('infinity', '2020-02-29')",
    "v = ANY (ARRAY[v])",
    "v < now()",
    "v BETWEEN '2020-01-01' AND 'infinity'",
    "(v, v) OVERLAPS (DATE '2020-01-01', DATE 'infinity')",
    "(SELECT v FROM t WHERE id = 0)",
]


@pytest.fixture(params=TYPES)
def ty(request, pair):
    execute_in_both(pair, f"CREATE TABLE t (id int PRIMARY KEY, v {request.param});\nINSERT INTO t VALUES {ROWS}")
    return request.param


@pytest.mark.sampled(every=3)
@pytest.mark.parametrize("zone", ["UTC", "America/New_York"])
@pytest.mark.parametrize("executor", EXECUTORS)
def test_queries(pair, ty, executor, zone):
    pair[0].execute(f"SET picodata.executor = {executor}")
    execute_in_both(pair, f"SET TimeZone = '{zone}'")
    assert_same(
        pair,
        [
            *(f"SELECT {value} FROM t WHERE id = {at}" for value in EXPRESSIONS for at in range(2)),
            *(f"SELECT {value} FROM t WHERE id < 3 ORDER BY id" for value in EXPRESSIONS),
            ("SELECT v, ARRAY[v] FROM t WHERE id < 3 ORDER BY id", None, True),
            "SELECT id FROM t ORDER BY v",
            "SELECT id FROM t ORDER BY v DESC LIMIT 2",
            "SELECT min(v), max(v), count(DISTINCT v), array_agg(v ORDER BY v) FROM t WHERE id < 3",
            "SELECT mode() WITHIN GROUP (ORDER BY v), percentile_disc(1) WITHIN GROUP (ORDER BY v) FROM t",
            "SELECT v, count(*) FROM t WHERE id < 3 GROUP BY v ORDER BY 1",
            "SELECT a.id, b.id FROM t a JOIN t b USING (v) ORDER BY 1, 2",
            "SELECT id, lag(v) OVER (ORDER BY v) = '-infinity' FROM t ORDER BY id",
            "SELECT row_to_json(t) FROM t WHERE id < 3 ORDER BY id",
            "SELECT unnest(ARRAY[v, v]) FROM t WHERE id = 0",
        ],
    )


def test_a_frame_with_an_offset_refuses_an_infinite_key(pg_cluster, pair, ty):
    query = "SELECT count(*) OVER (ORDER BY v RANGE INTERVAL '1 day' PRECEDING) FROM compared.t WHERE id >= {}"
    assert_same(pair, [query.format(2)])
    assert pg_cluster[0].sql(query.format(2)) == [[1]] * 3
    with pytest.raises(psycopg.Error):
        pair[0].execute(query.format(0))
    with pytest.raises(tarantool.error.DatabaseError):
        pg_cluster[0].sql(query.format(0))


@pytest.mark.sampled(every=3)
@pytest.mark.parametrize("executor", EXECUTORS)
@pytest.mark.parametrize("clause", ["", "USING vinyl", "DISTRIBUTED GLOBALLY"])
def test_keys(pair, ty, clause, executor):
    pair[0].execute(f"SET picodata.executor = {executor}")
    execute_in_both(pair, f"CREATE TABLE k (v {ty} PRIMARY KEY, id int) {clause};\nINSERT INTO k SELECT v, id FROM t")
    execute_in_both(pair, "CREATE INDEX ON t (v)")
    bounds = [f"{other} '{it}'" for other in TYPES for it in VALUES[:3]]
    searches = [f"v {sign} {bound}" for sign in ["=", "<", "<=", ">", ">="] for bound in bounds]
    assert_same(
        pair,
        [
            *(f"SELECT id FROM {table} WHERE {search} ORDER BY v" for table in "tk" for search in searches),
            *(f"SELECT t.id, k.id FROM t JOIN k ON k.v = t.v::{other} ORDER BY 1" for other in TYPES),
            "INSERT INTO k VALUES ('infinity', 7)",
            "INSERT INTO k VALUES ('-infinity', 7) ON CONFLICT (v) DO UPDATE SET id = k.id + 10 RETURNING *",
            "DELETE FROM k WHERE v = 'infinity' RETURNING *",
            "UPDATE k SET v = 'infinity' WHERE id = 2 RETURNING *",
            "SELECT * FROM k ORDER BY v",
        ],
    )


def test_writes(pair, ty):
    statements = []
    for at, value in enumerate(VALUES[:2]):
        writes = [
            ("UPDATE t SET v = %s WHERE id = 2", [value]),
            *(f"UPDATE t SET v = {other} '{value}' WHERE id = 3" for other in TYPES),
            f"UPDATE t SET v = v + INTERVAL '1 day' WHERE id = {at}",
            f"UPDATE t SET v = (SELECT v FROM t WHERE id = {at}) WHERE id = 4",
        ]
        statements += [step for write in writes for step in (write, "SELECT * FROM t ORDER BY id")]
    changes = [f"ALTER TABLE t ALTER v TYPE {other}" for other in [*TYPES, "timestamp(0)", "text"]]
    changes += [f"ALTER TABLE t ALTER v TYPE {ty} USING v::{ty}", f"ALTER TABLE t ADD w {ty} DEFAULT 'infinity'"]
    assert_same(pair, [*statements, *(step for it in changes for step in (it, "SELECT * FROM t ORDER BY id"))])


@pytest.mark.parametrize("form", ["text", "binary"])
def test_copy(pair, ty, form):
    ours, theirs = pair
    data = []
    for connection in pair:
        with connection.cursor().copy(f"COPY (SELECT * FROM t ORDER BY id) TO STDOUT (FORMAT {form})") as copy:
            data.append(b"".join(copy))
    assert data[0] == data[1]
    ours.execute("DELETE FROM t")
    with ours.cursor().copy(f"COPY t FROM STDIN (FORMAT {form})") as copy:
        copy.write(data[1])
    assert_same((ours, theirs), ["SELECT * FROM t ORDER BY id"])


def test_definitions_and_routines(pair, ty):
    execute_in_both(
        pair,
        f"""CREATE TABLE periods (id int PRIMARY KEY, since {ty} NOT NULL DEFAULT '-infinity',
            until {ty} NOT NULL DEFAULT 'infinity', ends {ty}[] DEFAULT '{{infinity}}', CHECK (since < until),
            is_open bool GENERATED ALWAYS AS (NOT isfinite(until)) STORED);
        CREATE UNIQUE INDEX ON periods (since) WHERE until = 'infinity';
        CREATE VIEW open_periods AS SELECT id, until FROM periods WHERE until = 'infinity';
        CREATE FUNCTION later(k int) RETURNS {ty} LANGUAGE plpgsql AS $$ DECLARE x {ty}; BEGIN
            SELECT v INTO x FROM t WHERE id = k; RETURN x + INTERVAL '1 day'; END $$;
        CREATE FUNCTION equal_to(x {ty}) RETURNS bigint LANGUAGE sql AS 'SELECT count(*) FROM t WHERE v = x';
        CREATE FUNCTION reopen() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
            IF OLD.until < 'infinity' THEN NEW.until := 'infinity'; END IF; RETURN NEW; END $$;
        CREATE TRIGGER reopen BEFORE UPDATE ON periods FOR EACH ROW EXECUTE FUNCTION reopen()""",
    )
    assert_same(
        pair,
        [
            "INSERT INTO periods (id) VALUES (1) RETURNING *",
            "INSERT INTO periods (id) VALUES (2)",
            "INSERT INTO periods (id, since) VALUES (2, 'infinity')",
            "INSERT INTO periods (id, until, ends) VALUES (2, '2020-01-01', '{-infinity,2020-01-01}') RETURNING *",
            "SELECT * FROM open_periods",
            "UPDATE periods SET since = '2019-01-01' WHERE id = 2 RETURNING *",
            "SELECT column_default FROM information_schema.columns WHERE column_name = 'until' ORDER BY 1",
            "SELECT later(id), equal_to(v) FROM t WHERE id < 3 ORDER BY id",
            "SELECT equal_to('-infinity')",
        ],
    )


@pytest.mark.sampled(every=3)
@pytest.mark.parametrize("executor", EXECUTORS)
def test_iproto_gives_the_right_value_or_an_error(pg_cluster, pair, ty, executor):
    def sql(text):
        return [list(row) for row in pg_cluster[0].sql(text.replace("FROM t", "FROM compared.t"), executor=executor)]

    assert sql("SELECT v FROM t WHERE id < 2 ORDER BY v") == [["-infinity"], ["infinity"]]
    assert sql("SELECT id FROM t WHERE v = 'infinity'") == [[0]]
    assert sql("SELECT id FROM t WHERE v > TIMESTAMP '2020-01-01 10:00' ORDER BY id") == [[0], [2], [4]]
    differences = []
    for query in [f"SELECT ({value})::text FROM t WHERE id = {at}" for value in EXPRESSIONS for at in range(2)]:
        try:
            ours = [[value and value.encode() for value in row] for row in sql(query)]
        except tarantool.error.DatabaseError:
            continue
        if ours != (theirs := outcome(pair[1], query)):
            differences.append(f"{query}: {ours}, but PostgreSQL gives {theirs}")
    assert not differences, "\n".join(differences)
