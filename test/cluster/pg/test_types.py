"""Types, descriptions and the bytes of values, beside PostgreSQL. libpq is used directly, so nothing is converted."""

import pytest
from psycopg import pq

from harness import pg

TEXT, BINARY = 0, 1
OIDS = {
    **{"bool": 16, "bytea": 17, "int8": 20, "int2": 21, "int4": 23, "text": 25, "json": 114, "float4": 700},
    **{"float8": 701, "bpchar": 1042, "varchar": 1043, "date": 1082, "time": 1083, "timestamp": 1114},
    **{"timestamptz": 1184, "interval": 1186, "numeric": 1700, "uuid": 2950, "jsonb": 3802},
    **{"int4[]": 1007, "date[]": 1182, "text[]": 1009},
}
UUID = "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11"
SCHEMA = [
    """CREATE TABLE t (id int PRIMARY KEY, small smallint, big bigint, r real, d double precision, n numeric(10,2),
    plain numeric, c char(3), v varchar(20), w varchar, s text, b bytea, u uuid, day date, clock time, at timestamp,
    instant timestamptz, j json, jb jsonb, flag boolean)""",
    f"""INSERT INTO t VALUES (1, 2, 3000000000, 1.5, 2.25, 12.5, NULL, 'ab', 'v', 'w', 's', '\\x00ff', '{UUID}',
    '2024-02-29', '12:00:01', '2024-02-29 12:00:00', '2024-02-29 12:00:00+00', '{{"b": 1,  "a": 2}}',
    '{{"b": 1,  "a": 2}}', true)""",
    "CREATE VIEW of_t AS SELECT id, v, 1 AS one FROM t",
    "CREATE FUNCTION twice(x bigint) RETURNS bigint LANGUAGE sql AS 'SELECT 2 * x'",
    "CREATE PROCEDURE touch(k int, x date) LANGUAGE sql AS 'UPDATE t SET day = x WHERE id = k'",
]

# For each type, texts that it accepts and texts that it refuses.
VALUES = {
    "bool": (["t", "FALSE", " yes ", "0", "on"], ["maybe", ""]),
    "int2": (["0", "-32768", " +32767 "], ["32768", "1.5", ""]),
    "int4": (["-2147483648", "2147483647"], ["2147483648", "1e3", "x"]),
    "int8": (["-9223372036854775808", "9223372036854775807"], ["9223372036854775808"]),
    "float4": (["1.1", "1e6", "123456", "1e-5", "3.4028235e38", "1e-45", "NaN", "-Infinity"], ["1e39", "x"]),
    "float8": (["0.1", "1e15", "123456789012345", "1.7976931348623157e308", "5e-324", "NaN", "inf"], ["1e309", ""]),
    "numeric(38,10)": (["0", "-0.00000000005", "10000", "1e20", "1234567890123456789012345678.0123456789"], ["1e28"]),
    "numeric": (["0", "1.25", "-100", "0.0000000001", "1.50", "NaN", "1e40"], ["x"]),
    "numeric(5,0)": (["0.5", "99999"], ["99999.5", "1,5"]),
    "numeric(7,4)": (["0", "100", "-12.345", "0.0001"], ["x"]),
    "char(3)": (["", "é", "abc  "], []),
    "varchar(3)": (["a ", "ééé"], []),
    "text": (["", 'it\'s \\ "é"\n\U0001f600'], [b"\xff", b"\xed\xa0\x80"]),
    "bytea": (["", "\\x00ff5C", "a\\\\b\\001"], ["\\9"]),
    "uuid": ([UUID, "{" + UUID.upper() + "}", UUID.replace("-", "")], [UUID[:-1], ""]),
    "date": (["2000-01-01", "0001-01-01", "9999-12-31", "2020-01-01 +00", "infinity"], ["2023-02-29", "x"]),
    "time": (["00:00", "23:59:59.999999", "12:00:00.50"], ["x", "25:00"]),
    "timestamp": (["1999-12-31 23:59:59.999999", "0001-01-01", "2024-01-01T10:00:00+03"], ["2024-13-01", "x"]),
    "timestamptz": (["2024-06-01 12:00:00.5+05:30", "1969-12-31 23:59:59Z", "2024-01-01"], ["x"]),
    "json": (['{"b": 1,  "a": [1.50, null]}', '"é"', "1"], ["{", ""]),
    "jsonb": (['{"bb": 1,  "c": [1.50, null], "c": {}}', '"\\u00e9"', "true"], ["{'a': 1}"]),
    "interval": (["1 year 2 mons -3 days 04:05:06.7", "0", "-1 mons", "P1DT2H", "100 hours"], ["x"]),
    "int4[]": (["{}", "{1,NULL,-3}", "{{1,2},{3,4}}"], ["{1", "{x}", "{2147483648}"]),
    "int2[]": (["{1}"], []),
    "int8[]": (["{3000000000,1}"], []),
    "float8[]": (["{0.1,NaN}"], []),
    "numeric(4,2)[]": (["{1.5,NULL}"], []),
    "bool[]": (["{t,f}"], []),
    "text[]": (['{a,"b c","","NULL",NULL,"\\"\\\\",é}', "{}"], ['{"a}']),
    "varchar[]": (["{a}"], []),
    "bytea[]": (['{"\\\\x00ff"}'], []),
    "uuid[]": (["{" + UUID + "}"], []),
    "date[]": (["{2024-02-29,NULL}"], ["{2023-02-29}"]),
    "timestamptz[]": (['{"2024-02-29 12:00:00+03"}'], []),
    "jsonb[]": (['{"{\\"b\\":1,\\"a\\":2}"}'], []),
}

# Statements whose descriptions are compared.
DESCRIBED = """
SELECT * FROM t WHERE id = $1
SELECT * FROM of_t WHERE v = $1
SELECT 1 FROM t WHERE small = $1 AND big > $2 AND r < $3 AND $4 <> d AND n = $5 AND c = $6 AND v = $7 AND b = $8
SELECT 1 FROM t WHERE u = $1 AND day = $2 AND clock = $3 AND at = $4 AND instant = $5 AND flag = $6 AND $7
SELECT id FROM t WHERE id BETWEEN $1 AND $2 AND day IN ($3, $4) AND s LIKE $5 ORDER BY id LIMIT $6 OFFSET $7
SELECT id FROM t WHERE id = ANY($1) AND v <> ALL($2) AND u = ANY($3) AND $4 = ANY(ARRAY[big]) AND (id, day) > ($5, $6)
SELECT id FROM t WHERE $1 IN (SELECT day FROM t) AND EXISTS (SELECT 1 FROM t AS o WHERE o.big = t.id + $2)
SELECT $1, $2::int, $3::numeric(5,1), CAST($4 AS varchar(3)), $5::date[], $6 || 'a', $7 + 1, $8 * 1.5, NOT $9
SELECT at + $1, at - $2, day - $3, interval '1 day' * $4, j -> $5, jb #>> $6, big + $7, r * $8 FROM t
SELECT coalesce(day, $1), CASE WHEN $2 THEN n ELSE $3 END, nullif(big, $4), CASE id WHEN $5 THEN $6 END FROM t
SELECT substr(s, $1, $2), left($3, $4), round(n, $5), lower($6), twice($7), date_trunc($8, at), sqrt($9) FROM t
SELECT id FROM t WHERE length(s) > $1 AND lower(v) = $2 AND extract(year FROM day) = $3 AND now() > $4
SELECT small, count(*) FROM t GROUP BY small HAVING sum(id) > $1 AND avg(id) < $2 AND max(day) = $3
SELECT lag(v, $1) OVER (ORDER BY id), sum(id) OVER (ORDER BY id ROWS $2 PRECEDING), ntile($3) OVER () FROM t
SELECT $1 UNION ALL SELECT big FROM t
SELECT * FROM (VALUES (1, $1), ($2, 2.5)) AS x (a, b)
SELECT * FROM generate_series(1, $1) AS g, unnest($2::text[]) WITH ORDINALITY AS x (a, n)
SELECT a.id, b.v FROM t AS a JOIN t AS b ON a.big = b.id + $1 WHERE a.id = $2 FOR UPDATE
WITH RECURSIVE r (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM r WHERE n < $1) SELECT n FROM r
INSERT INTO t VALUES ($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $13, $14, $15, $16, $17, $18, $19, $20)
INSERT INTO t (day, id) VALUES ($1, $2 + 1), (DEFAULT, $3) RETURNING id, v AS name, id + 1, $4::date
INSERT INTO t (id, day, big) SELECT $1, $2, big FROM t WHERE u = $3
INSERT INTO t (id) VALUES ($1) ON CONFLICT (id) DO UPDATE SET day = $2, big = excluded.big + $3 WHERE t.r > $4
UPDATE t AS x SET n = $1, small = x.small + $2 FROM t AS o WHERE o.id = x.id AND o.day = $3 RETURNING x.*
DELETE FROM t WHERE at < $1 RETURNING jb
CALL touch($1, $2)
EXPLAIN SELECT id FROM t WHERE day = $1
CREATE TABLE other (id int PRIMARY KEY)
""".strip().splitlines()

# Queries whose descriptions and rows are compared, with both protocols and both formats.
QUERIES = """
SELECT * FROM t
SELECT * FROM t WHERE id = 1
SELECT 1, -2147483648, 2147483648, 1.50, 'a', NULL, true, 1 + 1, 1::int2 + 1::int2, 7 / 2, -id, id - 1 FROM t
SELECT small + 1, small * small, big + 1, r + r, r + 1, d * 2, n + 1, id & 1, small << 1, 2 ^ 2::float8 FROM t
SELECT count(*), sum(small), sum(id), sum(big), sum(d), sum(n), avg(r), min(v), max(day), bool_and(flag) FROM t
SELECT array_agg(id), array_agg(v), array_agg(u), array_agg(day), string_agg(v, ','), json_agg(id) FROM t
SELECT ARRAY[1, 2], ARRAY[1, big], ARRAY['a'], ARRAY[[1], [2]], (ARRAY[1, 2])[1], (ARRAY[1, 2])[1:1] FROM t
SELECT array_length(ARRAY[1], 1), cardinality(ARRAY[1]), array_position(ARRAY[5], 5), ARRAY(SELECT 1), ARRAY[1] || 2
SELECT CASE WHEN flag THEN 1 ELSE 2 END, coalesce(v, 'a'), coalesce(small, 0), greatest(id, big), nullif(id, 2) FROM t
SELECT length(s), upper(v), v || c, abs(small), round(d), round(n, 1), floor(id), position('s' IN s), md5(s) FROM t
SELECT day + 1, day - day, at - at, day + interval '1 hour', instant - interval '1 day', date_trunc('day', at) FROM t
SELECT extract(year FROM day), date_part('year', day), at AT TIME ZONE 'UTC', instant AT TIME ZONE 'UTC' FROM t
SELECT j -> 'a', jb -> 'a', jb ->> 'a', j::jsonb, to_jsonb(id), jsonb_build_object('b', 1, 'a', 2) FROM t
SELECT s::varchar, s::varchar(5), s::char(2), id::text, id::numeric(4,1), big::float4, v::text, u::text FROM t
SELECT row_number() OVER (), rank() OVER (ORDER BY id), lag(id, 1, 0) OVER (), first_value(v) OVER () FROM t
SELECT (SELECT v FROM t), (SELECT 1), EXISTS (SELECT 1), id IN (1), twice(id) FROM t
SELECT x.* FROM (SELECT v, n, 1 AS one, 'a' AS a FROM t) AS x
SELECT v, id FROM t UNION ALL SELECT v, small FROM t ORDER BY 2
SELECT id, a.v FROM t AS a FULL JOIN t AS b USING (id)
SELECT g, generate_series(1, 2), unnest(ARRAY[1, 2]) FROM generate_series(1, 1) AS g
VALUES (1, 'a', NULL), (2, 'b', 1.5)
VALUES (CASE WHEN false THEN 1 ELSE 2.5 END, (CASE WHEN false THEN 1 ELSE 2.25 END)::numeric)
SELECT 1::numeric, 1.123456789012345::numeric, '1e-20'::numeric, 1e30::numeric, '1.50'::numeric, NULL::numeric
SELECT numeric '1.123456789012345', 1e-30::float8::numeric, '0.12345678901234567890123456789012345'::numeric
SELECT id::numeric, big::numeric, n::numeric, r::numeric, d::numeric, (d / 7e3)::numeric, (j ->> 'a')::numeric FROM t
SELECT round(d::numeric, 1), round((d / 7e30)::numeric, 2), round(id::numeric, 2), round(r::numeric) FROM t
SELECT round(id::numeric / 3, 12), round(100 * d::numeric * r::numeric, 2), (d / 7e30)::numeric::numeric(5,2) FROM t
SELECT sum(big)::numeric, sum(n)::numeric, round(avg(id)::numeric, 3), round(avg(d)::numeric, 3), sum(d::numeric) FROM t
SELECT round(d::numeric, 1), d::numeric FROM t GROUP BY d::numeric
SELECT '{1.123456789012345}'::numeric[], ARRAY[n]::numeric[], (ARRAY[1::numeric, '1.55'])[2] FROM t
SELECT '{{1},{2}}'::int[], '{1}'::_int4, '{{a}}'::_text, CAST('{1.5}' AS _numeric)
SELECT at - at < '1 day', '24 hours' = interval '1 day', at - at BETWEEN '-1 day' AND '1 hour' FROM t
SELECT interval '1 day' IN ('24 hours', '1 hour') AS found
UPDATE t SET small = small WHERE id = 1 RETURNING v, jb, small + 1
""".strip().splitlines()

# Statements whose results depend on the types of their parameters, each with those types and the values.
TYPED = [
    ("SELECT $1 * $2", ["int8", "int8"], ["2000000000", "2"]),
    ("SELECT $1 + $2", ["int2", "int2"], ["32767", "1"]),
    (
        "SELECT $1 a, $2 b, $3 c",
        ["timestamptz"] * 3,
        ["2024-07-01 12:00 CET", "2024-07-01 12:00 eet", "2024-07-01 PDT"],
    ),
    ("SELECT $1 AS at", ["timestamptz"], ["2024-07-01 12:00 +0300 UTC"]),
    ("SELECT coalesce($1, 1) / 2 AS a, CASE WHEN id = 1 THEN 1 ELSE $1 END / 2 AS b FROM t", ["float8"], [None]),
    ("SELECT greatest($1, 1) / 2 = 0.5, coalesce($2, 1) > 0", ["numeric"] * 2, [None, "0.000000000001"]),
    ("SELECT $1::numeric a, $2::numeric b, $3::numeric c", [], ["1.50", "1e-20", "1e30"]),
    ("SELECT $1::numeric a, $2::numeric b, $3::numeric c", ["float8", "text", "int4"], ["1.5e-25", "1.50", "7"]),
    ("SELECT $1::numeric[] AS a", [], ["{0.123456789012345,NULL}"]),
    ("SELECT id FROM t WHERE n = $1::numeric OR n = ANY($2::numeric[])", [], ["12.500000000001", "{12.500000000001}"]),
    ("SELECT round(d::numeric, $1::int) FROM t", [], ["1"]),
    ("SELECT $1 AS a", ["int4", "date"], ["1", "2024-02-29"]),
    ("SELECT id FROM t WHERE id = 1", ["text"], ["unused"]),
    ("SELECT $1 || $2", [], [None, None]),
    ("SELECT id FROM t LIMIT $1 OFFSET $2", ["numeric", "float8"], ["1", "0"]),
    ("SELECT abs($1)", [], ["-1.5"]),
    ("SELECT $1, $2, ($3)", ["numeric", "bool", "date"], ["1.5", "t", "2024-02-29"]),
    ("SELECT $1 / 2, $2 / 2", ["int4", "float8"], ["5", "5"]),
    ("SELECT $1 + 1, $1 - $2, $1 < $2", ["date", "date"], ["2024-03-01", "2024-02-01"]),
    ("SELECT $1 + $2, $2 * 2", ["timestamptz", "interval"], ["2024-01-31 00:00+03", "1 mon"]),
    ("SELECT $1 + $2, -$3, coalesce($4, 'x')", ["timestamp", "interval", "int4", "text"], [None] * 4),
    ("SELECT $1::text, $2::text, to_json($3)", ["float4", "uuid", "json"], ["1.1", UUID.upper(), "[1]"]),
    ("SELECT id FROM t WHERE day = $1", ["timestamp"], ["2024-02-29 12:00"]),
    ("SELECT id FROM t WHERE at > $1", ["date"], ["2024-02-29"]),
    (
        "SELECT id FROM t WHERE u = $1 AND r = $2 AND c = $3 AND instant = $4",
        [],
        [UUID, "1.5", "ab", "2024-02-29 12:00Z"],
    ),
    (
        "SELECT id FROM t WHERE id = ANY($1) AND day = ANY($2) AND u = ANY($3)",
        [],
        ["{1}", "{2024-02-29}", f"{{{UUID}}}"],
    ),
    ("SELECT id = ANY($1), id = ANY($2), id <> ALL($1), v = ANY($3) FROM t", [], ["{}", None, "{v,NULL}"]),
    (
        "SELECT cardinality($1), cardinality($2), $3[1] + 1",
        ["int4[]", "text[]", "date[]"],
        ["{}", None, "{2024-02-29}"],
    ),
    ("SELECT * FROM unnest($1::int[], $2::text[])", [], ["{1,2}", "{}"]),
    (
        "SELECT id FROM t\nWHERE 'é' <> $1 AND at > $2 - $3 LIMIT $4",
        ["text", "timestamp", "interval"],
        ["", "2024-03-01", "2 days", "1"],
    ),
    ("SELECT date_trunc($1, at), at - $2::interval, generate_series(1, $3) FROM t", [], ["month", "1 day", "2"]),
    ("SELECT id FROM t WHERE ($1::date IS NULL OR day = $1) LIMIT $2", [], [None, None]),
    ("UPDATE t SET at = $1 + interval '12 hours' WHERE id = $2 RETURNING at", ["date"], ["2024-02-29", "1"]),
]


@pytest.fixture(scope="module")
def both(pg_cluster, server):
    """Connections of libpq to picodata and to PostgreSQL, which have the same schema."""
    with pg.connect(pg_cluster[0]) as ours, server.connect("types") as theirs:
        for statement in SCHEMA:
            ours.execute(statement)
            theirs.execute(statement)
        yield ours.pgconn, theirs.pgconn


def outcome(result):
    """Returns the SQLSTATE of a result, or its parameters, columns and rows."""
    if result.status == pq.ExecStatus.FATAL_ERROR:
        return result.error_field(pq.DiagnosticField.SQLSTATE).decode()
    columns = range(result.nfields)
    return {
        "parameters": [result.param_type(at) for at in range(result.nparams)],
        "columns": [(result.fname(at), result.ftype(at), result.fmod(at), result.fsize(at)) for at in columns],
        "rows": [[result.get_value(row, at) for at in columns] for row in range(result.ntuples)],
    }


def describe(connection, text):
    prepared = connection.prepare(b"", text.encode())
    return prepared if prepared.status == pq.ExecStatus.FATAL_ERROR else connection.describe_prepared(b"")


def execute(connection, text, values=(), types=(), sent=TEXT, received=TEXT):
    values = [value.encode() if isinstance(value, str) else value for value in values]
    oids = [OIDS[name] for name in types] + [0] * (len(values) - len(types))
    return connection.exec_params(text.encode(), values, oids, [sent] * len(values), received)


def compare(both, run, *arguments, **options):
    """Checks that both servers give the same outcome, and returns it."""
    ours, theirs = (run(connection, *arguments, **options) for connection in both)
    assert outcome(ours) == outcome(theirs), (arguments, options, ours.error_message, theirs.error_message)
    return outcome(theirs)


@pytest.mark.parametrize("name", VALUES)
def test_values_have_the_bytes_of_postgresql_in_both_directions(both, name):
    statements = [f"SELECT $1::{name} AS x"]
    if not name.endswith(("[]", "interval")):
        table = "of_" + "".join(filter(str.isalnum, name))
        compare(both, execute, f"CREATE TABLE {table} (id int PRIMARY KEY, x {name})")
        compare(both, execute, f"INSERT INTO {table} VALUES (1, NULL)")
        statements.append(f"UPDATE {table} SET x = $1 WHERE id = 1 RETURNING x")
    accepted, refused = VALUES[name]
    for statement in statements:
        for text in [*accepted, None]:
            compare(both, execute, statement, [text])
            [[binary]] = compare(both, execute, statement, [text], received=BINARY)["rows"]
            compare(both, execute, statement, [binary], sent=BINARY)
        for text in refused:
            assert compare(both, execute, statement, [text]).startswith("22")


@pytest.mark.parametrize(
    ("name", "data"),
    [
        *((name, b"\0\0\0") for name in ("int2", "int4", "int8", "float4", "float8", "bool", "uuid", "date", "time")),
        *((name, b"\0" * 9) for name in ("timestamp", "timestamptz", "interval", "numeric", "int4[]")),
        ("text", b"a\0"),
        ("jsonb", b"\x02{}"),
        ("json", b"{"),
        ("time", b"\xff" * 8),
        ("numeric", bytes.fromhex("0001 0000 0000 0000 2710")),
        ("int4[]", bytes.fromhex("00000001 00000000 00000019 00000001 00000001 00000001 61")),
        ("int4[]", bytes.fromhex("00000001 00000000 00000017 7fffffff 00000001")),
    ],
)
def test_a_malformed_binary_value_is_refused(both, name, data):
    ours, theirs = (outcome(execute(connection, "SELECT $1", [data], [name], sent=BINARY)) for connection in both)
    assert isinstance(theirs, str) and isinstance(ours, str) and ours[:2] in ("22", "42", "54")
    assert compare(both, execute, "SELECT 1")["rows"] == [[b"1"]]


@pytest.mark.parametrize(("name", "text"), [("timestamp", "10000-01-01"), ("date", "10000-01-01")])
def test_a_value_that_only_postgresql_has_is_refused(both, name, text):
    [[binary]] = outcome(execute(both[1], "SELECT $1", [text], [name], received=BINARY))["rows"]
    for value, sent in (text, TEXT), (binary, BINARY):
        assert outcome(execute(both[0], "SELECT $1", [value], [name], sent=sent))[:2] in ("22", "0A")


@pytest.mark.xfail(strict=True, reason="a known difference from PostgreSQL")
@pytest.mark.parametrize(
    ("text", "values"),
    [
        ("SELECT $1::bytea", ["\\x0"]),  # The error is 22P02, not 22023.
    ],
)
def test_known_differences(both, text, values):
    compare(both, execute, text, values)


@pytest.mark.parametrize("item", ["(id::text || '.50')::numeric", "sum(r)", "max(c)"])
def test_a_value_keeps_its_zeros_its_type_and_its_padding(both, item):
    assert compare(both, execute, f"SELECT {item} FROM t")["rows"]


def test_a_cast_to_an_array_of_varchar_names_its_column(both):
    assert compare(both, execute, "SELECT $1::varchar[]", ["{a}"])["rows"]


@pytest.mark.parametrize("text", DESCRIBED, ids=range(len(DESCRIBED)))
def test_a_statement_is_described_as_in_postgresql(both, text):
    assert isinstance(compare(both, describe, text), dict)


@pytest.mark.parametrize("text", QUERIES, ids=range(len(QUERIES)))
def test_a_result_has_the_columns_and_rows_of_postgresql(both, text):
    assert compare(both, lambda connection: connection.exec_(text.encode()))["rows"]
    compare(both, execute, text, received=BINARY)


@pytest.mark.parametrize(("text", "types", "values"), TYPED, ids=range(len(TYPED)))
def test_parameters_keep_their_types_in_the_execution(both, text, types, values):
    compare(both, execute, text, values, types, received=BINARY)


@pytest.mark.parametrize(
    "text",
    ["SELECT 1 FROM nowhere", "SELECT nothing FROM t", "SELECT $1 +", "UPDATE t SET nothing = $1", "SELECT no($1)"],
)
def test_an_invalid_statement_is_refused_at_parse(both, text):
    assert compare(both, describe, text).startswith("42")


def test_a_cached_plan_is_not_used_for_a_numeric_of_another_scale(both):
    for number in "1", "1.5", "1.25", "1.123456789012345", "0." + "1" * 31, "0." + "1" * 35:
        compare(both, execute, "SELECT $1::numeric", [number])
        compare(both, execute, f"SELECT {number}::numeric, '{number}'::numeric")


def test_a_string_that_is_cast_to_an_array_of_numeric_keeps_its_fractions(both):
    for array in "{12}", "{12.5}", "{12.504}":
        compare(both, execute, f"SELECT id FROM t WHERE n = ANY('{array}'::numeric[])")
        compare(both, execute, f"SELECT id FROM t WHERE n = ('{array}'::numeric[])[1]")
        compare(both, execute, "SELECT $1::numeric[] AS a", [array], ["text"])


def test_try_cast_is_not_rewritten_like_a_cast_to_numeric(both):
    assert execute(both[0], "SELECT TRY_CAST(big::numeric AS numeric(5,2)) IS NULL FROM t").get_value(0, 0) == b"t"
    # Planning must not take exponential time to reach the refusal.
    product = " * ".join(["TRY_CAST(id AS numeric)"] * 40)
    assert outcome(execute(both[0], f'SELECT {product}, s COLLATE "de_DE" FROM t')) == "0A000"


@pytest.mark.parametrize("value", ["(d / 7e30)", "(d * 1e30)", "(id || 'e-30')", "0." + "1" * 39])
def test_a_cast_to_numeric_does_not_round(both, value):
    assert compare(both, execute, f"SELECT {value}::numeric FROM t")["rows"]


def test_a_cast_to_numeric_has_ten_digits_over_iproto(pg_cluster):
    assert pg_cluster[0].sql("SELECT CAST(CAST(1 AS numeric) AS text)") == [["1.0000000000"]]


def test_a_column_of_numeric_is_sent_without_padding(both):
    compare(both, execute, "CREATE TABLE amounts (id int PRIMARY KEY, x numeric)")
    compare(both, execute, "INSERT INTO amounts VALUES (1, 100), (2, 1.25), (3, NULL)")
    for received in TEXT, BINARY:
        compare(both, execute, "SELECT x, x + 1, coalesce(x, 0) FROM amounts ORDER BY id", received=received)
        compare(both, execute, "SELECT sum(x), max(x) FROM amounts", received=received)


def test_a_column_that_is_created_from_a_cast_to_numeric_takes_fractions(both):
    compare(both, execute, "CREATE TABLE totals AS SELECT x.*, 0::numeric AS total FROM (SELECT id FROM t) AS x")
    assert compare(both, execute, "UPDATE totals SET total = 1.25 RETURNING total = 1.25")["rows"] == [[b"t"]]


def test_a_float_parameter_is_stored_in_a_text_column(both):
    compare(both, execute, "CREATE TABLE notes (id int PRIMARY KEY, s text)")
    compare(both, execute, "INSERT INTO notes VALUES (1, $1) RETURNING s", ["1e20"], ["float8"])
    assert compare(both, execute, "UPDATE notes SET s = $1 RETURNING s", ["0.1"], ["float8"])["rows"] == [[b"0.1"]]


def test_a_cached_description_is_not_used_for_literals_of_other_types(both):
    for template, literals in [
        ("SELECT {}", ["1", "3000000000", "1.5", "'1'", "2"]),
        ("SELECT -{}", ["2147483648", "2147483649", "1"]),
        ("SELECT 'abc'::varchar({})", ["2", "3"]),
        ("SELECT 1::float({})", ["10", "40"]),
    ]:
        for literal in literals:
            compare(both, lambda connection, text: connection.exec_(text.encode()), template.format(literal))


def test_a_plain_column_names_its_table_and_its_number(both):
    ours, theirs = (describe(connection, "SELECT x.v, id + 1, id FROM (SELECT * FROM t) AS x") for connection in both)
    assert [ours.ftablecol(at) for at in range(3)] == [theirs.ftablecol(at) for at in range(3)] == [9, 0, 1]
    assert ours.ftable(0) == ours.ftable(2) != ours.ftable(1) == 0


def test_a_description_follows_a_change_of_the_schema(both):
    compare(both, execute, "CREATE TABLE changing (id int PRIMARY KEY, x int)")
    before = compare(both, describe, "SELECT x FROM changing WHERE x = $1")
    compare(both, execute, "ALTER TABLE changing ALTER x TYPE bigint")
    assert compare(both, describe, "SELECT x FROM changing WHERE x = $1") != before


def test_only_a_user_who_may_run_a_statement_gets_its_description(both, pg_cluster):
    assert isinstance(compare(both, describe, "SELECT s FROM t"), dict)
    pg_cluster[0].sql("CREATE USER stranger PASSWORD 'Stranger-password-1'")
    with pg.connect(pg_cluster[0], user="stranger", password="Stranger-password-1") as stranger:
        assert outcome(describe(stranger.pgconn, "SELECT s FROM t")) == "42501"
