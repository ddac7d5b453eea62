"""The dates and times in a table's definition are read once, with the settings of the session that creates it."""

import pytest

from pg.comparison import assert_same, execute_in_both, outcome

ZONES = ["UTC", "America/New_York", "Asia/Kolkata"]
INSTANTS = [
    "'2024-07-01'",
    "'2024-07-01 12:00'",
    "'2024-07-01 12:00'::timestamptz",
    "TIMESTAMPTZ 'July 1, 2024'",
    "'7/1/2024 12:00'",
    "'today'",
    "greatest('2024-07-01', '2024-01-01'::timestamptz)",
    "coalesce(NULL::timestamptz, '2024-07-01')",
]
ROWS = """SELECT row_number() OVER (), at FROM (
    SELECT generate_series(day - interval '15 hours', day + interval '21 hours', '3 hours') AS at
    FROM (VALUES ('2024-07-01 00:00+00'::timestamptz), (date_trunc('day', now(), 'UTC'))) v (day)) s"""
# The values must not depend on the zone in which they are used.
ELSEWHERE = "SET TIME ZONE 'Australia/Sydney'"


@pytest.fixture(params=ZONES)
def zoned(pair, request):
    execute_in_both(pair, f"SET TIME ZONE '{request.param}'")
    return pair


def test_defaults(zoned):
    values = [*INSTANTS, "'2024-07-01'::date", "TIMESTAMP '2024-07-01 12:00'"]
    columns = [f"c{at} timestamptz DEFAULT {value}" for at, value in enumerate(values)]
    others = "d date DEFAULT 'tomorrow', l timestamp DEFAULT 'yesterday', s text DEFAULT '2024-07-01'"
    arrays = "a timestamptz[] DEFAULT '{2024-07-01}', b timestamptz[] DEFAULT ARRAY['2024-07-01']::timestamptz[]"
    execute_in_both(
        zoned,
        f"""CREATE DOMAIN instant AS timestamptz DEFAULT '2024-07-01';
        CREATE TABLE t (id int, {", ".join(columns)}, {others}, {arrays}, o instant);
        INSERT INTO t (id) VALUES (1);
        ALTER TABLE t ADD added timestamptz DEFAULT '2024-01-01';
        ALTER TABLE t ALTER c0 SET DEFAULT '2024-02-01';
        INSERT INTO t (id) VALUES (2);
        CREATE FUNCTION f(at timestamptz = '2024-07-01') RETURNS timestamptz LANGUAGE sql AS 'SELECT at';
        {ELSEWHERE};
        INSERT INTO t (id) VALUES (3)""",
    )
    assert_same(zoned, ["SELECT * FROM t WHERE id < 3 ORDER BY id", "SELECT c0, c1, c5, a, o, f() FROM t ORDER BY id"])


@pytest.mark.parametrize("instant", INSTANTS)
def test_indexes_and_generated_columns(zoned, instant):
    execute_in_both(
        zoned,
        f"""CREATE TABLE t (id int PRIMARY KEY, at timestamptz,
            is_late bool GENERATED ALWAYS AS (at > {instant}) STORED);
        CREATE INDEX ON t (id) WHERE at > {instant};
        CREATE INDEX ON t ((t.at > {instant}));
        INSERT INTO t {ROWS}""",
    )
    queries = ["SELECT * FROM t ORDER BY id", f"SELECT id FROM t WHERE at > {instant} AND id > 0 ORDER BY id"]
    assert_same(zoned, queries)
    execute_in_both(zoned, ELSEWHERE)
    assert_same(zoned, queries)


def test_constraints_show_the_offset(zoned):
    execute_in_both(
        zoned,
        f"""CREATE DOMAIN recent AS timestamptz CHECK (VALUE > '2024-07-01');
        CREATE TABLE t (a timestamptz CHECK (a > '2024-07-01'), b timestamptz, c recent, d date CHECK (d > '7/1/2024'));
        ALTER TABLE t ADD CHECK (b BETWEEN '2024-07-01' AND '2024-07-01 03:00' AND a::text <> '2024-07-01');
        {ELSEWHERE}""",
    )
    times = [f"2024-{time}+00" for time in ("06-30 18:00", "06-30 19:00", "07-01 01:00", "07-01 05:00", "07-02 00:00")]
    assert_same(zoned, [f"INSERT INTO t ({column}) VALUES ('{time}')" for column in "abcd" for time in times])
    [[shown]] = outcome(zoned[0], "SELECT pg_get_constraintdef(oid) FROM pg_constraint WHERE conname = 't_a_check'")
    assert b"'2024-07-01 00:00:00" in shown


def test_a_partial_unique_index_is_an_arbiter(zoned):
    upsert = (
        "INSERT INTO t VALUES (1, '2024-08-01', 0) ON CONFLICT (k) WHERE at > '2024-07-01' DO UPDATE SET n = t.n + 1"
    )
    execute_in_both(
        zoned,
        f"""CREATE TABLE t (k int, at timestamptz, n int);
        CREATE UNIQUE INDEX ON t (k) WHERE at > '2024-07-01';
        {upsert};
        {upsert}""",
    )
    assert_same(zoned, ["SELECT * FROM t"])


@pytest.mark.parametrize(
    ("old", "change"),
    [
        ("timestamp", "timestamptz"),
        ("timestamp", "timestamptz(0) USING c::timestamptz"),
        ("timestamp", "timestamptz USING c + interval '1 day'"),
        ("date", "timestamptz"),
        ("timestamptz", "timestamp"),
        ("timestamptz", "date"),
        ("timestamptz", "time"),
        ("timestamptz", "varchar(40)"),
        ("timestamptz", "timestamptz USING date_trunc('day', c)"),
        ("timestamptz", "timestamptz USING '2024-02-01'"),
        ("timestamptz", "timestamptz USING '2024-02-01'::date"),
    ],
)
def test_conversions_of_columns(zoned, old, change):
    execute_in_both(
        zoned,
        f"""CREATE TABLE t (id int PRIMARY KEY, c {old} DEFAULT '2024-03-01 01:00');
        CREATE INDEX ON t (c);
        INSERT INTO t VALUES (1, '2024-01-01 01:00:00.6'), (2, '2024-07-01 23:00'), (3, NULL);
        ALTER TABLE t ALTER c TYPE {change};
        INSERT INTO t VALUES (4)""",
    )
    assert_same(zoned, ["SELECT * FROM t ORDER BY c, id"])


def test_a_global_table_is_converted_only_in_utc(pair):
    ours = pair[0]
    ours.execute("SET TIME ZONE 'America/New_York'")
    ours.execute("CREATE TABLE g (c timestamp, at timestamptz CHECK (at > '2024-07-01')) DISTRIBUTED GLOBALLY")
    assert outcome(ours, "ALTER TABLE g ALTER c TYPE timestamptz") == "0A000"
    assert outcome(ours, "INSERT INTO g (at) VALUES ('2024-07-01 03:00+00')") == "23514"
    assert outcome(ours, "INSERT INTO g (at) VALUES ('2024-07-01 05:00+00')") == []


def test_a_constraint_follows_its_column_into_the_zone(zoned):
    execute_in_both(
        zoned,
        """CREATE TABLE t (c timestamp CHECK (c >= '2020-01-01'));
        INSERT INTO t VALUES ('2020-01-01 01:00');
        ALTER TABLE t ALTER c TYPE timestamptz""",
    )
    assert_same(zoned, [f"INSERT INTO t VALUES ('{time}')" for time in ("2019-12-31 22:00", "2020-01-01 02:00")])


@pytest.mark.parametrize("order", ["MDY", "DMY", "YMD"])
@pytest.mark.parametrize("ty", ["date", "timestamp", "timestamptz"])
def test_a_conversion_reads_dates_in_the_order_of_its_session(pair, order, ty):
    execute_in_both(
        pair,
        f"""SET DateStyle = 'ISO, {order}';
        CREATE TABLE t (c text);
        INSERT INTO t VALUES ('01/02/03');
        ALTER TABLE t ALTER c TYPE {ty} USING c::{ty}""",
    )
    assert_same(pair, ["SELECT * FROM t"])


def test_the_condition_of_a_trigger_keeps_the_zone_of_its_creation(pair):
    execute_in_both(
        pair,
        """SET TIME ZONE 'Asia/Tokyo';
        CREATE TABLE z (id int PRIMARY KEY, at timestamptz, is_late bool);
        CREATE FUNCTION mark() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.is_late := true; RETURN NEW; END $$;
        CREATE TRIGGER a BEFORE INSERT ON z FOR EACH ROW WHEN (NEW.at >= '2024-01-01') EXECUTE FUNCTION mark();
        CREATE TRIGGER b BEFORE UPDATE ON z FOR EACH ROW
            WHEN (OLD.* IS DISTINCT FROM NEW.* AND NEW.at >= '2024-01-02'::timestamptz) EXECUTE FUNCTION mark();
        SET TIME ZONE 'America/New_York'""",
    )
    inserted = "INSERT INTO z VALUES (1, '2023-12-31 14:59Z'), (2, '2023-12-31 15:00Z') RETURNING is_late"
    assert_same(pair, [inserted, "UPDATE z SET at = '2024-01-01 15:00Z' WHERE id = 1 RETURNING is_late"])
