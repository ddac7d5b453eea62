"""COPY reads and writes what PostgreSQL does, stores all rows or none, and names the line of an error."""

import asyncio
import re
import struct

import asyncpg
import psycopg
import pytest

from harness import pg, postgres
from harness.waiting import wait_until
from pg.waits import value

SCHEMA = [
    "CREATE TABLE pair (a TEXT, b TEXT)",
    "CREATE TABLE single (a TEXT)",
    "CREATE TABLE item (id INT PRIMARY KEY, name VARCHAR(5) NOT NULL DEFAULT 'none', amount INT CHECK (amount > 0))",
    "CREATE TABLE node (id INT PRIMARY KEY, parent INT REFERENCES node, code TEXT UNIQUE)",
    "CREATE TABLE color (id INT PRIMARY KEY, name TEXT) DISTRIBUTED GLOBALLY",
    "CREATE TABLE cold (id INT PRIMARY KEY, name TEXT) USING vinyl",
    "CREATE TABLE counted (id INT GENERATED ALWAYS AS IDENTITY PRIMARY KEY, n SERIAL, v INT DEFAULT 1 + 2, a TEXT)",
    'CREATE TABLE "Odd ""name" ("a,b" INT PRIMARY KEY, "where" TEXT)',
    """CREATE TABLE typed (id INT PRIMARY KEY, flag BOOLEAN, small SMALLINT, big BIGINT, r REAL, d DOUBLE PRECISION,
        n DECIMAL(12,3), c CHAR(4), v VARCHAR(8), bytes BYTEA, u UUID, day DATE, clock TIME, at TIMESTAMP,
        instant TIMESTAMPTZ, doc JSON)""",
    "CREATE VIEW items AS SELECT id FROM item",
]
TYPED_ROWS = (
    "1\tyes\t-32768\t9223372036854775807\t1.5\t-1e-300\t12.3456\tab\tпривет\t\\\\x00ff\t"
    "A0EEBC99-9C0B-4EF8-BB6D-6BB9BD380A11\t2024-02-29\t23:59:59.5\t2020-01-02T03:04:05.678\t"
    '2020-06-01 12:00:00+05:30\t{"k": [1, "a\\\\tb"]}\n'
    "2\tf\t 7 \t0\t0\t1e15\t-0.001\tabcd  \t\t\t00000000000000000000000000000000\t0001-01-01\t00:00\t"
    "1969-12-31 23:59:59\t2020-01-01 00:00:00\tnull\n3" + "\t\\N" * 15 + "\n"
).encode()
BINARY_HEADER, BINARY_TRAILER = b"PGCOPY\n\xff\r\n\0" + bytes(8), b"\xff\xff"


def binary(*rows):
    def field(data):
        return struct.pack("!i", -1) if data is None else struct.pack("!i", len(data)) + data

    return BINARY_HEADER + b"".join(struct.pack("!h", len(row)) + b"".join(map(field, row)) for row in rows)


def numbered(numbers):
    return "".join(f"{number}\tn\t1\n" for number in numbers).encode()


@pytest.fixture(scope="module")
def schema(pg_cluster, server):
    with pg.connect(pg_cluster[0]) as ours, server.connect() as theirs:
        for text in SCHEMA:
            ours.execute(text)
            postgres.run(theirs, text)
        yield ours, theirs


@pytest.fixture
def both(schema):
    """Connections to picodata and to PostgreSQL. `item` is empty."""
    for connection in schema:
        connection.execute("DELETE FROM item")
    return schema


@pytest.fixture
def ours(both):
    return both[0]


@pytest.fixture
def raw(pg_cluster, both):
    with pg.RawClient.logged_in(pg_cluster[0]) as client:
        yield client


def failure(error):
    """The SQLSTATE, and the line and column that the context names."""
    place = re.match(r"COPY .*?, line \d+(, column \w+)?", error.diag.context or "")
    return error.sqlstate, place and place[0]


def load(connection, text, *pieces):
    """Sends each piece as a message. Returns the number of rows, or the failure."""
    try:
        with connection.cursor() as cursor:
            with cursor.copy(text) as copy:
                for piece in pieces:
                    copy.write(piece)
            return cursor.rowcount
    except psycopg.Error as error:
        return failure(error)


def dump(connection, text):
    """Returns the messages and the number of rows, or the SQLSTATE of the failure."""
    try:
        with connection.cursor() as cursor:
            with cursor.copy(text) as copy:
                messages = list(map(bytes, copy))
            return messages, cursor.rowcount
    except psycopg.Error as error:
        return error.sqlstate


def rows_of(connection, table):
    result = connection.execute(f"SELECT * FROM {table}").pgresult
    rows = ([result.get_value(row, at) for at in range(result.nfields)] for row in range(result.ntuples))
    return sorted(rows, key=repr)


def check_load(both, table, rest, *pieces):
    """Loads an empty table on both servers, and compares the outcomes and the rows. Returns the outcome."""

    def outcome(connection):
        connection.execute(f"DELETE FROM {table}")
        return load(connection, f"COPY {table} {rest}", *pieces), rows_of(connection, table)

    ours, theirs = map(outcome, both)
    assert ours == theirs
    return ours[0]


def types_of(messages):
    return "".join(message.type for message in messages)


def begin_copy(client, text="COPY item FROM STDIN"):
    client.send("Q", pg.string(text))
    assert (answer := client.receive()).type == "G", answer


DATA = [
    ("", b""),
    ("", b"a\tb\n\\N\t\n\\\\N\tno line end"),
    ("", b"\\b\\f\\n\\r\\t\\v\t\\101\\x41\\x4g\\xg\\7\\q\\\t\\\n\n\\303\\251\t\\1011\n"),
    ("", b"a\tb\r\nc\td\r\n"),
    ("", b"a\tb\rc\td\r"),
    ("", b"a\tb\nc\td\r\n"),
    ("", b"a\tb\r\nc\td\n"),
    ("", b"a\tb\n\\.\nignored"),
    ("", b"a\tb\r\n\\.\r\n"),
    ("", b"a\tb\\.\n"),
    ("", b"a\tb\n\\.x\n"),
    ("", b"a\tb\n\\."),
    ("", b"a\tb\n\\.\r\n"),
    ("", b"a\tb\\"),
    ("", b"a\tb\n\n"),
    ("", b"a\tb\nc\n"),
    ("", b"a\tb\tc\n"),
    ("", "\ufeffé\t日本\n".encode()),
    ("(DELIMITER '|', NULL 'nil', HEADER)", b"any|thing|at all\nnil|a\\|b\n\\N|\\nil\n"),
    ("(DELIMITER E'\\x01', NULL '', FREEZE off, ENCODING 'utf-8')", b"\x01a\n"),
    ("USING DELIMITERS ';' WITH NULL AS '-'", b"-;a\n"),
    ("CSV", b'a,b\n,""\n" a ","b,""c"""\n"x\ny",z\nun"quo,ted"!,\\N\n'),
    ("CSV", b'a,"b\r\nc"\r\nd,"e\nf"\r\n'),
    ("CSV", b'a,"b\n\\.\n"\n\\.,c\n\\.\nignored'),
    ("CSV", b'a,b\n"c\nd\ne",f\ng\n'),
    ("CSV", b'a,b\nc,"d\n'),
    ("CSV", b"a,b\nc\rd,e\n"),
    ("CSV HEADER", '\ufeff"a\n",b\nc,d\n'.encode()),
    ("CSV HEADER", b""),
    ("(FORMAT csv, HEADER match)", b'a,"b"\nc,d\n'),
    ("(FORMAT csv, HEADER match)", "\ufeffa,b\nc,d\n".encode()),
    ("(FORMAT csv, HEADER match)", b"b,a\n"),
    ("(FORMAT csv, HEADER match)", b"a\n"),
    ("(FORMAT csv, HEADER match)", b"a,b,c\n"),
    ("(FORMAT csv, HEADER match)", b""),
    ("(FORMAT csv, QUOTE '''', ESCAPE '\\')", b"'a\\'b','c\\\\'\n'd\\e',\"f\n'g''h',\\\n"),
    ("(FORMAT csv, FORCE_NOT_NULL (a), FORCE_NULL (b))", b',\n"",""\n'),
    ("WITH CSV NULL 'n' FORCE NOT NULL a FORCE NULL a, b", b'n,n\n"n","n"\n,\n'),
    ("BINARY", binary([b"a", None], [b"", b"\t\n\\."]) + BINARY_TRAILER),
    ("BINARY", binary([b"a", b"no trailer"])),
    ("BINARY", BINARY_HEADER[:-4] + b"\0\0\0\3ext" + BINARY_TRAILER),
    ("BINARY", binary([b"a", b"b"], [b"c"])),
    ("BINARY", binary([b"a", b"b"]) + BINARY_TRAILER + b"more"),
    ("BINARY", b"a\tb\n"),
]


@pytest.mark.parametrize(("options", "data"), DATA)
def test_data_is_read_as_postgresql_reads_it_wherever_it_is_split(both, options, data):
    whole = check_load(both, "pair", f"FROM STDIN {options}", data)
    assert check_load(both, "pair", f"FROM STDIN {options}", *(bytes([byte]) for byte in data)) == whole


@pytest.mark.parametrize("data", [b"a\tb\nc\t\xff\n", b"a\tb\nc\t\\377\n", b"a\tb\nc\t\0\n", b"a\tb\nc\t\xc3"])
def test_invalid_utf8_is_refused(ours, data):
    assert load(ours, "COPY pair FROM STDIN", data) == ("22021", "COPY pair, line 2, column b")


@pytest.mark.parametrize("header", ["true", "match"])
@pytest.mark.parametrize("data", [b"\xff\xfea", "a,b\nc,d\n".encode("utf-16-le"), b"a,\xe9\nc,d\n"])
def test_a_header_in_another_encoding_is_refused(both, header, data):
    """The first data is all that psql sends of a file in UTF-16."""
    assert check_load(both, "pair", f"FROM STDIN (FORMAT csv, HEADER {header})", data) == ("22021", "COPY pair, line 1")


@pytest.mark.parametrize(
    "options",
    [
        "",
        "(HEADER, DELIMITER ',', NULL 'a')",
        "CSV HEADER",
        "(FORMAT csv, FORCE_QUOTE *, NULL 'null')",
        "WITH CSV DELIMITER ';' QUOTE '''' ESCAPE '\\' FORCE QUOTE b",
        "BINARY",
    ],
)
def test_data_is_written_as_postgresql_writes_it(both, options):
    data = b"a\t\\N\n\t \n\\\\.\t\\\\N\n\\b\\f\\n\\r\\t\\v\t\\001\n,;\t\"'\\\\\nnull\t\xc3\xa9\n"
    assert check_load(both, "pair", "FROM STDIN", data) == 6
    for query in ("SELECT * FROM pair ORDER BY a", "SELECT a AS b FROM pair ORDER BY 1", "SELECT * FROM pair LIMIT 0"):
        ours, theirs = (dump(connection, f"COPY ({query}) TO STDOUT {options}") for connection in both)
        assert ours == theirs and not isinstance(ours, str)


@pytest.mark.parametrize("format", ["text", "csv", "binary"])
def test_every_type_goes_in_and_out(both, format):
    for connection in both:
        connection.execute("SET TIME ZONE 'Europe/Berlin'")
    assert check_load(both, "typed", "FROM STDIN", TYPED_ROWS) == 3
    ours, theirs = (dump(it, f"COPY (SELECT * FROM typed ORDER BY id) TO STDOUT (FORMAT {format})") for it in both)
    assert ours == theirs
    assert check_load(both, "typed", f"FROM STDIN (FORMAT {format})", *ours[0]) == 3


@pytest.mark.parametrize(
    ("table", "rest", "data"),
    [
        ("item", "(amount, id) FROM STDIN", b"5\t1\n\\N\t2\n"),
        ("item", "FROM STDIN WHERE id % 2 = 0 AND amount > 0", b"1\ta\t1\n2\tb\t1\n4\tc\t-1\n6\td\t\\N\n"),
        ("item", "FROM STDIN", numbered(range(5)) + b"x\tn\t1\n"),
        ("item", "FROM STDIN", numbered(range(5)) + b"2147483648\tn\t1\n"),
        ("item", "FROM STDIN", numbered(range(5)) + b"5\ttoo long\t1\n"),
        ("item", "FROM STDIN", numbered(range(5)) + b"5\t\\N\t1\n"),
        ("item", "FROM STDIN", numbered(range(5)) + b"5\tn\t0\n"),
        ("item", "FROM STDIN", numbered([*range(20), 7, 21, 3])),
        ("item", "(name) FROM STDIN", b"n\n"),
        ("item", "(id) FROM STDIN BINARY", binary([bytes(4)], [bytes(8)])),
        ("single", "FROM STDIN", b"\n\n"),
        ("single", "FROM STDIN CSV", b'\n"\\."\n\\.x\n'),
        ("node", "FROM STDIN", b"1\t2\ta\n2\t3\tb\n3\t\\N\t\\N\n"),
        ("node", "FROM STDIN", b"1\t\\N\ta\n2\t9\tb\n"),
        ("color", "FROM STDIN", b"1\tred\n2\t\\N\n"),
        ("color", "FROM STDIN", b"1\tred\n2\tblue\n1\tgreen\n"),
        ("cold", "FROM STDIN", b"1\ta\n2\tb\n"),
        ("cold", "FROM STDIN", b"1\ta\n2\tb\n2\tc\n"),
        ("counted", "(a) FROM STDIN", b"x\ny\nz\n"),
        ("counted", "(id, n) FROM STDIN", b"100\t200\n"),
        ('public."Odd ""name"', '("where", "a,b") FROM STDIN', b"w\t1\n"),
    ],
)
def test_rows_get_defaults_and_meet_constraints(both, table, rest, data):
    check_load(both, table, rest, data)


def test_a_unique_key_across_replicasets_is_checked(ours):
    ours.execute("DELETE FROM node")
    assert load(ours, "COPY node (id, code) FROM STDIN", b"1\ta\n2\tb\n3\ta\n")[0] == "23505"
    assert rows_of(ours, "node") == []


@pytest.mark.parametrize(
    "text",
    [
        "COPY absent FROM STDIN",
        "COPY item (absent) FROM STDIN",
        "COPY item (id, id) FROM STDIN",
        "COPY item FROM STDIN WHERE absent > 1",
        "COPY item FROM STDIN (FORMAT json)",
        "COPY item FROM STDIN (absent)",
        "COPY item FROM STDIN (HEADER, HEADER)",
        "COPY item FROM STDIN (HEADER maybe)",
        "COPY item FROM STDIN (DELIMITER 'ab')",
        "COPY item FROM STDIN (DELIMITER 'n')",
        "COPY item FROM STDIN (DELIMITER E'\\n')",
        "COPY item FROM STDIN (QUOTE '\"')",
        "COPY item FROM STDIN (FORMAT csv, NULL 'a,b')",
        "COPY item FROM STDIN (FORMAT csv, QUOTE ',')",
        "COPY item FROM STDIN (FORMAT csv, FORCE_QUOTE *)",
        "COPY item (id) FROM STDIN (FORMAT csv, FORCE_NULL (name))",
        "COPY item FROM STDIN (FORMAT binary, NULL '')",
        "COPY item FROM STDIN (FORMAT binary, HEADER)",
        "COPY item FROM STDIN CSV nonsense",
        "COPY (SELECT 1) FROM STDIN",
        "COPY absent TO STDOUT",
        "COPY item (absent) TO STDOUT",
        "COPY item TO STDOUT WHERE id = 1",
        "COPY item TO STDOUT (HEADER match)",
        "COPY item (id) TO STDOUT (FORMAT csv, FORCE_QUOTE (name))",
        "COPY () TO STDOUT",
        "COPY (SELECT 1 TO STDOUT",
        "COPY (DROP TABLE item) TO STDOUT",
        "COPY (SELECT 1; DROP TABLE item) TO STDOUT",
        "COPY (INSERT INTO item VALUES (1)) TO STDOUT",
    ],
)
def test_an_invalid_statement_is_refused_before_any_data(both, raw, text):
    messages = raw.query(text)
    assert types_of(messages) == "EZ"
    assert messages[0].fields["C"] == dump(both[1], text)
    assert rows_of(both[0], "item") == []


@pytest.mark.parametrize(
    "text",
    [
        "COPY item FROM 'items.txt'",
        "COPY item TO 'items.txt'",
        "COPY item TO PROGRAM 'true'",
        "COPY item FROM STDIN (ENCODING 'JOHAB')",
    ],
)
def test_files_programs_and_other_encodings_are_refused_with_a_hint(raw, text):
    error, _ = raw.query(text)
    assert error.fields["C"] == "0A000" and error.fields["H"]


@pytest.mark.parametrize("table", ["items", "pg_class", "_pico_table", "_pico_task"])
def test_views_and_system_tables_cannot_be_loaded(raw, table):
    assert types_of(raw.query(f"COPY {table} FROM STDIN")) == "EZ"


def test_an_error_in_the_query_has_its_position_in_the_statement(raw):
    text = "COPY /* é */ (SELECT id FROM item WHERE id = = 1) TO STDOUT"
    assert raw.query(text)[0].fields["P"] == str(text.index("= 1") + 1)


def test_tables_and_changes_can_be_copied_out(both):
    for text in [
        "COPY (INSERT INTO item VALUES (1, 'a', 2) RETURNING name, id) TO STDOUT",
        "COPY item TO STDOUT CSV HEADER",
        "COPY public.item (amount, id) TO STDOUT",
        "COPY (WITH w AS (SELECT ')' AS p) SELECT p, id FROM w, item) TO STDOUT",
        "COPY (VALUES (1, NULL)) TO STDOUT",
        "COPY (DELETE FROM item RETURNING *) TO STDOUT",
    ]:
        ours, theirs = (dump(connection, text) for connection in both)
        assert ours == theirs and ours[1] == 1, text


def test_a_change_is_undone_if_its_rows_cannot_be_copied_out(ours):
    assert dump(ours, "COPY (INSERT INTO item VALUES (1) RETURNING id) TO STDOUT CSV FORCE QUOTE name") == "42P10"
    assert rows_of(ours, "item") == []


def test_many_rows_go_in_and_out_and_a_late_error_stores_none(ours):
    count = 70_000
    data = numbered(range(count))
    assert load(ours, "COPY item FROM STDIN", data, numbered([3])) == ("23505", f"COPY item, line {count + 1}")
    assert value(ours, "SELECT count(*) FROM item") == 0
    assert load(ours, "COPY item FROM STDIN", data) == count
    messages, copied = dump(ours, "COPY item TO STDOUT")
    assert copied == count and sorted(messages) == sorted(data.splitlines(keepends=True))
    assert dump(ours, f"COPY (SELECT 1 / (id - {count - 1}) FROM item) TO STDOUT") == "22012"
    ours.execute("TRUNCATE item")


def test_an_early_error_is_reported_while_the_client_still_sends(ours):
    assert load(ours, "COPY item FROM STDIN", b"x\n", *[bytes(1 << 20)] * 8) == (
        "22P02",
        "COPY item, line 1, column id",
    )
    assert value(ours, "SELECT 1") == 1


def test_a_row_without_an_end_is_refused(ours):
    assert load(ours, "COPY pair FROM STDIN CSV", b'"', *[b"a" * (1 << 20)] * 66) == ("54000", "COPY pair, line 1")


def test_copy_is_part_of_its_transaction(ours, pg_cluster):
    with pg.connect(pg_cluster[1]) as other, ours.transaction():
        ours.execute("INSERT INTO item VALUES (0)")
        assert load(ours, "COPY item FROM STDIN", numbered(range(1, 10))) == 9
        ours.execute("SAVEPOINT before")
        assert load(ours, "COPY item FROM STDIN", numbered([10, 11, 0])) == ("23505", "COPY item, line 3")
        assert dump(ours, "COPY item TO STDOUT") == "25P02"
        ours.execute("ROLLBACK TO before")
        assert dump(ours, "COPY item TO STDOUT")[1] == 10
        assert rows_of(other, "item") == []
    with ours.transaction(force_rollback=True):
        assert load(ours, "COPY item FROM STDIN", numbered([10])) == 1
    with ours.transaction(force_rollback=True):
        ours.execute("SET TRANSACTION READ ONLY")
        assert load(ours, "COPY item FROM STDIN", numbered([10])) == ("25006", None)
    assert value(ours, "SELECT count(*) FROM item") == 10


def test_a_later_statement_of_the_query_undoes_the_copy(ours, raw):
    begin_copy(raw, "COPY item FROM STDIN; COPY item TO STDOUT; SELECT 1 / 0")
    raw.send("d", numbered([1]))
    raw.send("c")
    assert types_of(raw.until_ready()) == "CHdcCEZ"
    assert rows_of(ours, "item") == []


def test_copy_needs_the_privileges_of_insert_and_select(ours, pg_cluster):
    ours.execute("CREATE USER loader PASSWORD 'loads many rows'")
    with pg.connect(pg_cluster[0], user="loader", password="loads many rows") as loader:
        assert load(loader, "COPY item FROM STDIN", numbered([1])) == ("42501", None)
        ours.execute("GRANT INSERT ON item TO loader")
        assert load(loader, "COPY item FROM STDIN", numbered([1])) == 1
        assert dump(loader, "COPY item TO STDOUT") == dump(loader, "COPY (SELECT id FROM item) TO STDOUT") == "42501"
        ours.execute("GRANT SELECT ON item TO loader")
        assert dump(loader, "COPY item TO STDOUT") == ([numbered([1])], 1)


@pytest.mark.parametrize(("end", "answers", "count"), [(("c",), "CZ", 1), (("f", b"changed my mind\0"), "EZ", 0)])
def test_the_extended_protocol_ignores_a_sync_within_the_data(ours, raw, end, answers, count):
    raw.parse("COPY item FROM STDIN")
    raw.bind()
    raw.describe()
    raw.execute()
    raw.sync()
    messages = [raw.receive() for _ in range(4)]
    assert types_of(messages) == "12nG" and messages[-1].body == struct.pack("!bhhhh", 0, 3, 0, 0, 0)
    raw.send("d", numbered([1]))
    raw.flush()
    raw.send(*end)
    raw.sync()
    assert types_of(raw.until_ready()) == answers
    assert types_of(raw.query("SELECT 1")) == "TDCZ"
    assert value(ours, "SELECT count(*) FROM item") == count


def test_an_executed_copy_asks_for_its_data_without_a_flush(ours, raw):
    raw.parse("COPY item FROM STDIN")
    raw.bind()
    raw.execute()
    assert types_of([raw.receive() for _ in range(3)]) == "12G"
    raw.send("d", numbered([1]))
    raw.send("c")
    raw.sync()
    assert types_of(raw.until_ready()) == "CZ"
    assert value(ours, "SELECT count(*) FROM item") == 1


def test_copy_fail_stores_nothing(ours, raw):
    begin_copy(raw)
    raw.send("d", numbered(range(10)) + b"\\.\n")
    raw.send("f", pg.string("the file is damaged"))
    error, _ = raw.until_ready()
    assert (error.fields["C"], error.fields["M"]) == ("57014", "COPY from stdin failed: the file is damaged")
    assert rows_of(ours, "item") == []


def test_a_query_within_the_data_ends_the_connection(ours, raw):
    begin_copy(raw)
    raw.send("d", numbered([1]))
    raw.send("Q", pg.string("COMMIT"))
    assert raw.fatal_error()["C"] == "08P01"
    assert rows_of(ours, "item") == []


@pytest.mark.parametrize("cause", ["cancel", "timeout"])
def test_a_copy_that_waits_for_data_can_be_interrupted(ours, raw, pg_cluster, cause):
    if cause == "timeout":
        raw.query("SET statement_timeout = '1s'")
    begin_copy(raw)
    raw.send("d", numbered([1]))
    if cause == "cancel":
        pg.send_cancel(pg_cluster[1], raw.pid, raw.secret)
    error, _ = raw.until_ready()
    assert error.fields["C"] == "57014"
    raw.send("c")
    assert types_of(raw.query("RESET ALL")) == "CZ"
    assert rows_of(ours, "item") == []


def test_a_vanished_client_leaves_no_rows_and_no_locks(ours, raw):
    def is_locked():
        return value(ours, "SELECT count(*) FROM _pico_lock") > 0

    begin_copy(raw, "COPY cold FROM STDIN")
    # More than one batch, so that the masters have rows.
    raw.send("d", b"".join(b"%d\t%s\n" % (number, b"a" * 100_000) for number in range(100, 200)))
    wait_until(is_locked, "the locks of the first batch")
    raw.close()
    wait_until(lambda: not is_locked(), "the release of the locks")
    assert value(ours, "SELECT count(*) FROM cold WHERE id >= 100") == 0


def test_a_copy_waits_for_a_transaction_with_the_same_key(ours, raw):
    with ours.transaction():
        ours.execute("INSERT INTO item VALUES (5)")
        begin_copy(raw)
        raw.send("d", numbered(range(1, 10)))
        raw.send("c")
        waiting = "SELECT count(*) FROM pg_locks WHERE pid = %s AND NOT granted"
        wait_until(lambda: value(ours, waiting, raw.pid), "the wait of the COPY")
    error, _ = raw.until_ready()
    assert (error.fields["C"], error.fields["W"]) == ("23505", "COPY item, line 5")


def test_psql_copies_files_and_scripts(ours, pg_cluster, tmp_path):
    (tmp_path / "in.csv").write_bytes(b'id,name,amount\r\n1,"a,b",\r\n')
    script = f"""\\copy item FROM '{tmp_path}/in.csv' CSV HEADER
COPY item (id, name) FROM stdin;
2\tb
\\.
COPY item (id) FROM stdin;
3
three
\\.
\\copy (SELECT * FROM item ORDER BY id) TO '{tmp_path}/out.txt'
"""
    done = pg.psql(pg_cluster[1], input=script)
    assert done.stdout == "COPY 1\nCOPY 1\nCOPY 2\n"
    assert 'CONTEXT:  COPY item, line 2, column id: "three"' in done.stderr
    assert (tmp_path / "out.txt").read_text() == "1\ta,b\t\\N\n2\tb\t\\N\n"


def test_asyncpg_copies_records(ours, pg_cluster):
    records = [(number, f"n{number}", None) for number in range(10)]

    async def copy():
        connection = await asyncpg.connect(pg.uri(pg_cluster[0]))
        try:
            return await connection.copy_records_to_table("item", records=records)
        finally:
            await connection.close()

    assert asyncio.run(copy()) == "COPY 10"
    assert ours.execute("SELECT * FROM item ORDER BY id").fetchall() == records
