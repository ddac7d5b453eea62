"""New definitions compute what a query computes, old ones keep their results, and no index changes a result."""

import psycopg
import pytest

from harness import backups, pg, wait_until

COLUMNS = "at TIMESTAMP, tags TEXT, doc JSON, n INT"
VALUES = "'2025-04-10 07:45', '', '[1]', NULL"
# Each had another value in a definition than in a query, or failed there. The results are PostgreSQL's.
EXPRESSIONS = {
    "ceil(extract(month FROM at) / 3)::int": "2",
    "date_part('minute', at) / 60": "0.75",
    "length(tags)::numeric": "0",
    "array_length(string_to_array(tags, ','), 1) IS NULL": "true",
    "ARRAY[1, n] > ARRAY[1, 2]": "true",
    "ARRAY[1, n] @> ARRAY[n]": "false",
    "((1, n) BETWEEN (1, 1) AND (2, 2)) IS NULL": "true",
    "greatest(at - TIMESTAMP '2025-01-01 07:45', INTERVAL '1 month')": "99 days",
    "json_build_array(coalesce(doc, '[]'))": "[[1]]",
    "date_bin('10 minutes', at, TIMESTAMP '2020-01-01')": "2025-04-10 07:40:00",
}
QUARTER = "ceil(extract(month FROM day) / 3)"
SALES = "INSERT INTO sale (id, day) SELECT n, make_date(2025, n::int, 10) FROM generate_series(1, 5) AS g (n)"


def column(session, text):
    return [value for value, *_ in session.execute(text)]


def upgrade(instance):
    instance.stop()
    instance.env = {}
    instance.start()
    wait_until(lambda: instance.status()["format"] >= 17, "the new format")


@pytest.fixture
def session(pg_cluster):
    with pg.connect(pg_cluster[0]) as connection:
        yield connection
        connection.execute("DROP TABLE IF EXISTS sale, computed, visit")


@pytest.mark.parametrize(("expression", "wanted"), EXPRESSIONS.items())
def test_an_expression_has_the_same_value_in_every_place(session, expression, wanted):
    text = f"({expression})::text"
    session.execute(f"""
        CREATE TABLE computed (id INT PRIMARY KEY, {COLUMNS}, assigned TEXT, converted TEXT,
            stored TEXT GENERATED ALWAYS AS ({text}) STORED, CHECK ({text} = '{wanted}'));
        CREATE OR REPLACE FUNCTION compute({COLUMNS}) RETURNS TEXT LANGUAGE plpgsql AS $$ BEGIN RETURN {text}; END $$
    """)
    session.execute(f"INSERT INTO computed VALUES (1, {VALUES})")
    session.execute(f"ALTER TABLE computed ALTER converted TYPE VARCHAR(30) USING {text}")
    session.execute(f"DO $$ DECLARE k INT := 1; BEGIN UPDATE computed SET assigned = {text} WHERE id = k; END $$")
    found = session.execute(f"SELECT {text}, stored, assigned, converted, compute({VALUES}) FROM computed")
    assert found.fetchall() == [(wanted,) * 5]


@pytest.mark.parametrize("creator", ["port", "iproto"])
def test_each_protocol_gets_its_own_results_from_indexes_and_procedures(pg_cluster, session, creator):
    db, query = pg_cluster[0], f"SELECT id FROM sale WHERE {QUARTER} = 1 ORDER BY id"
    run = session.execute if creator == "port" else db.sql
    run("CREATE TABLE sale (id INT PRIMARY KEY, day DATE, quarter INT)")
    run(SALES)
    run(f"CREATE INDEX by_quarter ON sale (({QUARTER})); CREATE INDEX by_month ON sale (extract(month FROM day))")
    run(f"CREATE OR REPLACE PROCEDURE fill(k INT) LANGUAGE sql AS 'UPDATE sale SET quarter = {QUARTER} WHERE id = k'")
    assert column(session, query) == [1, 2, 3]
    assert db.sql(query) == [[3], [4], [5]]
    assert ("by_quarter" in str(column(session, f"EXPLAIN {query}"))) == (creator == "port")
    assert "by_month" in str(column(session, "EXPLAIN SELECT id FROM sale WHERE extract(month FROM day) = 2"))
    session.execute("CALL fill(4)")
    db.sql("CALL fill(5)")
    assert column(session, "SELECT quarter FROM sale WHERE id > 3 ORDER BY id") == [2, 1]


def test_a_constraint_and_a_constant_default_keep_the_zone_of_their_creator(pg_cluster, session):
    session.execute("SET TIME ZONE 'Asia/Tokyo'")
    session.execute("""CREATE TABLE visit (at TIMESTAMPTZ,
        day DATE DEFAULT (TIMESTAMPTZ '2025-01-01 20:00+00')::date, CHECK (day = at::date))""")
    assert column(session, "INSERT INTO visit VALUES ('2025-01-02 08:00') RETURNING day::text") == ["2025-01-02"]
    assert pg_cluster[1].sql("INSERT INTO visit VALUES ('2025-01-01 23:00+00') RETURNING day") == [["2025-01-02"]]
    with pytest.raises(psycopg.errors.CheckViolation):
        session.execute("INSERT INTO visit VALUES ('2025-01-03 08:00')")


@pytest.mark.parametrize("local", ["VALUE", "VALUE AT TIME ZONE 'Europe/Paris'"])
def test_no_domain_brings_a_named_zone_to_a_global_table(session, local):
    check = f"CHECK (extract(hour FROM {local}) > 8)"
    session.execute("SET TIME ZONE 'Asia/Tokyo'")
    session.execute(f"CREATE DOMAIN late TIMESTAMPTZ {check}; CREATE DOMAIN moment TIMESTAMPTZ")
    session.execute("CREATE TABLE visit (id INT PRIMARY KEY, at moment) DISTRIBUTED GLOBALLY")
    for text in [
        "CREATE TABLE sale (id INT PRIMARY KEY, at late) DISTRIBUTED GLOBALLY",
        "ALTER TABLE visit ADD until late",
        "ALTER TABLE visit ALTER at TYPE late",
        f"ALTER DOMAIN moment ADD {check}",
    ]:
        with pytest.raises(psycopg.errors.FeatureNotSupported, match="named time zone"):
            session.execute(text)
    session.execute("DROP TABLE visit; DROP DOMAIN late, moment")


def test_a_definition_that_a_query_rejects_gets_a_warning(session):
    warnings = []
    session.add_notice_handler(lambda notice: warnings.append(notice.message_primary))
    session.execute("CREATE TABLE sale (day DATE CHECK (day + extract(day FROM day) > day) CHECK (day + 1 > day))")
    assert ["rules of another protocol" in warning for warning in warnings] == [True]


def test_old_definitions_keep_their_results_and_are_listed(factory):
    db = pg.start(factory.cluster(1, env={"PICODATA_FORMAT": "16"}))[0]
    first_quarter = f"SELECT id FROM sale WHERE {QUARTER} = 1 ORDER BY id"
    function = """CREATE OR REPLACE FUNCTION parts(tags TEXT) RETURNS INT LANGUAGE plpgsql AS $$
        BEGIN RETURN array_length(string_to_array(tags, ','), 1); END $$"""
    with pg.connect(db) as session:
        session.execute(f"""CREATE TABLE sale (id INT PRIMARY KEY CHECK (id > 0), day DATE, note TEXT,
            most INT DEFAULT 1, quarter INT GENERATED ALWAYS AS ({QUARTER}) STORED,
            CONSTRAINT early CHECK ({QUARTER} <= most))""")
        session.execute(f"CREATE INDEX by_quarter ON sale (({QUARTER})); CREATE INDEX by_note ON sale (lower(note))")
        session.execute(function)
        session.execute(r"CREATE VIEW word AS SELECT 'a b' ~ 'a\b' AS is_found")
        session.execute(SALES)
        assert column(session, first_quarter) == [1, 2, 3]
    upgrade(db)
    with pg.connect(db) as session:
        session.execute("ALTER TABLE sale ALTER most TYPE BIGINT")
        assert column(session, "INSERT INTO sale VALUES (6, '2025-04-01') RETURNING quarter") == [1]
        assert column(session, first_quarter) == [1, 2, 3]
        assert session.execute(r"SELECT parts(''), is_found, 'a b' ~ 'a\b' FROM word").fetchall() == [(0, True, False)]
        assert "by_note" in str(column(session, "EXPLAIN SELECT id FROM sale WHERE lower(note) = 'a'"))
        listed = "SELECT kind || ' ' || name FROM _pico_outdated_definition ORDER BY 1"
        assert column(session, listed) == [
            "check early",
            "function parts",
            "generated column quarter",
            "index by_quarter",
            "view word",
        ]
        session.execute(function)
        assert column(session, "SELECT parts('')") == [None]
        assert "function parts" not in column(session, listed)


def test_views_and_routines_of_format_10_keep_jsonb_as_text(factory, tmp_path):
    db = factory.cluster(1, env={"PICODATA_FORMAT": "10"}).start()[0]
    db.sql("""CREATE VIEW shown AS SELECT '{"b":1,"a":2}'::jsonb::text AS line""")
    db.sql("CREATE FUNCTION joined(n INT) RETURNS TEXT LANGUAGE sql AS $$ SELECT '20' || to_jsonb(n) $$")
    db.sql("""CREATE PROCEDURE kept() RETURNS TABLE (line TEXT) LANGUAGE plpgsql AS $$
        DECLARE d JSONB := '[1,2]'; BEGIN RETURN QUERY SELECT d::text; END $$""")
    backups.back_up(db, tmp_path / "backup")
    restored = factory.cluster(1).start()[0]
    backups.restore(restored, tmp_path / "backup")
    upgrade(db)
    for sql in (db.sql, restored.sql):
        assert sql("SELECT line, joined(7) FROM shown") == [['{"b":1,"a":2}', "207"]]
        assert sql("CALL kept()") == [["[1,2]"]]
        assert sql("SELECT name FROM _pico_outdated_definition ORDER BY 1") == [["joined"], ["kept"], ["shown"]]
