"""pg_catalog and information_schema: their rows, functions and types beside PostgreSQL's, OIDs, and who sees what.

What clients send by themselves is in test_replay.py and test_psql_commands.py.
"""

import subprocess

import psycopg
import pytest

from harness import FORMAT, backups, pg, recordings, wait_until
from harness.errors import error_of

PASSWORD = "a reader's Passw0rd"
DECLARED = """
CREATE TABLE declared (
    id SERIAL PRIMARY KEY, made INT GENERATED ALWAYS AS IDENTITY, v VARCHAR, j JSONB, n NUMERIC, k INT UNIQUE, u INT);
CREATE UNIQUE INDEX declared_u ON declared (u)
"""
SCHEMA = f"""{DECLARED};
CREATE TABLE checked (
    a INT PRIMARY KEY CHECK (a > 0 AND a < 100 OR a = -1),
    b VARCHAR(9) DEFAULT 'it''s' CHECK (b IN ('x', 'it''s')),
    c TEXT CHECK (length(c) BETWEEN 1 AND 9),
    gone INT,
    d DOUBLE PRECISION DEFAULT 1.5 CHECK (d * (a + 1) >= 0),
    e DATE DEFAULT CURRENT_DATE CHECK (e > '2000-01-01'),
    f UUID DEFAULT gen_random_uuid(),
    CONSTRAINT either CHECK (NOT (c IS NULL AND b LIKE 'x%')));
ALTER TABLE checked DROP COLUMN gone;
CREATE VIEW spending AS SELECT c.name, sum(o.total) AS spent FROM customers c
    LEFT JOIN orders o ON o.customer_id = c.id WHERE c.id > 0 GROUP BY c.name;
CREATE USER reader PASSWORD '{PASSWORD.replace("'", "''")}';
CREATE ROLE staff;
GRANT staff TO reader;
GRANT SELECT ON customers TO reader
"""
OWN = "relnamespace = 'public'::regnamespace"
IN_PUBLIC = "table_schema = 'public'"
QUERIES = f"""
SELECT relname, relkind, relnatts, relchecks, relhasindex, relowner::regrole FROM pg_class WHERE {OWN} ORDER BY 1
SELECT relname, attname, attnum, atttypid::regtype, atttypmod, attidentity, atthasdef, attisdropped
    FROM pg_attribute JOIN pg_class c ON c.oid = attrelid WHERE {OWN} AND attnum > 0 ORDER BY 1, 3
SELECT pg_get_constraintdef(oid), pg_get_constraintdef(oid, true), contype, conkey, conrelid::regclass
    FROM pg_constraint WHERE connamespace = 2200 ORDER BY conrelid::regclass::text, 1
SELECT adrelid::regclass::text, adnum, pg_get_expr(adbin, adrelid) FROM pg_attrdef ORDER BY 1, 2
SELECT * FROM pg_indexes WHERE schemaname = 'public' ORDER BY indexname
SELECT viewname, definition, pg_get_viewdef(viewname::text, true) FROM pg_views WHERE schemaname = 'public' ORDER BY 1
SELECT sequencename, data_type, start_value, min_value, max_value, last_value FROM pg_sequences ORDER BY 1
SELECT * FROM information_schema.columns WHERE {IN_PUBLIC} AND table_name !~ '^(spending|active)' ORDER BY 3, 5
SELECT * FROM information_schema.key_column_usage WHERE {IN_PUBLIC} ORDER BY constraint_name, ordinal_position
SELECT * FROM information_schema.referential_constraints ORDER BY constraint_name
SELECT 'orders'::regclass, 'public."Order Lines"'::regclass, 'int'::regtype, 'with_tax'::regproc, 0::regclass
SELECT 'with_tax(int4)'::regprocedure, 'information_schema.tables'::regclass, regclass 'pg_class', 1259::oid::int
SELECT '{{23,25}}'::regtype[], '{{int,text}}'::regtype[]::oid[], ARRAY['orders'::regclass]::text,
    'xy'::"char", 'a'::name
SELECT to_regclass('nothing'), to_regtype('varchar(3)[]'), format_type(1043, 14), format_type(1700, NULL)
SELECT 'in ' || 'orders'::regclass, format('%s', 25::regtype), concat(16::regtype, '!'), '26'::oid::regtype::name
SELECT t.r::text, (SELECT t.r)::text, coalesce(NULL, t.r), CASE WHEN true THEN t.r END FROM (SELECT 23::regtype AS r) t
SELECT array_agg(r ORDER BY r), min(r) FROM (SELECT 23::regtype AS r UNION SELECT 25) t
SELECT x, n FROM unnest('{{23,25}}'::regtype[]) WITH ORDINALITY AS u (x, n) ORDER BY n
SELECT indkey, indkey[0], indkey[2], indkey::text, array_lower(indkey, 1), array_position(indkey, 5::int2)
    FROM pg_index WHERE indexrelid = 'orders_by_customer'::regclass
SELECT pg_typeof(1), pg_typeof(name), pg_typeof(born), pg_typeof('x'::name), pg_typeof(ARRAY[id]), pg_typeof(NULL)
    FROM (VALUES (1)) AS one (n) LEFT JOIN customers ON false
SELECT pg_typeof(1 + 1), pg_typeof(coalesce(4::int, 7)), pg_typeof('{{1}}'::int[] || 2), pg_typeof('a'::varchar),
    pg_typeof(ARRAY['a']::varchar[]), pg_typeof(array_agg('1'::json)), pg_typeof(sum(1))
SELECT ARRAY['1 2'::oidvector], ARRAY(SELECT '3 4'::int2vector), unnest(ARRAY['5 6'::int2vector]),
    pg_typeof(ARRAY['1 2'::oidvector])
SELECT tableoid, tableoid::regclass, nspname FROM pg_namespace WHERE oid IN ('11', 2200) ORDER BY oid
SELECT ARRAY(SELECT attname FROM pg_attribute WHERE attrelid = 'orders'::regclass AND attnum > 0 ORDER BY attnum)
SELECT has_table_privilege('reader', 'customers', 'SELECT'), has_table_privilege('reader', 'orders', 'SELECT, INSERT'),
    pg_has_role('reader', 'staff', 'MEMBER'), has_schema_privilege('reader', 'public', 'USAGE')
SELECT obj_description('customers'::regclass, 'pg_class'), col_description('customers'::regclass, 3),
    pg_get_serial_sequence('orders', 'id'), pg_size_pretty(123456789::bigint)
SELECT relname, attnum, pg_column_is_updatable(c.oid::regclass, attnum, false) FROM pg_attribute
    JOIN pg_class c ON c.oid = attrelid WHERE relname IN ('orders', 'orders_pkey', 'spending') AND attnum > 0
    ORDER BY 1, 2
SELECT pg_column_is_updatable('orders', 0::int2, true), pg_column_is_updatable(1::regclass, 1::int2, true),
    pg_column_is_updatable('pg_tables', 1::int2, true), pg_column_is_updatable('orders', NULL, true)
SELECT proargtypes, oidvectortypes(proargtypes), proargtypes[0]::regtype FROM pg_proc WHERE proname = 'with_tax'
SELECT DISTINCT ON (relkind) relkind, oid::regclass FROM pg_class WHERE {OWN} ORDER BY relkind, relname
WITH RECURSIVE r (t) AS (SELECT 1007::regtype UNION ALL SELECT typelem::regtype FROM r JOIN pg_type ON oid = r.t
    WHERE typelem <> 0) SELECT t, t::text FROM r
SELECT count(*), min(word) FROM pg_get_keywords() WHERE catcode = 'R'
SELECT name, setting, vartype FROM pg_settings WHERE name = 'statement_timeout'
SELECT typname[0], typname[3], typname[9], typname[64], typname[-1] FROM pg_type WHERE oid = 1007
SELECT (nspname::text)[1] FROM pg_namespace
SELECT acldefault('n', 10), acldefault('s', 10), acldefault('T', 99),
    CASE WHEN oid = 0 THEN nspacl ELSE '{{}}' END AS acl FROM pg_namespace WHERE oid = 11
SELECT * FROM pg_options_to_table(ARRAY['a=b=c', 'd', 'e=']) ORDER BY 1
SELECT name, abbrev, utc_offset, is_dst FROM pg_timezone_names
    WHERE name IN ('UTC', 'Asia/Kolkata', 'Europe/Berlin', 'Australia/Sydney', 'America/St_Johns') ORDER BY 1
SELECT * FROM pg_timezone_abbrevs WHERE abbrev IN ('CET', 'CEST', 'PST', 'ACDT') ORDER BY 1
SELECT * FROM information_schema.role_table_grants WHERE grantee = 'reader'
SELECT typname FROM pg_type WHERE typinput = 'array_in(cstring,oid,integer)'::regprocedure AND oid IN (23, 1007)
SELECT typinput::oid::regprocedure::text FROM pg_type WHERE oid IN (16, 23, 25, 1007, 1043, 1184, 1700) ORDER BY oid
SELECT relname, objsubid, description FROM pg_statio_all_tables JOIN pg_description ON objoid = relid
    WHERE relname = 'customers' ORDER BY 2
SELECT relid::regclass, schemaname, relname FROM pg_statio_user_tables ORDER BY relname
SELECT relid::regclass, indexrelid::regclass, indexrelname FROM pg_stat_user_indexes WHERE relname = 'orders' ORDER BY 3
SELECT count(*) FROM pg_stat_database, pg_stat_bgwriter WHERE datname = current_database()
SELECT pg_relation_is_updatable('orders', false), pg_relation_is_updatable('spending', false)
SELECT pg_my_temp_schema(), pg_is_other_temp_schema(oid) FROM pg_namespace WHERE oid IN (11, pg_my_temp_schema())
SELECT set_config(name, 'hex', false) FROM pg_show_all_settings() WHERE name = 'bytea_output'
SELECT count(*), (SELECT count(*) FROM pg_stat_gssapi WHERE encrypted) AS encrypted FROM pg_replication_slots
SELECT CASE WHEN pg_is_in_recovery() THEN pg_is_wal_replay_paused() ELSE false END AS is_paused
SELECT 'nothing'::regclass
SELECT 'nothing'::regtype
SELECT 'x'::oid
SELECT 5000000000::oid
SELECT has_table_privilege('orders', 'FLY')
SELECT * FROM pg_catalog.pg_nothing
"""


def run_all(connection, script):
    for statement in script.split(";\n"):
        connection.execute(statement)


def answer(connection, text):
    """Returns the SQLSTATE, or the names, types and rows with values as the server's text."""
    result = connection.pgconn.exec_(text.encode())
    if result.status != psycopg.pq.ExecStatus.TUPLES_OK:
        return result.error_field(psycopg.pq.DiagnosticField.SQLSTATE), ""
    columns = range(result.nfields)
    rows = [[result.get_value(row, at) for at in columns] for row in range(result.ntuples)]
    return [(result.fname(at), result.ftype(at)) for at in columns], rows


def column(connection, text):
    return [value for (value,) in connection.execute(text)]


@pytest.fixture(scope="module")
def sample(shared_factory):
    cluster = pg.start(shared_factory.cluster(2, cluster=recordings.DATABASE)).wait_balanced()
    with pg.connect(cluster[0]) as connection:
        recordings.create_schema(connection)
        run_all(connection, SCHEMA)
    return cluster


@pytest.fixture(scope="module")
def theirs(server):
    with recordings.sample_database(server) as connection:
        run_all(connection, SCHEMA)
        yield connection


@pytest.fixture
def ours(sample):
    with pg.connect(sample[0]) as connection:
        yield connection


@pytest.fixture
def reader(sample):
    with pg.connect(sample[0], user="reader", password=PASSWORD) as connection:
        yield connection


@pytest.mark.parametrize("text", QUERIES.strip().replace("\n    ", " ").splitlines(), ids=lambda text: text[7:50])
def test_a_query_of_the_catalog_returns_what_postgresql_returns(ours, theirs, text):
    assert answer(ours, text) == answer(theirs, text)


def test_relations_have_the_columns_of_postgresql(ours, theirs):
    text = """SELECT nspname || '.' || relname, array_agg(attname::text ORDER BY attnum) FROM pg_attribute
        JOIN pg_class c ON c.oid = attrelid JOIN pg_namespace n ON n.oid = relnamespace
        WHERE nspname <> 'public' AND attnum > 0 GROUP BY 1"""
    found, expected = dict(ours.execute(text)), dict(theirs.execute(text))
    assert len(found) > 80
    assert found == {name: expected.get(name) for name in found}
    for name, columns in found.items():
        assert [field.name for field in ours.execute(f"SELECT * FROM {name}").description] == columns


@pytest.mark.parametrize("command", ["d declared", "d checked", "d+ spending", "sv spending", "d+ orders", "du reader"])
def test_psql_prints_the_same_as_for_postgresql(sample, theirs, command):
    address = f"host={theirs.info.host} port={theirs.info.port} user={recordings.USER} dbname={recordings.DATABASE}"
    expected = subprocess.run(["psql", "-X", address, "-c", "\\" + command], capture_output=True, text=True, check=True)
    done = pg.psql(sample[0], "-c", "\\" + command)
    assert (done.stderr, done.stdout.splitlines()) == ("", expected.stdout.splitlines())


def test_privileges_are_listed_as_access_control_lists(ours):
    acl = column(ours, "SELECT relacl::text FROM pg_class WHERE relname IN ('customers', 'orders') ORDER BY relname")
    assert acl == ["{admin=arwdD/admin,reader=r/admin}", None]


def test_each_user_gets_answers_for_its_own_rights(ours, reader):
    for _ in range(2):
        for connection, may in ((ours, True), (reader, False)):
            assert column(connection, "SELECT has_table_privilege('orders', 'SELECT')") == [may]
            tables = column(connection, f"SELECT table_name FROM information_schema.tables WHERE {IN_PUBLIC}")
            assert ("customers" in tables, "orders" in tables) == (True, may)
            assert "orders" in column(connection, "SELECT relname FROM pg_catalog.pg_class")


def test_the_body_of_a_routine_needs_the_right_to_call_it(ours, reader):
    ours.execute("REVOKE EXECUTE ON FUNCTION with_tax FROM PUBLIC")
    body = "SELECT prosrc FROM pg_proc WHERE proname = 'with_tax'"
    assert (column(ours, body), column(reader, body)) == (["SELECT amount * 2"], [None])
    with pytest.raises(psycopg.errors.InsufficientPrivilege):
        reader.execute("SELECT pg_get_functiondef('with_tax'::regproc)")


def test_no_relation_shows_a_password_or_its_verifier(ours):
    assert set(column(ours, "SELECT rolpassword FROM pg_authid")) == {None}
    assert set(column(ours, "SELECT rolpassword FROM pg_roles UNION SELECT passwd FROM pg_user")) == {"********"}


def test_the_catalog_cannot_be_changed(ours):
    for text in ("DELETE FROM pg_class", "UPDATE pg_catalog.pg_class SET relname = 'x'", "DROP TABLE pg_class"):
        with pytest.raises(psycopg.Error):
            ours.execute(text)
    assert column(ours, "SELECT count(*) FROM pg_class WHERE relname = 'orders'") == [1]


def test_functions_take_values_from_sharded_tables(ours):
    ours.execute("CREATE TABLE watched (id INT PRIMARY KEY, name TEXT)")
    try:
        ours.execute("INSERT INTO watched SELECT n, CASE WHEN n <= 3 THEN 'orders' END FROM generate_series(1, 50) n")
        for text in (
            "SELECT count(to_regclass(name)) FROM watched",
            "SELECT count(*) FROM watched WHERE name::regclass = 'orders'::regclass",
            "SELECT count(*) FROM watched w JOIN pg_class c ON c.oid = to_regclass(w.name)",
            "SELECT max(n) FROM (SELECT count(name) OVER (PARTITION BY to_regclass(name)) AS n FROM watched) t",
            "SELECT max(id) FROM (SELECT id FROM watched ORDER BY to_regclass(name), id LIMIT 3) t",
        ):
            assert column(ours, text) == [3], text
    finally:
        ours.execute("DROP TABLE watched")


def test_rows_of_the_catalog_can_be_stored(ours):
    ours.execute(f"CREATE TABLE kept AS SELECT oid AS id, oid::regclass AS name FROM pg_class WHERE {OWN}")
    try:
        ours.execute("DELETE FROM kept WHERE id NOT IN (SELECT indrelid FROM pg_index) OR name <> 'orders'")
        ours.execute("UPDATE kept SET name = id::regclass || '!'")
        ours.execute("INSERT INTO kept VALUES (23::oid, 23::regtype)")
        assert column(ours, "SELECT name FROM kept ORDER BY id") == ["integer", "orders!"]
    finally:
        ours.execute("DROP TABLE kept")


def test_a_constraint_cannot_depend_on_the_catalog(ours):
    with pytest.raises(psycopg.errors.FeatureNotSupported):
        ours.execute("CREATE TABLE refused (name TEXT PRIMARY KEY CHECK (to_regclass(name) IS NOT NULL))")


def test_a_view_can_ask_about_its_own_columns(ours):
    ours.execute("CREATE VIEW curious AS SELECT 1 AS n")
    bound = "has_column_privilege('curious', 'n', 'SELECT')::int"
    ours.execute(f"CREATE OR REPLACE VIEW curious AS SELECT n FROM generate_series(1, {bound}) AS s (n)")
    try:
        assert column(ours, "SELECT n FROM curious") == [1]
    finally:
        ours.execute("DROP VIEW curious")


def test_parameters_take_the_types_of_the_catalog(ours):
    text = "SELECT relname FROM pg_class WHERE oid = %s::regclass AND relkind = ANY (%s) AND relnamespace = %s"
    assert ours.execute(text, ["orders", ["r", "v"], 2200]).fetchall() == [("orders",)]
    ours.pgconn.prepare(b"", b"SELECT format_type($1, $2) FROM pg_class WHERE oid = $3 AND relname = $4")
    described = ours.pgconn.describe_prepared(b"")
    assert [described.param_type(at) for at in range(4)] == [26, 23, 26, 19]


def test_a_users_table_hides_the_relation_of_the_same_name(sample, ours):
    ours.execute("CREATE VIEW methods AS SELECT amname FROM pg_am")
    ours.execute("DROP TABLE IF EXISTS pg_am")
    ours.execute("CREATE TABLE pg_am (amname TEXT PRIMARY KEY)")
    try:
        ours.execute("INSERT INTO pg_am VALUES ('mine')")
        assert column(ours, "SELECT * FROM pg_am") == ["mine"]
        assert sample[0].sql("SELECT * FROM pg_am") == [["mine"]]
        for relation in ("pg_catalog.pg_am", "methods"):
            assert column(ours, f"SELECT amname FROM {relation} ORDER BY 1") == [
                "brin",
                "btree",
                "gin",
                "gist",
                "hash",
                "heap",
            ]
    finally:
        run_all(ours, "DROP TABLE pg_am;\nDROP VIEW methods")


def test_iproto_keeps_its_information_schema_and_can_read_pg_catalog(sample, ours):
    text = "SELECT udt_name FROM information_schema.columns WHERE table_name = 'orders' AND column_name = 'id'"
    for _ in range(2):
        assert "udt_name" in str(error_of(sample[0].sql, text))
        assert column(ours, text) == ["int4"]
    assert sample[1].sql("SELECT oid::regclass, relkind FROM pg_class WHERE relname = 'orders'") == [["orders", "r"]]


def test_a_change_of_a_sequence_or_a_comment_shows_at_once(ours):
    names = "SELECT relname FROM pg_class WHERE relkind = 'S'"
    comments = "SELECT description FROM pg_description"
    assert "fresh" not in column(ours, names) + column(ours, comments)
    ours.execute("CREATE SEQUENCE fresh")
    assert "fresh" in column(ours, names)
    run_all(ours, "DROP SEQUENCE fresh;\nCOMMENT ON TABLE checked IS 'fresh'")
    assert ("fresh" in column(ours, names), "fresh" in column(ours, comments)) == (False, True)
    ours.execute("COMMENT ON TABLE checked IS NULL")


def all_oids(instance):
    text = f"""SELECT oid FROM pg_class WHERE {OWN} UNION ALL SELECT oid FROM pg_constraint
        UNION ALL SELECT oid FROM pg_attrdef UNION ALL SELECT oid FROM pg_type WHERE typnamespace = 2200"""
    return sorted(oid for (oid,) in instance.sql(text))


def test_oids_are_distinct_and_equal_on_all_instances(sample):
    sample.wait_one_schema()
    oids = all_oids(sample[0])
    assert len(set(oids)) == len(oids) > 40
    assert all_oids(sample[1]) == oids


def test_oids_survive_alterations_and_a_restart(factory):
    instance = factory.cluster(1).start()[0]
    instance.sql("CREATE TABLE t (a INT NOT NULL, CONSTRAINT positive CHECK (a > 0))")
    instance.sql("ALTER TABLE t ADD COLUMN b INT DEFAULT 1, ADD COLUMN c TEXT")
    instance.sql("CREATE INDEX by_b ON t (b)")
    instance.sql("INSERT INTO t VALUES (1, 2, '3')")
    oids = all_oids(instance)
    for text in (
        "ALTER TABLE t RENAME TO u",
        "ALTER TABLE u RENAME COLUMN b TO d",
        "ALTER INDEX by_b RENAME TO by_d",
        "ALTER TABLE u ALTER COLUMN c TYPE INT USING c::INT",
        "TRUNCATE u",
        "INSERT INTO u VALUES (1, 2, 3)",
        "ALTER TABLE u ADD PRIMARY KEY (a)",
    ):
        instance.sql(text)
        assert set(oids) <= set(all_oids(instance)), text
    columns = "SELECT attname, attnum FROM pg_attribute WHERE attrelid = 'u'::regclass ORDER BY 2"
    assert instance.sql(columns) == [["a", 1], ["d", 2], ["c", 3]]
    oids = all_oids(instance)
    instance.stop()
    instance.start()
    wait_until(lambda: all_oids(instance) == oids, "the same OIDs")


def declarations(instance):
    columns = """SELECT format_type(atttypid, atttypmod) || attidentity FROM pg_attribute
        WHERE attrelid = 'declared'::regclass AND attnum <= 5 ORDER BY attnum"""
    keys = "SELECT conname FROM pg_constraint WHERE contype = 'u' ORDER BY 1"
    return [value for text in (columns, keys) for (value,) in instance.sql(text)]


AS_DECLARED = ["integer", "integera", "character varying", "jsonb", "numeric", "declared_k_key"]


def test_declarations_survive_a_backup(factory, tmp_path):
    source, target = (factory.cluster(1, cluster=name).start()[0] for name in ("source", "target"))
    for statement in DECLARED.split(";\n"):
        source.sql(statement)
    backups.back_up(source, tmp_path / "backup")
    backups.restore(target, tmp_path / "backup")
    assert declarations(source) == declarations(target) == AS_DECLARED


def test_declarations_are_stored_only_after_all_instances_are_upgraded(factory):
    instance = factory.cluster(1, env={"PICODATA_FORMAT": "10"}).start()[0]
    for statement in DECLARED.split(";\n"):
        instance.sql(statement)
    as_stored = ["integerd", "integera", "text", "json", "numeric(38,10)", "declared_k_key", "declared_u"]
    assert declarations(instance) == as_stored
    instance.stop()
    instance.env = {}
    instance.start()
    wait_until(lambda: instance.status()["format"] == FORMAT, "the new format")
    assert declarations(instance) == as_stored
    for statement in ["DROP TABLE declared", *DECLARED.split(";\n")]:
        instance.sql(statement)
    assert declarations(instance) == AS_DECLARED
