"""psycopg 3 over TLS and SCRAM. Each session yields what it observes, which must be the same as on PostgreSQL."""

import datetime
import decimal
import uuid

import psycopg
import pytest
from psycopg import sql
from psycopg.rows import dict_row
from psycopg.types import TypeInfo
from psycopg.types.json import Json, Jsonb

from harness import pg, postgres

ITEM_COLUMNS = """name VARCHAR(20) NOT NULL, size BIGINT, price NUMERIC(10, 2), weight DOUBLE PRECISION, is_new BOOLEAN,
    made DATE, opens TIME, packed TIMESTAMP, seen TIMESTAMPTZ, label BYTEA, token UUID, more JSON, tags JSONB"""
MOMENT = datetime.datetime(2024, 2, 29, 5, 0, 0, 123456)
ITEM = [
    *("it's ü", 2**63 - 1, decimal.Decimal("19.90"), 0.1, True, MOMENT.date(), MOMENT.time(), MOMENT),
    *(MOMENT.replace(tzinfo=datetime.UTC), b"\0\xff", uuid.UUID(int=7), Json({"a": [1]}), Jsonb(["x"])),
]


def failure(action, *arguments):
    with pytest.raises(psycopg.Error) as caught:
        action(*arguments)
    return type(caught.value), caught.value.diag.table_name, caught.value.diag.constraint_name


def values(conn):
    conn.execute(f"CREATE TABLE items (id SERIAL PRIMARY KEY, {ITEM_COLUMNS})")
    # %t sends a parameter as text, %b as binary, and %s as the driver prefers.
    for placeholder in ("%s", "%t", "%b"):
        text = f"INSERT INTO items VALUES (DEFAULT, {', '.join([placeholder] * len(ITEM))}) RETURNING *"
        for binary in (False, True):
            cursor = conn.execute(text, ITEM, binary=binary)
            yield cursor.statusmessage, cursor.fetchone()[1:]
    yield [tuple(column) for column in cursor.description]
    with psycopg.ClientCursor(conn) as literals:
        yield literals.execute(f"SELECT {', '.join(['%s'] * len(ITEM))}", ITEM).fetchone()
    computed = [[1, None], ["a,b", '"'], datetime.timedelta(days=1, seconds=2), None]
    for binary in (False, True):
        yield conn.execute("SELECT %s, %s::text[], %s, %s::int", computed, binary=binary).fetchone()
    yield conn.execute("SELECT count(*) FROM items WHERE token = ANY(%s)", [[uuid.UUID(int=7)]]).fetchone()
    day = datetime.timedelta(days=1)
    for comparison in ("= %t", "< %b", "BETWEEN INTERVAL '1 hour' AND %s", "IN (INTERVAL '1 hour', %s)"):
        yield conn.execute(f"SELECT INTERVAL '24 hours' {comparison}", [day]).fetchone()
    yield conn.execute("SELECT INTERVAL '1 day' = ANY(%s)", [[day]]).fetchone()
    spaces = "'{a\u00a0, \u3000b ,\u0085,c\v}'::text[]"
    yield conn.execute(f"SELECT {spaces}, {spaces}::text, 'a\u00a0' = ANY('{{a\u00a0}}')").fetchone()
    yield conn.execute("SELECT count(*) FROM items WHERE size = ANY(%s)", [[]]).fetchone()
    yield conn.cursor(row_factory=dict_row).execute("SELECT DISTINCT name, length(name), 1 FROM items").fetchall()


def prepared_statements(conn):
    conn.execute("CREATE TABLE prepared (n INT PRIMARY KEY, twice INT)")
    # The driver names a statement at its sixth run, and deallocates the oldest one beyond `prepared_max`.
    conn.prepared_max = 1
    for n in range(8):
        yield conn.execute("INSERT INTO prepared VALUES (%s, %s)", [n, 2 * n]).rowcount
    for n in range(8):
        yield conn.execute("SELECT twice FROM prepared WHERE n = %s", [n]).fetchall()
    yield conn.execute("UPDATE prepared SET twice = twice + %s WHERE n < %s", [1, 3], prepare=True).statusmessage
    conn.execute("DROP TABLE prepared")
    yield failure(conn.execute, "SELECT twice FROM prepared WHERE n = %s", [1])


def pipelines(conn):
    conn.execute("CREATE TABLE piped (n INT PRIMARY KEY)")
    cursor, add = conn.cursor(), "INSERT INTO piped VALUES (%s) RETURNING n * 2"
    cursor.executemany(add, [[n] for n in range(10)], returning=True)
    yield [result.fetchone() for result in cursor.results()]
    # The statements before one Sync are one transaction.
    yield failure(cursor.executemany, add, [[10], [1], [11]])
    with conn.pipeline():
        removed, left = conn.execute("DELETE FROM piped WHERE n < %s", [3]), conn.execute("SELECT count(*) FROM piped")
    yield removed.rowcount, left.fetchone()
    cursor.execute("SELECT min(n) FROM piped; SELECT max(n) FROM piped")
    yield [result.fetchall() for result in cursor.results()]


def transactions(conn):
    conn.execute("CREATE TABLE nested (n INT PRIMARY KEY CHECK (n > 0))")
    conn.autocommit, conn.isolation_level = False, psycopg.IsolationLevel.SERIALIZABLE
    with conn.transaction():
        conn.execute("INSERT INTO nested VALUES (1)")
        with conn.transaction(force_rollback=True):
            yield failure(conn.execute, "INSERT INTO nested VALUES (%s)", [0])
            yield conn.info.transaction_status, failure(conn.execute, "SELECT 1")
        conn.execute("INSERT INTO nested VALUES (2)")
        yield conn.info.transaction_status, conn.execute("SHOW transaction_isolation").fetchone()
    conn.read_only = True
    yield conn.execute("SELECT n FROM nested ORDER BY n").fetchall(), failure(conn.execute, "DELETE FROM nested")
    conn.rollback()
    yield conn.info.transaction_status


def server_cursors(conn):
    for binary in (False, True):
        with conn.transaction(), conn.cursor("a cursor", binary=binary) as cursor:
            cursor.execute("SELECT n::bigint FROM generate_series(1, 250) AS n WHERE n > %s ORDER BY n", [5])
            yield cursor.description[0].name, cursor.fetchone(), cursor.fetchmany(2)
            cursor.scroll(10)
            yield list(cursor)


def copying(conn):
    table = sql.Identifier("Copied rows")
    conn.execute(sql.SQL("CREATE TABLE {} (n INT PRIMARY KEY, note TEXT)").format(table))
    cursor = conn.cursor()
    for first, options in enumerate(["", "(FORMAT binary)"]):
        with cursor.copy(f"COPY {table.as_string()} FROM STDIN {options}") as copy:
            copy.set_types(["int4", "text"])
            for n, note in enumerate(["a\tb\\", None, ""]):
                copy.write_row([10 * first + n, note])
        yield cursor.rowcount
        with cursor.copy(f"COPY (SELECT * FROM {table.as_string()} ORDER BY n) TO STDOUT {options}") as copy:
            copy.set_types(["int4", "text"])
            yield list(copy.rows())
    with pytest.raises(ZeroDivisionError), cursor.copy(f"COPY {table.as_string()} FROM STDIN") as copy:
        copy.write_row([99, "abandoned"])
        raise ZeroDivisionError
    yield conn.execute(f"SELECT count(*) FROM {table.as_string()}").fetchone()
    conn.execute("CREATE TABLE documents (n INT PRIMARY KEY, plain JSON, parsed JSONB)")
    with cursor.copy("COPY documents FROM STDIN (FORMAT binary)") as copy:
        copy.set_types(["int4", "json", "jsonb"])
        copy.write_row([1, {"a": 1}, {"b": [2]}])
    yield conn.execute("SELECT * FROM documents").fetchall()


def settings_and_types(conn):
    conn.execute("SET TIME ZONE 'Europe/Berlin'")
    (moment,) = conn.execute("SELECT '2024-07-01 12:00'::timestamptz").fetchone()
    yield moment.isoformat(), conn.info.timezone, conn.info.encoding, conn.info.server_version // 10_000
    for name in ("int4", "text", "varchar", "float8", "json", "jsonb", "oid", "char"):
        cursor = conn.execute(sql.SQL("SELECT '1'::{}").format(sql.Identifier(name)))
        yield cursor.fetchone(), cursor.description[0].type_code
    found = TypeInfo.fetch(conn, "integer")
    yield found.name, found.oid, found.array_oid, found.regtype, TypeInfo.fetch(conn, "hstore")


SESSIONS = [values, prepared_statements, pipelines, transactions, server_cursors, copying, settings_and_types]


@pytest.mark.parametrize("session", SESSIONS)
def test_session_observes_the_same_as_on_postgresql(pg_cluster, server, session):
    with psycopg.connect(host=str(server.folder), port=server.port, user=postgres.USER, autocommit=True) as theirs:
        expected = list(session(theirs))
    with pg.connect(pg_cluster[0], channel_binding="require") as ours:
        assert ours.pgconn.ssl_in_use
        assert list(session(ours)) == expected


def test_pg_typeof_of_a_parameter_is_its_declared_type(both):
    # smallint, integer, bigint, oid, numeric, double precision, boolean, bytea and text.
    for oid in (21, 23, 20, 26, 1700, 701, 16, 17, 25):
        for value in ("1", None):
            both.parse("SELECT pg_typeof($1)::oid", types=[oid])
            both.bind([value])
            both.execute()
            assert f"D {oid}" in both.sync()
