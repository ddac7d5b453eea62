"""Dates and times are read as PostgreSQL reads them, wherever a client writes one."""

import re

import pytest

from pg.comparison import assert_same, outcome, sessions

DATES = """2021-03-04; March 4, 2021; 3/4/2021; 3/28/2021; 28.03.2021; 01/02/03; 2021-Mar-04; Mar-04-2021; 04-Mar-2021;
71-Mar-04; 04-Mar-71; Mar-04-71; 4 Sept 2021 AD; Thursday, 4 March 21; 20210304; 210304; 2021.063; J2459278; epoch;
2021-02-29; 0000-01-01; 2021-03; March; 3/4/2021 5; x"""
TIMES = """4:05:06.789; 04:05; 040506; 0405; 9:05 PM; 12:05am; 13:05 PM; 11:; 05:06.7; 4:05:60; 4:60; 25:00; 040506-08;
T040506; 04:05:06 PST; 04:05+0730; 04:05+05:30:15; 04:05 +16; 04:05 zulu; allballs; 04:05 04:05"""
TIMESTAMPS = """20210304T100000; 2021-03-04T10:00Z; Thu Mar 04 10:00:00 2021 PST; Thu, 04 Mar 2021 10:00:00 +0100;
2021-07-04 10:00 America/New_York; 2021-07-04 10:00 Mars/Base; 2021-07-04 10:00 MET DST; 2021-07-04 10:00 GMT+3;
2021-03-04 24:00; 2016-12-31 23:59:60; March 4, 2021 at 1:30 pm; J2459278.25; 2021-03-04 10:00+01 UTC; 2021-03-28 2:30;
2005-07-01 12:00 MSK; 2012-07-01 12:00 MSK; 2011-03-27 02:30 MSK; 2014-10-26 01:30 MSK; 7/21/19 0:05:00"""
# Each statement is followed by a look at the table.
PLACES = """
INSERT INTO event VALUES (1, @, @, @), (2, NULL, NULL, @)
INSERT INTO event VALUES (3, DATE @, TIMESTAMPTZ @, @)
INSERT INTO event VALUES (2 + 2, @::date, @, @)
INSERT INTO event SELECT 5, @, @, @
UPDATE event SET day = @, at = @ WHERE id = 2
UPDATE event SET day = DATE @ + 1, at = coalesce(NULL::timestamptz, @) WHERE id > 4
INSERT INTO event (id) VALUES (5) ON CONFLICT (id) DO UPDATE SET day = @
MERGE INTO event USING (VALUES (5)) s (n) ON id = n WHEN MATCHED THEN UPDATE SET at = @
SELECT count(*) FROM event WHERE day = @ AND at BETWEEN @ AND @ AND day IN (@, '2000-01-01')
SELECT note::date, note::timestamptz, ARRAY[note]::date[], at - @, greatest(day, @) FROM event ORDER BY id
SELECT CASE WHEN id = 1 THEN @ ELSE day END, nullif(day, @), day = ANY (ARRAY[@]::date[]) FROM event ORDER BY id
SELECT day FROM event UNION SELECT @ ORDER BY 1
SELECT ('{"' || @ || '",NULL}')::timestamptz[], TIMESTAMP @ AT TIME ZONE 'NPT'
DO $$ DECLARE d date := @; t text := @; BEGIN UPDATE event SET day = d + 1, at = t::timestamptz WHERE id = 1; END $$
DO $$ BEGIN INSERT INTO event VALUES (6, @, @, @); UPDATE event SET day = @ WHERE id = 1; END $$
DELETE FROM event WHERE at = @
""".strip().splitlines()


@pytest.fixture
def pair(pg_cluster, server):
    with sessions(pg_cluster[0], server) as both:
        yield both


def split(texts):
    return [text.strip() for text in texts.split(";")]


@pytest.mark.parametrize(("order", "zone"), [("MDY", "UTC"), ("DMY", "Europe/Berlin"), ("YMD", "UTC")])
def test_each_form_is_read_as_a_parameter_and_as_a_literal(pair, order, zone):
    instants = split(DATES) + split(TIMESTAMPS) + [f"2021-03-04 {time}" for time in split(TIMES)]
    statements = [f"SET DateStyle = {order}", f"SET TIME ZONE '{zone}'"]
    for name, texts in ("date", split(DATES)), ("time", split(TIMES)), ("timestamptz", instants):
        for text in texts:
            statements += [(f"SELECT %s::{name}", [text]), f"SELECT '{text}'::{name}"]
    assert_same(pair, statements)


def test_each_abbreviation_has_its_offset(pair):
    names = [name for [name] in pair[1].execute("SELECT abbrev FROM pg_timezone_abbrevs")]
    assert_same(pair, [("SELECT %s::timestamptz", [f"2021-07-04 10:00 {name}"]) for name in names])


@pytest.mark.parametrize("zone", ["UTC", "Asia/Tokyo"])
def test_the_order_applies_in_each_place(pair, zone):
    table = "DROP TABLE IF EXISTS event; CREATE TABLE event (id INT PRIMARY KEY, day DATE, at TIMESTAMPTZ, note TEXT)"
    statements = [table, f"SET TIME ZONE '{zone}'"]
    for order in "DMY", "MDY":
        statements.append(f"SET DateStyle = {order}")
        for place in PLACES:
            statements += [place.replace("@", "'3/4/21 9:05 PM'"), "SELECT * FROM event ORDER BY id"]
    assert_same(pair, statements)


def test_a_conversion_a_key_in_a_procedure_and_a_result_read_other_forms(conn):
    for statement in (
        "CREATE TABLE shift (day DATE PRIMARY KEY, until TEXT)",
        """DO $$ BEGIN INSERT INTO shift VALUES ('2021-03-04');
            UPDATE shift SET until = '5 March 2021' WHERE day = '3/4/21'; END $$""",
        "ALTER TABLE shift ALTER until TYPE DATE USING until::date",
        "CREATE FUNCTION origin() RETURNS date LANGUAGE plpgsql AS $$ BEGIN LOOP RETURN 'epoch'; END LOOP; END $$",
    ):
        conn.execute(statement)
    assert outcome(conn, "SELECT until, origin() FROM shift") == [[b"2021-03-05", b"1970-01-01"]]


def test_now_is_the_start_of_each_transaction(conn):
    conn.execute("SET TIME ZONE 'Pacific/Kiritimati'; CREATE TABLE visit (at TIMESTAMPTZ, day DATE DEFAULT 'epoch')")
    for _ in range(3):
        with conn.transaction():
            conn.execute("INSERT INTO visit VALUES ('now', 'today')")
            conn.execute("INSERT INTO visit VALUES (%s, %s::date - 1)", ["now", "tomorrow"])
            conn.execute("DO $$ BEGIN INSERT INTO visit VALUES ('now'::timestamptz, DATE 'yesterday' + 1); END $$")
            with conn.cursor().copy("COPY visit FROM STDIN") as copy:
                copy.write("now\ttoday\n")
            found = conn.execute("SELECT count(*) FROM visit WHERE at = now() AND at = 'now' AND day = current_date")
            assert found.fetchone() == (4,)
    assert outcome(conn, "INSERT INTO visit DEFAULT VALUES RETURNING day") == [[b"1970-01-01"]]
    conn.execute("ALTER TABLE visit ADD CHECK (day < 'tomorrow')")
    assert outcome(conn, "INSERT INTO visit (day) VALUES (current_date + 2)") == "23514"


def test_a_view_has_no_date_that_depends_on_its_reader(conn):
    conn.execute("CREATE TABLE stay (day DATE)")
    for value in "DATE '3/4/2021'", "'now'::timestamptz", "day < 'today'", "(SELECT coalesce(day, '3/4/21'))":
        conn.execute(f"CREATE VIEW recent AS SELECT {value} AS v FROM stay")
        (text,) = conn.execute("SELECT pg_get_viewdef('recent'::regclass)").fetchone()
        assert re.search(r"'\d{4}-\d\d-\d\d", text), text
        conn.execute("DROP VIEW recent")
    conn.execute("CREATE VIEW recent (a, b, c) AS SELECT 'now', DATE 'March 4, 2021', 'now'::text::date = current_date")
    assert outcome(conn, "SELECT * FROM recent") == [[b"now", b"2021-03-04", b"t"]]
