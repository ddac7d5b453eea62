"""Some statements run as several queries, each of which gets the rows of another. No value may change on the way."""

import pytest

from pg.comparison import assert_same, execute_in_both

FRACTION = "0.12345678901234567890120"
TIMES = ["infinity", "-infinity", "2024-03-10 02:30:00.000001", "0001-01-02", "9999-12-30 23:59:59.999999"]
VALUES = {
    "numeric": [FRACTION, "1.50", "1.5000000000", "NaN", "-Infinity", "1e50", "1e-50", "0." + "3" * 45],
    "numeric(20,10)": ["1.5", "-9999999999.9999999999"],
    "numeric(38,10)": ["1.5", "1e27"],
    "numeric(60,2)": ["1.5", "1e50", "NaN"],
    "numeric[]": [f"{{{FRACTION},1.5000000000}}", "{NaN,NULL}", "{1e50,1.50}", "{}"],
    "numeric(20,10)[]": ["{1.5,NULL}"],
    "smallint": ["-32768"],
    "bigint": ["-9223372036854775808", "1"],
    "real": ["0.1", "NaN", "-Infinity", "1e-45", "3.4028235e38"],
    "float8": ["0.1", "NaN", "Infinity", "5e-324", "1.7976931348623157e308"],
    "real[]": ["{0.1,NaN}"],
    "boolean": ["t", "f"],
    "char(5)": ["ab", "", "abcde"],
    "varchar(5)": ["ab ", ""],
    "text": ["it''s \\ \"x\"", "NULL", " {a,b} ", ""],
    "text[]": ['{"a,b","NULL",NULL," ","\\\\"}', "{}"],
    "char(3)[]": ["{a,abc}"],
    "bytea": ["\\x00ff5c", ""],
    "bytea[]": ['{"\\\\x00ff",NULL}'],
    "uuid": ["a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11"],
    "uuid[]": ["{a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11,NULL}"],
    "json": ['{"b": 1.50,  "b": null}', "null", '"x"'],
    "jsonb": ['{"b": 1.50, "a": 1e40}', "null", '"x"'],
    "jsonb[]": ['{"1.50","null",NULL}'],
    "date": [*TIMES[:2], "0001-01-01", "9999-12-31"],
    "date[]": ["{infinity,2024-02-29}"],
    "time": ["00:00", "23:59:59.999999"],
    "timestamp": TIMES,
    "timestamptz": TIMES,
    "timestamptz[]": ['{-infinity,"2024-11-03 01:30-04"}'],
    "interval": ["1 mon -1 day 00:00:00.000001", "24 hours", "-178000000 years"],
    "inet": ["10.0.0.1", "10.0.0.0/8", "::1"],
    "bit(3)": ["010"],
    "varbit": ["", "0100"],
    "mood": ["sad", "NULL"],
    "mood[]": ["{sad,NULL}"],
}
SCHEMA = """SET TimeZone = 'America/New_York';
CREATE TYPE mood AS ENUM ('sad', 'NULL');
CREATE TABLE source (id int PRIMARY KEY, v {0});
CREATE TABLE target (id int PRIMARY KEY, v {0}, shown text);
INSERT INTO source VALUES {1};
CREATE FUNCTION reading(text) RETURNS text LANGUAGE plpgsql AS 'BEGIN PERFORM FROM target; RETURN $1; END';
CREATE FUNCTION selected() RETURNS SETOF text LANGUAGE plpgsql AS $$ DECLARE x {0}; r record; w source; BEGIN
    FOR r IN SELECT * FROM source ORDER BY id LOOP
        SELECT v INTO x FROM source WHERE id = r.id; SELECT * INTO w FROM source WHERE id = r.id FOR UPDATE;
        RETURN NEXT ROW(r.v, x, w.v)::text; INSERT INTO target VALUES (r.id, x, ROW(w.v)::text);
        EXECUTE 'UPDATE target SET v = $1 WHERE id = $2' USING r.v, r.id; END LOOP; END $$;
CREATE TABLE audited (id int PRIMARY KEY, v {0});
CREATE FUNCTION keep() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.v := NEW.v; RETURN NEW; END';
CREATE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql AS
    'BEGIN INSERT INTO target SELECT id, v, ROW(v)::text FROM added; RETURN NULL; END';
CREATE TRIGGER keep BEFORE INSERT ON audited FOR EACH ROW EXECUTE FUNCTION keep();
CREATE TRIGGER audit AFTER INSERT ON audited REFERENCING NEW TABLE AS added EXECUTE FUNCTION audit()"""


def shown(value):
    """A row shows what a cast to text would hide, such as the padding of a CHAR."""
    return f"ROW({value})::text"


BOTH = f"id, v, {shown('v')}"
QUERIES = [
    f"SELECT {BOTH} FROM (SELECT * FROM source FOR UPDATE) q ORDER BY id",
    f"SELECT {shown('(SELECT v FROM source WHERE id = 1 FOR UPDATE)')}",
    f"SELECT id, {shown('q.v')} FROM source s, LATERAL (SELECT v FROM source WHERE id = s.id FOR SHARE) q ORDER BY id",
    f"WITH u AS (UPDATE source SET v = v RETURNING *) SELECT {BOTH} FROM u ORDER BY id",
    f"WITH q AS (SELECT *, random() FROM source) SELECT {BOTH} FROM q WHERE id IN (SELECT id FROM q) ORDER BY id",
    "SELECT * FROM selected()",
]
FILL = "INSERT INTO target (id) SELECT id FROM source"
JOINED = "FROM source s WHERE s.id = t.id"
WRITES = [
    [FILL, f"WITH u AS (UPDATE target t SET v = s.v {JOINED} RETURNING s.id, s.v) SELECT {BOTH} FROM u ORDER BY id"],
    [FILL, f"DELETE FROM target t USING source s WHERE s.id = t.id AND s.id = 1 RETURNING s.v, {shown('s.v')}"],
    [f"INSERT INTO target SELECT id, v, reading({shown('v')}) FROM source"],
    [FILL, f"UPDATE target t SET v = s.v, shown = reading({shown('s.v')}) {JOINED}"],
    [FILL, "WITH s AS (SELECT * FROM source FOR UPDATE) UPDATE target t SET v = s.v FROM s WHERE s.id = t.id"],
    [FILL, f"INSERT INTO target SELECT * FROM source ON CONFLICT (id) DO UPDATE SET shown = {shown('excluded.v')}"],
    [
        f"{FILL} WHERE id % 2 = 0",
        f"""MERGE INTO target t USING source s ON s.id = t.id WHEN MATCHED THEN UPDATE SET v = s.v
        WHEN NOT MATCHED THEN INSERT VALUES (s.id, s.v, {shown("s.v")})""",
    ],
    ["INSERT INTO audited SELECT * FROM source"],
]


@pytest.mark.sampled(every=3)
@pytest.mark.parametrize("declared", VALUES)
def test_values_of_each_type(pair, declared):
    rows = [f"({at}, '{value}')" for at, value in enumerate(VALUES[declared], 1)]
    execute_in_both(pair, SCHEMA.format(declared, ", ".join([*rows, "(0, NULL)"])).replace(";\n  ", "; "))
    statements = []
    for steps in [QUERIES, *WRITES]:
        statements += [*steps, f"SELECT * FROM target ORDER BY id -- after {steps[-1][:80]}", "DELETE FROM target"]
    assert_same(pair, statements)


def test_the_padding_of_an_older_column_stays_hidden(pg_cluster, pair):
    execute_in_both(pair, "CREATE TABLE t (id int PRIMARY KEY, exact numeric)")
    for column in ["n numeric", "a numeric[]"]:
        pg_cluster[0].sql(f"ALTER TABLE compared.t ADD {column}")
        pair[1].execute(f"ALTER TABLE t ADD {column}")
    assert_same(
        pair,
        [
            "WITH i AS (INSERT INTO t VALUES (1, 1.50, 1.5, '{2,2.5}') RETURNING *) SELECT i::text FROM i",
            "WITH u AS (UPDATE t SET id = 1 RETURNING n, a, exact + 0) SELECT u::text FROM u",
            "SELECT q::text FROM (SELECT * FROM t FOR UPDATE) q",
            "WITH d AS (DELETE FROM t RETURNING n) INSERT INTO t SELECT 2, n FROM d RETURNING exact",
        ],
    )
