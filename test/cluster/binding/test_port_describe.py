"""Descriptions, parameters and writes on a port that plans with the binder, beside PostgreSQL."""

import pytest

from harness import pg

BOOL, INT8, INT2, INT4, TEXT, FLOAT8, DATE, TIMESTAMP, TIMESTAMPTZ = 16, 20, 21, 23, 25, 701, 1082, 1114, 1184
NUMERIC, INT4_ARRAY, VARCHAR = 1700, 1007, 1043

TABLES = [
    "CREATE TABLE parcel (id INT PRIMARY KEY, label VARCHAR(12), code CHAR(4), weight NUMERIC(7,3), fee NUMERIC,"
    " sent DATE, seen TIMESTAMPTZ(2), stops TEXT[], sizes INT[], doc JSONB, refs UUID[], note TEXT)",
    "CREATE VIEW heavy_parcel AS SELECT id, label, weight * 2 AS gross FROM parcel WHERE weight > 1",
    "SET TIME ZONE 'Asia/Tokyo'",
    "SET DateStyle = 'ISO, DMY'",
]
ROWS = """INSERT INTO parcel VALUES
    (1, 'box', 'ab', 1.5, 2.5, '2025-03-01', '2025-03-01 20:00+00', '{Oslo}', '{1,2}', '{"a": {}}', '{}', 'x'),
    (2, 'tube', NULL, 0.25, 10, '2025-03-02', NULL, NULL, NULL, NULL, NULL, NULL)"""
DESCRIBED = [
    "SELECT * FROM parcel WHERE id = $1 AND sent < $2 LIMIT $3",
    "SELECT p.label, q.weight, q.half FROM parcel p, (SELECT weight, weight / $1 AS half FROM parcel) q",
    "WITH w AS (SELECT code, seen FROM parcel) SELECT code, seen, code::varchar(3), $1 FROM w",
    "SELECT gross, label || $1 FROM heavy_parcel WHERE id = ANY($2)",
    "SELECT id FROM parcel WHERE label = $1 FOR UPDATE",
    "INSERT INTO parcel (id, label, sizes) VALUES ($1, $2, $3), ($1 + 1, upper($4), NULL) RETURNING fee, fee * $5",
    "INSERT INTO parcel (id, sent, refs) SELECT id + $1, $2, $3 FROM parcel",
    "INSERT INTO parcel (id) VALUES ($1) ON CONFLICT (id) DO UPDATE SET fee = $2 WHERE excluded.sent > $3",
    "UPDATE parcel SET weight = $1, sizes[$2] = $3, note = $4 WHERE id = $4 RETURNING label",
    "DELETE FROM parcel USING heavy_parcel h WHERE h.id = parcel.id AND gross > $1 RETURNING parcel.code",
    "WITH gone AS (DELETE FROM parcel WHERE sent = $1 RETURNING fee) SELECT sum(fee) + $2 FROM gone",
    "MERGE INTO parcel USING (SELECT $1::int AS n) s ON id = n WHEN MATCHED THEN UPDATE SET seen = $2"
    " WHEN NOT MATCHED THEN INSERT (id, doc) VALUES (n, $3)",
    "EXPLAIN SELECT 1 FROM parcel WHERE doc @> $1",
]
WITH_PARAMETERS = [
    ("SELECT $1 * $1", [INT8], ["100000"]),
    ("SELECT $1 * $1", [INT2], ["200"]),
    ("SELECT stops || $1 FROM parcel ORDER BY id", [TEXT], ["{a,b}"]),
    ("SELECT coalesce($1, 1) / 2, $1 + $1", [NUMERIC], [None]),
    ("SELECT $1 / 4, $1", [NUMERIC], ["1.50"]),
    ("SELECT cardinality($1), $1 || 7, $1[1]", [INT4_ARRAY], ["{}"]),
    ("SELECT id FROM parcel WHERE sent = $1", [TIMESTAMP], ["2025-03-01 12:00"]),
    ("SELECT id FROM parcel WHERE code = $1", [TEXT], ["ab "]),
    ("SELECT to_json($1), to_json($2)", [DATE, BOOL], ["2025-03-01", "t"]),
    ("UPDATE parcel SET sent = $1, note = $2 WHERE id = $3 RETURNING sent, note", [TIMESTAMPTZ, FLOAT8, INT4],
     ["2025-03-01 20:00+00", "1e100", "2"]),
]  # fmt: skip
WRITES = [
    "UPDATE parcel SET sizes[4] = '7', sizes[1:1] = ARRAY[9.6], doc['a']['b'] = '[1]' WHERE id = 1",
    "UPDATE parcel SET sent = seen, note = seen, stops = ARRAY[]::text[] WHERE id = 1",
    "UPDATE parcel SET sent = '04/05/2025', seen = '04/05/2025 10:00' WHERE id = 2 RETURNING seen - sent",
    "UPDATE parcel SET fee = fee * 2 WHERE id = 2 RETURNING fee, fee + 1, fee::text, cardinality(refs)",
    "INSERT INTO parcel (id, note, fee) VALUES (3, 1 + 1, 1 - 0.75), (4, 'a' || 'b', 2::float8 / 8)",
    "INSERT INTO parcel (id, fee) VALUES (1, 3) ON CONFLICT (id) DO UPDATE SET note = parcel.fee * excluded.fee",
    "WITH w AS (UPDATE parcel SET code = 'z' RETURNING *) SELECT fee / 4, code, refs FROM w ORDER BY id",
    "SELECT * FROM parcel ORDER BY id",
]


@pytest.fixture(scope="module")
def connections(shared_factory, server):
    cluster = shared_factory.cluster(2)
    instance = pg.start(cluster, tls=False).wait_balanced()[0]
    with pg.connect(instance) as ours, server.connect("bound_describe") as theirs:
        for connection in (ours, theirs):
            for text in TABLES:
                connection.execute(text)
        yield ours, theirs


@pytest.fixture
def sessions(connections):
    for connection in connections:
        connection.execute("DELETE FROM parcel")
        connection.execute(ROWS)
    return connections


def outcome(found):
    """The SQLSTATE, the types of the columns, and the text of each value."""
    columns = range(found.nfields)
    rows = [[found.get_value(row, at) for at in columns] for row in range(found.ntuples)]
    return found.error_field(ord("C")), [found.ftype(at) for at in columns], rows


def description(connection, text):
    prepared = connection.pgconn.prepare(b"", text.encode())
    if prepared.error_message:
        return prepared.error_field(ord("C"))
    found = connection.pgconn.describe_prepared(b"")
    columns = [(found.fname(at), found.ftype(at), found.fmod(at), found.ftablecol(at)) for at in range(found.nfields)]
    # The columns of a view have no source here.
    columns = [column[:3] for column in columns] if "heavy_parcel WHERE" in text or "WITH gone" in text else columns
    return [found.param_type(at) for at in range(found.nparams)], columns


def test_descriptions_are_those_of_postgresql(sessions):
    ours, theirs = ({text: description(connection, text) for text in DESCRIBED} for connection in sessions)
    assert ours == theirs


@pytest.mark.parametrize("executor", ["auto", "datafusion"])
def test_parameters_keep_their_types(sessions, executor):
    sessions[0].execute(f"SET picodata.executor = '{executor}'")
    for text, types, values in WITH_PARAMETERS:
        values = [value and value.encode() for value in values]
        # The second execution uses the cached plan.
        for _ in range(2):
            ours, theirs = (outcome(it.pgconn.exec_params(text.encode(), values, types)) for it in sessions)
            assert ours == theirs, text


@pytest.mark.parametrize("executor", ["auto", "datafusion"])
def test_assignments_convert_as_in_postgresql(sessions, executor):
    sessions[0].execute(f"SET picodata.executor = '{executor}'")
    for text in WRITES:
        ours, theirs = (outcome(connection.pgconn.exec_(text.encode())) for connection in sessions)
        assert theirs[0] is None and ours == theirs, text


def test_a_declared_string_can_stand_for_a_number(sessions):
    found = sessions[0].pgconn.exec_params(b"SELECT label FROM parcel WHERE id + 0 = $1", [b"2"], [TEXT])
    assert outcome(found) == (None, [VARCHAR], [[b"tube"]])


def test_a_number_of_many_digits_is_rounded_to_its_column(sessions):
    product = "(id / 3.0) * (id / 7.0) * (id / 9.0)"
    for connection in sessions:
        connection.execute(f"INSERT INTO parcel (id, weight) SELECT id + 10, {product} FROM parcel")
        connection.execute(f"UPDATE parcel SET weight = {product} * 5 WHERE id < 10")
    ours, theirs = (outcome(it.pgconn.exec_(b"SELECT weight FROM parcel ORDER BY id")) for it in sessions)
    assert ours == theirs


def test_a_new_table_has_the_types_of_its_query(sessions):
    for connection in sessions:
        connection.execute("CREATE TABLE parcel_copy AS SELECT * FROM heavy_parcel NATURAL JOIN parcel")
        connection.execute("ALTER TABLE parcel_copy DROP COLUMN gross")
    ours, theirs = (description(connection, "SELECT * FROM parcel_copy") for connection in sessions)
    assert ours == theirs
