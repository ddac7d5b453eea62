"""Errors have the SQLSTATE and the fields that PostgreSQL gives them, wherever they arise."""

import psycopg
import pytest

from harness import pg

KEYS = range(1, 7)
SCHEMA = [
    "CREATE TABLE parent (id INT PRIMARY KEY, code TEXT UNIQUE)",
    """CREATE TABLE child (id INT PRIMARY KEY, parent_id INT REFERENCES parent, name VARCHAR(3) NOT NULL,
        amount INT CHECK (amount > 0), day DATE, CONSTRAINT small CHECK (amount < 100))""",
    "CREATE TABLE named (id INT, tag INT, CONSTRAINT own_key PRIMARY KEY (id), CONSTRAINT own_tag UNIQUE (id, tag))",
    "CREATE TABLE counted (id INT GENERATED ALWAYS AS IDENTITY PRIMARY KEY)",
    "CREATE ROLE team",
    "INSERT INTO parent VALUES " + ", ".join(f"({key}, 'c{key}')" for key in KEYS),
    "INSERT INTO child VALUES " + ", ".join(f"({key}, {key}, 'n', 1, NULL)" for key in KEYS),
    "INSERT INTO named VALUES " + ", ".join(f"({key}, NULL)" for key in KEYS),
]
# Each runs for all keys, so that the error arises both on the client's instance and on another.
ON_ROWS = [
    "INSERT INTO parent VALUES ({}, 'new')",
    "INSERT INTO parent VALUES (10{}, 'c1')",
    "INSERT INTO named VALUES ({}, 1)",
    "INSERT INTO named VALUES (100, 1), ({}, 1)",
    "INSERT INTO named SELECT id, 1 FROM parent WHERE id = {}",
    "INSERT INTO child (id) VALUES (10{})",
    "INSERT INTO child VALUES (10{}, 99, 'n', 1, NULL)",
    "INSERT INTO child VALUES (10{}, 1, 'long', 1, NULL)",
    "INSERT INTO child VALUES (10{}, 1, 'n', 'many', NULL)",
    "INSERT INTO child VALUES (10{}, 1, 'n', 1, 'soon')",
    "INSERT INTO child VALUES (10{}, 1, 'n', 1, '2020-02-30')",
    "UPDATE child SET name = NULL WHERE id = {}",
    "UPDATE child SET name = name || 'long' WHERE id = {}",
    "UPDATE child SET amount = amount - 1 WHERE id = {}",
    "UPDATE child SET amount = amount + 100 WHERE id = {}",
    "UPDATE child SET parent_id = 99 WHERE id = {}",
    "DELETE FROM parent WHERE id = {}",
    "SELECT CAST(name AS INT) FROM child WHERE id = {}",
    "SELECT stddev(CAST(name AS INT)) FROM child WHERE id + 0 = {}",
    "SELECT amount / 0 FROM child WHERE id = {}",
]
OTHERS = [
    "SELECT sqrt(-1)",
    "SELECT ln(0)",
    "SELECT power(0, -1)",
    "SELECT make_date(2025, 2, 30)",
    "SELECT make_timestamp(2025, 2, 30, 0, 0, 0)",
    "SELECT substr('a', 1, -1)",
    "SELECT get_byte('a', 1)",
    "SELECT * FROM absent",
    "SELECT absent FROM parent",
    "SELECT absent(1)",
    "SELECT id FROM parent, child",
    "SELECT code, count(*) FROM parent",
    "SELECT 1 FROM parent WHERE count(*) > 1",
    "SELECT (SELECT id FROM parent)",
    "SELECT id FROM parent ORDER BY 3",
    "SELECT CAST('x' AS UUID)",
    "SELECT CAST('{' AS JSON)",
    "SELECT CAST('x' AS BOOLEAN)",
    "SELECT CAST('x' AS TIMESTAMP)",
    "SELECT CAST('{1' AS INT[])",
    "SELECT CAST(1 AS absent)",
    "SELECT CAST(100000 AS SMALLINT)",
    "INSERT INTO parent (id, id) VALUES (1, 1)",
    "INSERT INTO counted VALUES (1)",
    "INSERT INTO child (id, name) VALUES (1, 'n') ON CONFLICT (name) DO NOTHING",
    "INSERT INTO named VALUES (50, 1), (50, 2) ON CONFLICT (id) DO UPDATE SET tag = 3",
    "CREATE TABLE parent (id INT PRIMARY KEY)",
    "CREATE TABLE twice (id INT PRIMARY KEY, id INT)",
    "CREATE ROLE team",
    "ALTER TABLE parent ADD code TEXT",
    "ALTER TABLE child ADD CONSTRAINT small CHECK (amount < 9)",
    "ALTER TABLE child ADD CHECK (amount > 9)",
    "ALTER TABLE child ALTER day SET NOT NULL",
    "ALTER TABLE child ALTER name TYPE INT USING name::int",
    "CREATE UNIQUE INDEX ON child (name)",
    "CREATE INDEX ON child ((id / (amount - 1)))",
    "DROP TABLE parent",
    "DROP ROLE absent",
    "BEGIN READ ONLY; DELETE FROM named",
    "BEGIN; ROLLBACK TO absent",
    "BEGIN; SELECT 1; SET TRANSACTION ISOLATION LEVEL SERIALIZABLE",
]


@pytest.fixture(scope="module")
def both(pg_cluster, server):
    with pg.connect(pg_cluster[0]) as ours, server.connect() as theirs:
        for text in SCHEMA:
            ours.execute(text)
            theirs.execute(text)
        yield ours, theirs


def diagnostics(connection, text):
    with pytest.raises(psycopg.Error) as raised:
        connection.execute(text)
    connection.rollback()
    return raised.value.diag


def fields(connection, text):
    found = diagnostics(connection, text)
    return found.sqlstate, found.schema_name, found.table_name, found.column_name, found.constraint_name


def define_procedure(both, statements):
    for connection in both:
        connection.execute(
            f"CREATE OR REPLACE PROCEDURE failing(k INT) LANGUAGE plpgsql AS $$BEGIN {statements}; END$$"
        )


@pytest.mark.parametrize("text", ON_ROWS)
def test_an_error_about_a_row_has_the_fields_of_postgresql(both, text):
    ours, theirs = both
    expected = fields(theirs, text.format(1))
    for key in KEYS:
        for begin in ("", "BEGIN; "):
            assert fields(ours, begin + text.format(key)) == expected, (begin, key)


@pytest.mark.parametrize("text", OTHERS)
def test_an_error_about_a_statement_has_the_sqlstate_of_postgresql(both, text):
    ours, theirs = both
    assert diagnostics(ours, text).sqlstate == diagnostics(theirs, text).sqlstate


@pytest.mark.parametrize(
    "text", ["SELEC 1", "SELECT 'é',\n  1 ) 2", "SELECT 'é'; SELECT 1 )", "INSERT INTO absent VALUES (1)"]
)
def test_the_position_counts_characters_of_the_whole_message(both, text):
    ours, theirs = both
    assert diagnostics(ours, text).statement_position == diagnostics(theirs, text).statement_position


@pytest.mark.parametrize(
    "text",
    [
        "SELECT 'é', 12345,\n  Nope FROM parent",
        "SELECT 1; SELECT p.nope FROM parent p",
        'SELECT id FROM parent WHERE id IN (SELECT "No pe" FROM parent)',
        "SELECT id FROM parent JOIN absent USING (id)",
        "SELECT * FROM public.absent",
        "SELECT id FROM parent a, parent b",
        "SELECT 1, absent(id) FROM parent",
        "SELECT  nope  FROM parent FOR UPDATE",
        "UPDATE parent SET id = 100 WHERE nope = 2",
        "DELETE FROM parent WHERE id = 100 AND nope",
    ],
)
def test_an_unknown_name_has_the_position_that_it_has_in_postgresql(both, text):
    ours, theirs = both
    assert diagnostics(ours, text).statement_position == diagnostics(theirs, text).statement_position


@pytest.mark.parametrize("errcode", ["AB123", "unique_violation"])
def test_raise_sets_the_sqlstate(both, errcode):
    body = "BEGIN UPDATE child SET amount = 2 WHERE id = k; RAISE EXCEPTION 'no' USING ERRCODE = code; END"
    for connection in both:
        connection.execute(f"CREATE OR REPLACE PROCEDURE refuse(k INT, code TEXT) LANGUAGE plpgsql AS $${body}$$")
    for key in KEYS:
        for begin in ("", "BEGIN; "):
            ours, theirs = (diagnostics(connection, f"{begin}CALL refuse({key}, '{errcode}')") for connection in both)
            assert ours.sqlstate == theirs.sqlstate


def test_a_hint_is_a_field_of_its_own(both):
    found = diagnostics(both[0], "SELECT cade FROM parent")
    assert found.message_hint == 'did you mean "code"?' and "did you mean" not in found.message_primary


def test_a_revoked_privilege_also_ends_the_right_to_describe(pg_instance):
    pg_instance.sql("CREATE TABLE described (id INT PRIMARY KEY)")
    pg_instance.sql("CREATE USER describer PASSWORD 'a long password'")
    pg_instance.sql("GRANT SELECT ON described TO describer")
    with pg.connect(pg_instance, user="describer", password="a long password") as connection:
        assert connection.pgconn.prepare(b"before", b"SELECT id FROM described").error_message == b""
        pg_instance.sql("REVOKE SELECT ON described FROM describer")
        refusal = connection.pgconn.prepare(b"after", b"SELECT id FROM described")
        assert refusal.error_field(psycopg.pq.DiagnosticField.SQLSTATE) == b"42501"


@pytest.mark.parametrize(
    "statement",
    ["UPDATE child SET amount = 0 WHERE id = k", "INSERT INTO named VALUES (k, 1)", "DELETE FROM parent WHERE id = k"],
)
def test_an_error_in_a_procedure_has_its_fields_on_any_owner(both, statement):
    ours, theirs = both
    define_procedure(both, statement)
    for key in KEYS:
        assert fields(ours, f"CALL failing({key})") == fields(theirs, f"CALL failing({key})"), key


@pytest.mark.parametrize(
    "rest",
    [
        "EXCEPTION 'no %', k USING DETAIL = 'why', HINT = 'how', ERRCODE = 'invalid_xml_comment'",
        "'no' USING DETAIL = 'why'",
        "division_by_zero",
        "EXCEPTION unique_violation USING MESSAGE = 'taken'",
        "SQLSTATE 'AB123' USING HINT = 'how'",
        "USING MESSAGE = 'no'",
    ],
)
def test_raise_obeys_its_options(both, rest):
    define_procedure(both, f"UPDATE child SET amount = 2 WHERE id = k; RAISE {rest}")
    for key in KEYS:
        found = [diagnostics(connection, f"CALL failing({key})") for connection in both]
        ours, theirs = ((it.sqlstate, it.message_primary, it.message_detail, it.message_hint) for it in found)
        assert ours == theirs


@pytest.mark.parametrize(
    "rest",
    [
        "'no' USING ERRCODE = 'absent'",
        "'no' USING ERRCODE = CAST(NULL AS TEXT)",
        "'no' USING MESSAGE = 'again'",
        "absent",
        "SQLSTATE 'abc'",
    ],
)
def test_an_invalid_option_of_raise_is_an_error(both, rest):
    ours, theirs = (diagnostics(connection, f"DO $$BEGIN RAISE {rest}; END$$") for connection in both)
    assert ours.sqlstate == theirs.sqlstate != "P0001"


def test_the_last_of_a_repeated_option_of_raise_counts(both):
    """PostgreSQL refuses this, but earlier releases have stored such procedures."""
    found = diagnostics(both[0], "DO $$BEGIN RAISE EXCEPTION 'no' USING HINT = 'a', HINT = 'b'; END$$")
    assert (found.sqlstate, found.message_hint) == ("P0001", "b")


KEY_VIOLATIONS = [
    "INSERT INTO parent VALUES ({}, 'new')",
    "INSERT INTO parent VALUES (10{}, 'c1')",
    "INSERT INTO named VALUES (100, 1), ({}, 1)",
    "INSERT INTO child VALUES (10{}, 99, 'n', 1, NULL)",
    "UPDATE child SET parent_id = 99 WHERE id = {}",
    "DELETE FROM parent WHERE id = {}",
]


def assert_details_are_equal(both, text):
    for key in KEYS:
        for begin in ("", "BEGIN; "):
            ours, theirs = (diagnostics(connection, begin + text.format(key)).message_detail for connection in both)
            assert ours == theirs and ours.startswith("Key ("), (begin, key)


@pytest.mark.parametrize("text", KEY_VIOLATIONS)
def test_a_violation_of_a_key_has_the_detail_of_postgresql(both, text):
    assert_details_are_equal(both, text)


def test_the_detail_has_the_text_format_of_each_value(both):
    columns = 'id INT, n INT, "Day" DATE, flag BOOLEAN, note TEXT, PRIMARY KEY (id, n), UNIQUE (id, "Day", flag, note)'
    rows = ", ".join(f"({key}, {n}, '2020-01-0{n}', true, 'it''s')" for key in KEYS for n in (1, 2))
    for connection, distribution in zip(both, [" DISTRIBUTED BY (id)", ""], strict=True):
        connection.execute(f"CREATE TABLE typed ({columns}){distribution}")
        connection.execute(f"INSERT INTO typed VALUES {rows}")
    assert_details_are_equal(both, """UPDATE typed SET "Day" = '2020-01-01' WHERE id = {} AND n = 2""")
    assert_details_are_equal(both, "INSERT INTO typed VALUES ({}, 3, '2020-01-01', true, 'it''s')")


def test_the_detail_has_no_values_of_a_table_that_the_user_may_not_read(pg_cluster, both):
    both[0].execute("CREATE USER inserter PASSWORD 'a long password'")
    both[0].execute("GRANT INSERT ON parent, child TO inserter")
    with pg.connect(pg_cluster[0], user="inserter", password="a long password") as connection:
        duplicate = diagnostics(connection, "INSERT INTO parent VALUES (1, 'new')")
        assert (duplicate.sqlstate, duplicate.message_detail) == ("23505", None)
        orphan = diagnostics(connection, "INSERT INTO child VALUES (101, 99, 'n', 1, NULL)")
        assert orphan.message_detail == 'Key is not present in table "parent".'


def test_a_long_key_has_no_detail(both):
    both[0].execute("CREATE TABLE long_key (id TEXT PRIMARY KEY)")
    insert = f"INSERT INTO long_key VALUES ('{'x' * 3000}')"
    both[0].execute(insert)
    found = diagnostics(both[0], insert)
    assert (found.sqlstate, found.message_detail) == ("23505", None)


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("LOAD", "LOAD 'library'"),
        ("REFRESH MATERIALIZED VIEW", "REFRESH MATERIALIZED VIEW v"),
        ("SECURITY LABEL", "SECURITY LABEL ON TABLE parent IS 'x'"),
        ("IMPORT FOREIGN SCHEMA", "IMPORT FOREIGN SCHEMA a FROM SERVER b INTO c"),
        ("USER MAPPING", "CREATE USER MAPPING FOR a SERVER b"),
        ("EVENT TRIGGER", "CREATE EVENT TRIGGER a ON ddl_command_end EXECUTE FUNCTION b()"),
    ],
)
def test_a_missing_command_is_refused_by_name(both, name, text):
    found = diagnostics(both[0], text)
    assert found.sqlstate == "0A000" and f"{name} is not supported" in found.message_primary


@pytest.mark.parametrize("other", ["DROP COLUMN a", "ADD COLUMN c INT"])
def test_set_not_null_beside_another_change_reports_a_null(both, other):
    for conn in both:
        conn.execute("DROP TABLE IF EXISTS sparse")
        conn.execute("CREATE TABLE sparse (id INT PRIMARY KEY, a INT, b INT)")
        conn.execute("INSERT INTO sparse VALUES (1, 1, NULL)")
        assert diagnostics(conn, f"ALTER TABLE sparse {other}, ALTER b SET NOT NULL").sqlstate == "23502"


@pytest.mark.parametrize(
    "text",
    [
        *(text for text in ON_ROWS if "2020-02-30" not in text),
        "SELECT * FROM absent",
        "INSERT INTO absent VALUES (1)",
        "ALTER TABLE absent ADD a INT",
        "DROP TABLE absent",
        "SELECT p.absent FROM parent p",
        "SELECT absent.id",
        "SELECT id FROM parent, child",
        "SELECT nextval('absent')",
        "DROP SEQUENCE absent",
        "SELECT 1::absent",
        "SELECT 'x'::uuid",
        "UPDATE parent SET absent = 1",
        "CREATE TABLE parent (id INT)",
        "CREATE VIEW parent AS SELECT 1",
        "CREATE INDEX parent_code_key ON parent (code)",
        "CREATE ROLE team",
        "DROP ROLE absent",
        "ALTER TABLE parent ADD code TEXT",
        "ALTER TABLE child ADD CONSTRAINT small CHECK (id > 0)",
        "DO $$BEGIN INSERT INTO parent VALUES (1); EXCEPTION WHEN OTHERS THEN RAISE '%', SQLERRM; END$$",
    ],
)
def test_a_common_error_has_the_phrase_of_postgresql(both, text):
    for statement in {text.format(key) for key in KEYS}:
        ours, theirs = (diagnostics(connection, statement).message_primary for connection in both)
        assert theirs in ours


def test_an_error_about_existing_rows_has_the_phrase_of_postgresql(both):
    for conn in both:
        conn.execute("CREATE TABLE twin (id INT PRIMARY KEY, a SMALLINT, b NUMERIC(2,1), c JSONB)")
        conn.execute("INSERT INTO twin VALUES (1, -7), (2, -7)")
    changes = "ADD UNIQUE (a); ADD CHECK (a > 0); ALTER b SET NOT NULL; ADD FOREIGN KEY (a) REFERENCES parent"
    for statement in (
        *(f"ALTER TABLE twin {change}" for change in [*changes.split(";"), "DROP CONSTRAINT absent"]),
        *(f"UPDATE twin SET {value}" for value in ("a = 99999", "b = 10", "c = 'x'", "a = (SELECT a FROM twin)")),
        *(f"INSERT INTO twin VALUES (1), (1) ON CONFLICT ({key}) DO UPDATE SET a = 0" for key in ("id", "a")),
        "CREATE UNIQUE INDEX ON twin (a)",
        "TRUNCATE parent",
        "DROP TABLE parent",
    ):
        ours, theirs = (diagnostics(connection, statement).message_primary for connection in both)
        assert theirs in ours
