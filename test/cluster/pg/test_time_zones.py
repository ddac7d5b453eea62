"""The session's time zone, beside PostgreSQL, on both executors and with rows on two replicasets."""

import datetime

import psycopg
import pytest

from harness.side_by_side import Sessions, outcome

UNSUPPORTED = "0A000"
# Daylight saving time in both hemispheres, of half an hour in one; and a fixed offset.
ZONES = ["'Europe/Berlin'", "'Australia/Lord_Howe'", "-9.5"]
# Around Berlin's clock changes and the end of a year.
INSTANTS = ["03-30 11:00", "03-31 00:30", "03-31 01:30", "04-06 15:10", "10-27 00:30", "10-27 01:30", "12-31 23:30"]
ROWS = ", ".join(f"({n}, '2024-{at}Z', '2024-{at}', '2024-{at[:5]}')" for n, at in enumerate(INSTANTS))

EXPRESSIONS = """
    at, at::text, at::timestamp, at::date, at::time, at::varchar(16), 'at ' || at, concat(at, '!')
    local::timestamptz, day::timestamptz, local::text::timestamptz, TIMESTAMPTZ '2024-03-31 02:30'
    at = local, at > local, at >= day, day < at, at > '2024-10-27 02:00', at BETWEEN day AND local
    at IN ('2024-03-30 12:00', '2024-04-07 01:40'), coalesce(nullif(at, '2024-03-30 12:00'), '2020-01-01')
    CASE WHEN id < 3 THEN at ELSE local END, greatest(at, local), least(at, day)
    at + INTERVAL '1 day', at - INTERVAL '1 month 1 day 1 hour', INTERVAL '24 hours' + at, at + '1 day'
    at - local, day - at, at - '2024-01-01', at - '2024-01-01 00:00+05', at - TIMESTAMPTZ '2024-01-01', age(at, local)
    date_trunc('day', at), date_trunc('hour', at), date_trunc('month', at), date_trunc('week', day)
    date_trunc('day', at, 'Asia/Tokyo'), date_trunc('day', local)
    extract(hour FROM at), extract(doy FROM at), extract(epoch FROM at), date_part('year', at)
    to_char(at, 'YYYY-MM-DD HH24:MI OF TZH:TZM'), to_char(at, 'TZ tz'), to_char(day, 'HH24 OF'), to_char(local, 'HH24')
    to_timestamp(local::text, 'YYYY-MM-DD HH24:MI:SS'), to_timestamp('2024 +03', 'YYYY TZH'), to_timestamp(id)
    at AT TIME ZONE 'UTC', local AT TIME ZONE 'UTC', day AT TIME ZONE 'UTC', (local AT TIME ZONE 'UTC')::date
    date_bin('1 day', at, '2024-01-01')
    to_json(at), json_build_array(at), quote_literal(at), format('%s', at)
    ARRAY[at]::text, ARRAY[at]::date[], ARRAY[at, local], '{2024-01-01}'::timestamptz[], array_to_string(ARRAY[at], '')
    at = ANY ('{2024-03-30 12:00}'), local = ANY (ARRAY(SELECT at FROM events)), at IN (SELECT local FROM events)
    lag(at, 1, '2024-01-01') OVER (ORDER BY id), (SELECT count(*) FROM events e WHERE e.at::date = events.day)
"""
QUERIES = """
    SELECT at::date, count(*) FROM events GROUP BY at::date ORDER BY 1
    SELECT date_trunc('month', at) AS m, count(*) FROM events GROUP BY ROLLUP (date_trunc('month', at)) ORDER BY m
    SELECT id FROM events WHERE at >= '2024-03-31' AND at < '2024-04-01' ORDER BY id
    SELECT id FROM events WHERE at::date = '2025-01-01'
    SELECT a.id, b.id FROM events a JOIN events b ON a.at - INTERVAL '1 hour' = b.local ORDER BY 1, 2
    SELECT at FROM events UNION SELECT local FROM events UNION SELECT '2024-01-01' ORDER BY 1
    SELECT string_agg(at::text, ',' ORDER BY id), min(at)::date FROM events
    SELECT * FROM (VALUES (TIMESTAMPTZ '2024-01-01'), ('2024-07-01')) AS t
    SELECT * FROM generate_series(TIMESTAMPTZ '2024-03-30', '2024-04-08', '1 day')
    SELECT count(*) FROM generate_series(1, extract(hour FROM TIMESTAMPTZ '2024-07-01 12:00Z')::int)
    SELECT generate_series(DATE '2024-10-26', DATE '2024-10-28', INTERVAL '1 day')
    SELECT * FROM generate_series(TIMESTAMPTZ '2100-03-20', '2100-04-10', '1 day')
    SELECT TIMESTAMPTZ '2400-10-29 00:30Z', TIMESTAMPTZ '2400-10-29 01:30Z', TIMESTAMPTZ '9999-07-01 12:00'
    SELECT current_date = now()::date, localtimestamp = now()::timestamp, localtime = now()::time
    SELECT extract(epoch FROM localtimestamp - (now() AT TIME ZONE 'UTC'))
"""
NOON = datetime.datetime(2024, 7, 1, 12)
WRITES = [
    "INSERT INTO written VALUES (1, '2024-07-01 12:00', '2024-07-01 12:00+05', '2024-07-01', 'a')",
    """INSERT INTO written
        VALUES (2, DATE '2024-07-01', TIMESTAMPTZ '2024-07-01 23:00Z', NULL, TIMESTAMPTZ '2024-07-01')""",
    "INSERT INTO written VALUES (3, TIMESTAMPTZ '2024-07-01 12:00'), (4, TIMESTAMP '2024-07-01 12:00')",
    "INSERT INTO written SELECT id + 10, local, at, at, at FROM events",
    ("INSERT INTO written VALUES (5, %s, %s, %s)", [NOON, *[NOON.replace(hour=23, tzinfo=datetime.UTC)] * 2]),
    ("INSERT INTO written VALUES (6, %s)", ["2024-07-01 12:00"]),
    "UPDATE written SET at = '2024-01-01 12:00', note = 'b' WHERE id = 1 RETURNING at, at::text",
    ("UPDATE written SET at = %s, note = %s WHERE id = 6", ["2024-01-02 12:00", "c"]),
    "UPDATE written SET at = local, local = at, day = at, note = at WHERE id > 13",
    "UPDATE written SET at = NULL, local = TIMESTAMPTZ '2024-01-01 00:00Z' WHERE id = 3",
    "INSERT INTO written (id, day) VALUES (4, '2024-02-02') ON CONFLICT (id) DO UPDATE SET at = excluded.day",
    "DELETE FROM written WHERE at < '2024-03-31' AND id >= 10",
    "SELECT * FROM written ORDER BY id",
    "INSERT INTO keyed VALUES ('2024-07-01 12:00')",
    "SELECT at FROM keyed WHERE at = '2024-07-01 12:00'",
    "DELETE FROM keyed WHERE at = '2024-07-01 12:00'",
    """INSERT INTO stamped (id) VALUES (1) RETURNING at = now(), local = localtimestamp, day = current_date,
        midnight = date_trunc('day', now())""",
]


@pytest.fixture(scope="module")
def tables(pg_cluster, server):
    with Sessions(pg_cluster[0], server) as sessions:
        sessions.run(
            "CREATE TABLE events (id INT PRIMARY KEY, at TIMESTAMPTZ, local TIMESTAMP, day DATE)",
            "CREATE INDEX events_at ON events (at)",
            f"INSERT INTO events VALUES {ROWS}",
            "CREATE TABLE written (id INT PRIMARY KEY, at TIMESTAMPTZ, local TIMESTAMP, day DATE, note TEXT)",
            "CREATE TABLE keyed (at TIMESTAMPTZ PRIMARY KEY)",
            """CREATE TABLE stamped (id INT PRIMARY KEY, at TIMESTAMPTZ DEFAULT now(), local TIMESTAMP DEFAULT now(),
                day DATE DEFAULT current_date, midnight TIMESTAMPTZ DEFAULT date_trunc('day', now()))""",
        )


@pytest.fixture
def both(pg_cluster, server, tables):
    with Sessions(pg_cluster[0], server) as sessions:
        sessions.run("DELETE FROM written", "DELETE FROM stamped", f"SET TIME ZONE {ZONES[0]}")
        yield sessions


def lines(text):
    return [line.strip() for line in text.strip().splitlines()]


# The same texts run in one zone after another, so a plan that was cached for another zone would show.
@pytest.mark.parametrize("zone", ZONES)
@pytest.mark.parametrize("executor", ["auto", "datafusion"])
def test_statements_obey_the_zone(both, executor, zone):
    both.run(f"SET TIME ZONE {zone}")
    both.ours.execute(f"SET picodata.executor = {executor}")
    both.compare(
        [*(f"SELECT {items} FROM events ORDER BY id" for items in lines(EXPRESSIONS)), *lines(QUERIES), *WRITES]
    )


@pytest.mark.parametrize("executor", ["auto", "datafusion"])
def test_a_time_column_takes_the_local_time_of_an_instant(both, executor):
    table, instant = f"clocks_{executor}", NOON.replace(tzinfo=datetime.UTC)
    both.run(f"CREATE TABLE {table} (id INT PRIMARY KEY, clock TIME)")
    both.ours.execute(f"SET picodata.executor = {executor}")
    both.compare(
        [
            f"INSERT INTO {table} SELECT id, at FROM events",
            f"INSERT INTO {table} VALUES (10, TIMESTAMPTZ '2024-07-01 23:00Z')",
            (f"INSERT INTO {table} VALUES (11, %s)", [instant]),
            (f"UPDATE {table} SET clock = %s WHERE id = 0", [instant]),
            f"UPDATE {table} SET clock = TIMESTAMPTZ '2024-01-01 00:00Z' WHERE id = 1",
            f"UPDATE {table} SET clock = '05:00' WHERE id = 2",
            f"SELECT * FROM {table} ORDER BY id",
        ]
    )


def test_short_statements_stay_on_the_light_executor(both):
    both.ours.execute("SET picodata.executor = light")
    query = "SELECT at::date, at + INTERVAL '1 day' FROM events WHERE at >= '2024-10-27 02:00' ORDER BY at"
    both.compare([query, WRITES[0], WRITES[6], WRITES[-1]])
    assert "events_at" in str(outcome(both.ours, f"EXPLAIN {query}"))


def test_other_protocols_stay_in_utc(pg_cluster, both):
    query = "SELECT at::date::text FROM events WHERE id = 6"
    for _ in range(2):
        assert outcome(both.ours, query) == [("2025-01-01",)]
        assert pg_cluster[0].sql(query) == [["2024-12-31"]]


# The last ones are not instants, or become instants only when the query runs.
LITERALS = """
    at >= '2024-03-31 02:00'
    at BETWEEN '2024-03-31' AND '2024-10-27 02:00'
    at IN ('2024-03-30 12:00', '2024-04-06 17:10')
    at = ANY ('{2024-03-30 12:00,NULL}')
    at - '2024-01-01'
    coalesce(nullif(at, '2024-03-30 12:00'), '2020-01-01')
    '2024-07-01'::timestamptz
    TIMESTAMPTZ 'July 1, 2024 10:00'
    '2024-07-01' AT TIME ZONE 'UTC'
    (SELECT max(x) FROM (SELECT at AS x UNION SELECT '2024-07-01') s)
    (SELECT count(*) FROM days_of_events e WHERE e.at < '2024-03-31 02:00')
    since('2024-07-01')
    age(day, '2024-01-01')
    day < '1/4/2024'
    age(local, '2024-01-01')
    local BETWEEN '2024-03-31 01:00' AND at
    concat('2024-01-01', id) || '1/4/2024'
    '2024-07-01'::text::timestamptz
    at >= DATE '2024-03-31'
"""


def test_literals_are_read_when_a_view_or_a_standard_body_is_created(both):
    both.run(
        "SET DateStyle = 'ISO, DMY'",
        "CREATE VIEW days_of_events AS SELECT at FROM events",
        "CREATE FUNCTION since(t TIMESTAMPTZ) RETURNS TIMESTAMPTZ LANGUAGE sql AS 'SELECT t'",
        """CREATE PROCEDURE stamp(t TIMESTAMPTZ) BEGIN ATOMIC
            INSERT INTO written VALUES (1, '2024-07-01', '2024-07-01', '1/4/2024', '2024-07-01');
            INSERT INTO written (id, at) SELECT 2, '2024-07-01' WHERE t < '2024-07-01';
            UPDATE written SET at = '2024-07-02' WHERE at = '2024-07-01' AND id = 2;
        END""",
    )
    queries = ["CALL stamp('2024-06-30 21:00Z')", "SELECT * FROM written ORDER BY id"]
    for number, value in enumerate(lines(LITERALS)):
        both.run(
            f"CREATE VIEW fixed_{number} AS SELECT id, {value} AS v FROM events",
            f"""CREATE FUNCTION fixed_{number}(n INT) RETURNS TEXT
                RETURN (SELECT ({value})::text FROM events WHERE id = n)""",
        )
        queries.append(f"SELECT v, fixed_{number}(id) FROM fixed_{number} ORDER BY id")
    both.run("SET TIME ZONE 'America/Chicago'", "SET DateStyle = 'ISO, MDY'")
    both.compare(queries)


def test_now_in_a_view_or_a_standard_body_is_the_time_of_its_creation(both):
    with both.ours.transaction():
        both.ours.execute("CREATE VIEW created AS SELECT 'now'::timestamptz AS at, DATE 'today' AS day")
        both.ours.execute("CREATE FUNCTION is_creation(t TIMESTAMPTZ) RETURNS BOOL RETURN t = 'now'")
        then = both.ours.execute("SELECT now(), current_date, true").fetchone()
    assert both.ours.execute("SELECT at, day, is_creation(at) FROM created").fetchone() == then


def test_views_and_routines_obey_the_zone_of_their_caller(both):
    both.run(
        "CREATE VIEW days AS SELECT id, at::date AS day FROM events",
        "CREATE FUNCTION day_of(t TIMESTAMPTZ) RETURNS DATE LANGUAGE sql AS 'SELECT t::date'",
        """CREATE PROCEDURE record(n INT, t TIMESTAMPTZ) LANGUAGE plpgsql AS $$
            DECLARE clock TIMESTAMP := t; tomorrow TIMESTAMPTZ;
            BEGIN
                SELECT t + INTERVAL '1 day' INTO tomorrow;
                INSERT INTO written VALUES (n, tomorrow, clock, t);
                UPDATE written SET note = tomorrow WHERE id = n;
            END $$""",
    )
    calls = ["CALL record(1, '2024-03-31 00:30')", "CALL record(2, TIMESTAMPTZ '2024-10-27')"]
    both.run("SET TIME ZONE 'America/New_York'", calls[0], f"SET TIME ZONE {ZONES[0]}", calls[1])
    queries = ["SELECT * FROM days", "SELECT day_of(at) FROM events", "SELECT * FROM written"]
    both.compare(f"{query} ORDER BY id" for query in queries)


def test_the_fields_of_a_row_are_printed_in_the_zone(both):
    both.compare(["SELECT (id, at)::text FROM events ORDER BY id"])


def test_the_days_of_a_frame_are_those_of_the_zone(both):
    both.compare(["SELECT count(*) OVER (ORDER BY at RANGE INTERVAL '1 day' PRECEDING) FROM events ORDER BY id"])


@pytest.mark.parametrize("statement", ["SELECT date_format(at, '%H') FROM events"])
def test_what_would_compute_in_utc_is_refused(both, statement):
    assert outcome(both.ours, statement) == UNSUPPORTED


def copied_count(connection, condition):
    with connection.cursor() as cursor:
        with cursor.copy(f"COPY written (id, at, local) FROM STDIN WHERE {condition}") as copy:
            copy.write("1\t2024-07-01 01:00\t2024-07-01 01:00\n")
        return cursor.rowcount


@pytest.mark.parametrize(
    "condition",
    [
        "at IS NOT NULL AND local >= '2024-07-01'",
        "(at) >= '2024-07-01 00:00+02'",
        "at BETWEEN TIMESTAMPTZ '2024-06-30 23:00Z' AND '2024-07-01 00:00Z'::timestamptz",
        "at AT TIME ZONE 'UTC' < '2024-07-01'",
    ],
)
def test_a_condition_of_copy_that_needs_no_zone_is_accepted(both, condition):
    assert copied_count(both.ours, condition) == copied_count(both.theirs, condition) == 1


@pytest.mark.parametrize(
    "condition",
    ["at >= '2024-07-01'", "at::date = '2024-07-01'", "at = local", "local = TIMESTAMPTZ '2024-06-30 23:00Z'"],
)
def test_a_condition_of_copy_that_would_compute_in_utc_is_refused(both, condition):
    assert copied_count(both.theirs, condition) == 1
    with pytest.raises(psycopg.errors.FeatureNotSupported):
        copied_count(both.ours, condition)


def test_definitions_that_name_their_zone_are_accepted(both):
    both.run(
        "CREATE TABLE defined (id INT PRIMARY KEY, at TIMESTAMPTZ DEFAULT '2024-01-01 00:00+03', local TIMESTAMP)",
        "INSERT INTO defined (id, local) VALUES (1, '2024-07-01')",
        "ALTER TABLE defined ALTER local TYPE TIMESTAMPTZ USING local AT TIME ZONE 'UTC'",
    )
    both.compare(["SELECT at, local FROM defined"])


@pytest.mark.parametrize("zone", ["America/New_York", "Etc/GMT-12"])
def test_a_constant_default_has_the_time_of_day_of_its_session(conn, zone):
    instant = "'2023-01-01 03:14+05:30'::timestamptz"
    clock, day = f"{instant}::time::text", f"date_trunc('day', {instant})"
    conn.execute(f"SET TIME ZONE '{zone}'")
    conn.execute(f"CREATE TEMP TABLE folded (clock TEXT DEFAULT {clock}, day TIMESTAMPTZ DEFAULT {day})")
    inserted = conn.execute("INSERT INTO folded DEFAULT VALUES RETURNING *").fetchall()
    assert inserted == conn.execute(f"SELECT {clock}, {day}").fetchall()


def test_a_cached_update_converts_an_instant_in_the_zone(both):
    both.run(
        "SET TIME ZONE 'America/New_York'",
        """DO $$ DECLARE t TIMESTAMPTZ := '2024-07-01 01:00Z';
            BEGIN
                FOR n IN 101..103 LOOP
                    INSERT INTO written (id) VALUES (n);
                    UPDATE written SET local = t, note = (t) WHERE id = n;
                    t := t + INTERVAL '100 days';
                END LOOP;
            END $$""",
    )
    both.compare(["SELECT * FROM written WHERE id > 100 ORDER BY id"])
