"""The functions of PostgreSQL's manual that describe objects, privileges, sizes and the session, beside PostgreSQL."""

import re

import pytest

from binding.servers import answer_as_text
from harness import pg

PASSWORD = "correct horse"
OBJECTS = [
    "CREATE SCHEMA depot",
    "CREATE TYPE grade AS ENUM ('low', 'high')",
    "CREATE DOMAIN depot.share AS int CONSTRAINT positive CHECK (VALUE > 0)",
    r"""CREATE TABLE depot."A ""\ box" (id serial PRIMARY KEY, gone int, "Size" int DEFAULT 1, tags jsonb, note text,
        CONSTRAINT "Is big" CHECK ("Size" > 0))""",
    r'ALTER TABLE depot."A ""\ box" DROP COLUMN gone',
    "CREATE TABLE shelf (id int PRIMARY KEY, a int, b text, tags jsonb, size text)",
    "INSERT INTO shelf VALUES (1, 2, 'abc', '{}', '1.5 kB'), (2, NULL, NULL, NULL, NULL), (3, 4, 'é', '[]', '2')",
    "CREATE INDEX by_tree ON shelf (a DESC, lower(b) NULLS FIRST, id) INCLUDE (b)",
    "CREATE INDEX by_hash ON shelf USING hash (a)",
    "CREATE INDEX by_gin ON shelf USING gin (tags)",
    "CREATE INDEX by_brin ON shelf USING brin (a)",
    "CREATE VIEW shown AS SELECT id, a FROM shelf",
    "CREATE FUNCTION pair(int, text[], grade) RETURNS int LANGUAGE sql AS 'SELECT 2'",
    "CREATE PROCEDURE depot.fill(timestamptz, shelf) LANGUAGE plpgsql AS 'BEGIN END'",
    "CREATE FUNCTION keep() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN new; END'",
    'CREATE TRIGGER "On insert" BEFORE INSERT ON shelf FOR EACH ROW EXECUTE FUNCTION keep()',
    f"CREATE USER function_reader PASSWORD '{PASSWORD}'",
    'CREATE ROLE "function=""/role"',
    "GRANT SELECT, INSERT ON shelf TO function_reader WITH GRANT OPTION",
    'GRANT DELETE ON shelf TO "function=""/role", PUBLIC',
    "CREATE TYPE own AS ENUM ('a')",
    "ALTER TYPE own OWNER TO function_reader",
    "CREATE FUNCTION bytes_of(size text) RETURNS bigint LANGUAGE sql AS 'SELECT pg_size_bytes(size)'",
    """CREATE FUNCTION kind_of(relation regclass) RETURNS text LANGUAGE plpgsql AS $$ DECLARE found record; BEGIN
        SELECT * INTO found FROM pg_identify_object(1259, relation, 0);
        RETURN found.type || ', ' || pg_describe_object(1259, relation, 0); END $$""",
    """CREATE VIEW granted AS SELECT a.grantee, a.privilege_type FROM pg_class c, aclexplode(c.relacl) a
        WHERE c.relname = 'shelf'""",
    "CREATE TABLE logged (id int PRIMARY KEY, query text DEFAULT current_query())",
    "CREATE VIEW sized AS SELECT id, pg_size_bytes(size) AS bytes, trim_scale(id * 1.0) AS n FROM shelf",
    "CREATE TABLE small (id int PRIMARY KEY, note text CHECK (pg_column_size(note) < pg_size_bytes('1 kB')))",
]
OURS = "(SELECT oid FROM pg_namespace WHERE nspname IN ('public', 'depot'))"
RELATIONS = f"(SELECT oid FROM pg_class WHERE relnamespace IN {OURS})"
ADDRESSES = {
    "relations": f"SELECT tableoid, oid, 0 FROM pg_class WHERE relnamespace IN {OURS} OR oid = 1259",
    "columns": f"""SELECT 1259::oid, attrelid, attnum FROM pg_attribute JOIN pg_class c ON c.oid = attrelid
        WHERE relnamespace IN {OURS} AND relkind = 'r' AND attnum > 0 AND NOT attisdropped""",
    "types": f"""SELECT tableoid, oid, 0 FROM pg_type
        WHERE typnamespace IN {OURS} OR oid IN (18, 22, 23, 25, 1007, 1009, 1042, 1043, 1184, 1560, 3802)""",
    "routines": f"SELECT tableoid, oid, 0 FROM pg_proc WHERE pronamespace IN {OURS}",
    "constraints": f"SELECT tableoid, oid, 0 FROM pg_constraint WHERE connamespace IN {OURS}",
    "defaults": "SELECT tableoid, oid, 0 FROM pg_attrdef",
    "triggers": "SELECT tableoid, oid, 0 FROM pg_trigger",
    "rules": f"SELECT tableoid, oid, 0 FROM pg_rewrite WHERE ev_class IN {RELATIONS}",
    "others": """SELECT tableoid, oid, 0 FROM pg_namespace WHERE nspname = 'depot'
        UNION ALL SELECT 1260, oid, 0 FROM pg_roles WHERE rolname LIKE 'function%'
        UNION ALL SELECT tableoid, oid, 0 FROM pg_extension UNION ALL SELECT tableoid, oid, 0 FROM pg_tablespace
        UNION ALL SELECT tableoid, oid, 0 FROM pg_language WHERE lanname = 'sql'
        UNION ALL SELECT tableoid, oid, 0 FROM pg_am WHERE amname IN ('heap', 'gin')
        UNION ALL SELECT tableoid, oid, 0 FROM pg_collation WHERE collname = 'C'""",
}
PROPERTIES = """unnest('{can_order,can_unique,can_multi_col,can_exclude,can_include,clusterable,index_scan,bitmap_scan,
    backward_scan,asc,DESC,nulls_first,nulls_last,orderable,distance_orderable,returnable,search_array,search_nulls,
    other}'::text[]) p"""
INDEXES = "unnest('{by_tree,by_hash,by_gin,by_brin,shelf_pkey,shelf}'::text[]) i"
READER = "'function_reader'"
QUERIES = {
    "names": [
        f"""SELECT pg_describe_object(c, o, n), i.*, a.type, a.object_names, a.object_args FROM ({rows}) t (c, o, n),
            pg_identify_object(c, o, n) i, pg_identify_object_as_address(c, o, n) a ORDER BY i.identity"""
        for rows in ADDRESSES.values()
    ],
    "addresses": [
        f"""SELECT a.type, a.object_names, (b.classid, b.objid, b.objsubid) = (c, o, n) FROM ({rows}) t (c, o, n),
            pg_identify_object_as_address(c, o, n) a, pg_get_object_address(a.type, a.object_names, a.object_args) b
            ORDER BY a.object_names::text"""
        for rows in ADDRESSES.values()
    ],
    "missing objects": [
        """SELECT pg_describe_object(c, 1, 0), (pg_identify_object(c, 1, 0)).*,
            pg_identify_object_as_address(c, 1, 0)::text
            FROM unnest('{1247,1255,1259,1260,2604,2606,2615,2618,2620}'::oid[]) c ORDER BY c""",
        "SELECT * FROM pg_identify_object(1259, 'shown'::regclass, 9)",
        "SELECT pg_describe_object(0, 0, 0), pg_describe_object(NULL, 1, 0), (pg_identify_object(NULL, 1, 0)).type",
        "SELECT objid::regclass, objsubid FROM pg_get_object_address('table column', '{shelf,b}', '{}')",
        "SELECT count(*), pg_partition_root('shelf') FROM pg_partition_tree('shelf')",
        "SELECT pg_get_partition_constraintdef('shelf'::regclass), pg_get_statisticsobjdef(1)",
        "SELECT pg_ts_dict_is_visible(1)",
        "SELECT pg_ts_parser_is_visible(1), pg_ts_template_is_visible(1), row_security_active('shelf')",
    ],
    "indexes": [
        f"""SELECT amname, p, pg_indexam_has_property(oid, p) FROM pg_am, {PROPERTIES}
            WHERE amname <> 'spgist' ORDER BY 1, 2""",
        f"SELECT i, p, pg_index_has_property(i::regclass, p) FROM {INDEXES}, {PROPERTIES} ORDER BY 1, 2",
        f"""SELECT i, n, p, pg_index_column_has_property(i::regclass, n, p)
            FROM {INDEXES}, generate_series(-1, 5) n, {PROPERTIES} ORDER BY 1, 2, 3""",
    ],
    "access control lists": [
        """SELECT grantee::regrole::text, privilege_type, is_grantable, grantor = relowner
            FROM pg_class, aclexplode(relacl) WHERE relname = 'shelf' AND grantee <> relowner ORDER BY 1, 2""",
        "SELECT DISTINCT (pg_catalog.aclexplode(relacl)).privilege_type = 'SELECT' FROM pg_class ORDER BY 1",
        "SELECT * FROM aclexplode(ARRAY[makeaclitem(0, 10, 'temp', false), makeaclitem(99, 10, 'Set', true)])",
        "SELECT * FROM aclexplode(acldefault('T', 10)) WITH ORDINALITY",
        "SELECT a.* FROM pg_class LEFT JOIN LATERAL aclexplode(relacl) a ON true WHERE relname = 'shown'",
        "SELECT makeaclitem(oid, oid, 'SELECT', true) FROM pg_roles WHERE rolname LIKE 'function%' ORDER BY rolname",
        "SELECT privilege_type FROM granted WHERE grantee = 0",
    ],
    "privileges": [
        f"""SELECT t, p, has_type_privilege(t, p), has_type_privilege({READER}, t::regtype, p)
            FROM unnest('{{int,grade,own,own[],shelf}}'::text[]) t,
            unnest('{{usage,USAGE with grant option}}'::text[]) p ORDER BY 1, 2""",
        f"SELECT has_language_privilege({READER}, 'sql', 'usage')",
        "SELECT has_language_privilege(14, 'usage with grant option')",
        f"SELECT has_tablespace_privilege({READER}, 'pg_default', 'create'), has_tablespace_privilege(1663, 'create')",
        f"SELECT has_parameter_privilege({READER}, 'work_mem', 'set')",
        "SELECT has_parameter_privilege('a.b', 'alter system, set')",
        "SELECT has_type_privilege(1, 'usage'), has_language_privilege(1, 'usage')",
        "SELECT has_tablespace_privilege(1, 'create')",
        "SELECT has_server_privilege(1, 'usage'), has_foreign_data_wrapper_privilege(1, 'usage')",
    ],
    "sizes": [
        """SELECT pg_size_bytes(s) FROM unnest(ARRAY['1', ' 1.5 kb ', '1e3MB', '-.5 GB', '1.tb', '2 BYTES', '+1PB',
            '0.5', '1e-1 kB', '9223372036854775807']) s""",
        "SELECT pg_size_bytes(size), bytes_of(size), pg_column_size(a), pg_column_size(b || '') FROM shelf ORDER BY id",
        r"SELECT pg_column_size(true), pg_column_size(1::int8), pg_column_size(now()), pg_column_size('\x01'::bytea)",
        "SELECT pg_column_size('low'::grade), pg_column_size(gen_random_uuid()), pg_column_size('1 day'::interval)",
        "SELECT pg_column_compression(b) FROM shelf",
        "SELECT pg_relation_size('shelf', 'init'), pg_relation_size('shelf', 'main') = pg_relation_size('shelf')",
    ],
    "the session": [
        "SELECT current_query()",
        f"SELECT current_query() /* {'é' * 2000} */",
        "SELECT 1; SELECT current_query() FROM shelf",
        "SELECT pg_conf_load_time() <= now(), pg_last_xact_replay_timestamp(), pg_typeof(pg_jit_available())",
        "SELECT pg_safe_snapshot_blocking_pids(pg_backend_pid())",
        "SELECT kind_of('shown'), kind_of('by_tree')",
        "INSERT INTO logged (id) VALUES (1), (2) RETURNING query",
        """CREATE TEMP TABLE brief (id int PRIMARY KEY);
            SELECT object_names, (pg_get_object_address(type, object_names, '{}')).objid = oid
            FROM pg_constraint, pg_identify_object_as_address(2606, oid, 0) WHERE conname = 'brief_pkey'""",
        "DROP TABLE brief; SELECT 1",
    ],
    "guards": [
        f"""SELECT id, CASE WHEN {condition} THEN (SELECT 6 / (s.id - 1) FROM shelf WHERE id = 1) END
            FROM shelf s ORDER BY id"""
        for condition in ["id * 1.5 - 1.5 > 0", "(id - 1) / 3.0 + 1 > 1", "id::real * 2::real > 2", "id - 1 <> 0"]
    ],
    "errors": [
        *(
            f"SELECT pg_size_bytes('{it}')"
            for it in ["", "kB", "1 B", "1e", "1 e3", "1 2", "NaN", "9000 PB", "9e99999999"]
        ),
        "SELECT pg_relation_size('shelf', 'other')",
        "SELECT makeaclitem(0, 10, 'select, insert', false)",
        "SELECT row_security_active('absent')",
        "SELECT has_type_privilege('int', 'select')",
        *(f"SELECT has_{it}_privilege('absent', 'usage')" for it in ["type", "language", "server", "tablespace"]),
        "SELECT has_foreign_data_wrapper_privilege('absent', 'usage')",
        *(
            f"SELECT * FROM pg_get_object_address('{kind}', '{{{names}}}', '{{}}')"
            for kind, names in [
                ("table", "absent"),
                ("table", ""),
                ("table", "NULL"),
                ("view", "shelf"),
                ("table column", "shelf,absent"),
                ("trigger", "shelf,absent"),
                ("procedure", "keep"),
                ("schema", "absent"),
                ("role", "absent"),
                ("other", "shelf"),
            ]
        ),
        "INSERT INTO small VALUES (1, repeat('x', 1024))",
    ],
}


@pytest.fixture(scope="module")
def instance(shared_factory):
    return pg.start(shared_factory.cluster(2), tls=False).wait_balanced()[0]


@pytest.fixture(scope="module")
def sessions(instance, server):
    with pg.connect(instance) as ours, server.connect() as theirs:
        for connection in (ours, theirs):
            for text in OBJECTS:
                connection.execute(text)
        yield ours, theirs


@pytest.mark.parametrize("group", QUERIES)
def test_answers_are_those_of_postgresql(sessions, group):
    answers = {text: [answer_as_text(connection, text) for connection in sessions] for text in QUERIES[group]}
    assert {text: it[0] for text, it in answers.items()} == {text: it[1] for text, it in answers.items()}
    assert all(isinstance(theirs, bytes) == (group == "errors") for _, theirs in answers.values()), answers


def test_a_trigger_sees_the_text_of_the_clients_statement(sessions):
    ours, insert = sessions[0], "INSERT INTO audited VALUES (%s)"
    ours.execute("""CREATE TABLE audited (id int PRIMARY KEY, query text);
        CREATE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql
            AS 'BEGIN new.query := current_query(); RETURN new; END';
        CREATE TRIGGER audit BEFORE INSERT ON audited FOR EACH ROW EXECUTE FUNCTION audit()""")
    ours.execute(insert % 1)
    ours.execute(insert % 2)
    ours.execute(insert, [3], prepare=True)
    assert ours.execute("SELECT query FROM audited ORDER BY id").fetchall() == [(insert % it,) for it in (1, 2, "$1")]


def test_a_definers_function_asks_about_its_owner(instance, sessions):
    ask = "SELECT has_tablespace_privilege('pg_default', 'create'), has_language_privilege('lua', 'usage')"
    sessions[0].execute(f"CREATE FUNCTION asks(OUT a bool, OUT b bool) LANGUAGE sql SECURITY DEFINER AS $$ {ask} $$")
    sessions[0].execute("GRANT EXECUTE ON FUNCTION asks TO function_reader")
    with pg.connect(instance, user="function_reader", password=PASSWORD) as reader:
        assert reader.execute(ask).fetchall() == [(False, False)]
        assert reader.execute("SELECT * FROM asks()").fetchall() == [(True, True)]


def test_a_users_function_keeps_its_calls(sessions):
    ours = sessions[0]
    ours.execute("CREATE FUNCTION pg_partition_root(text) RETURNS text LANGUAGE sql AS 'SELECT upper($1)'")
    try:
        assert ours.execute("SELECT pg_partition_root('shelf')").fetchall() == [("SHELF",)]
    finally:
        ours.execute("DROP FUNCTION pg_partition_root(text)")


@pytest.mark.parametrize("path", ["public", "''"])
def test_definitions_print_built_in_functions_without_a_schema(instance, sessions, path):
    with pg.connect(instance) as session:
        session.execute(f"SET search_path = {path}")
        texts = session.execute("""SELECT pg_get_viewdef('public.granted'), pg_get_viewdef('public.sized'),
            (SELECT pg_get_constraintdef(oid) FROM pg_constraint WHERE conname = 'small_note_check'),
            (SELECT pg_get_expr(adbin, adrelid) FROM pg_attrdef WHERE adrelid = 'public.logged'::regclass)""")
        calls = re.findall(r'([\w".]*(?:aclexplode|pg_\w+|trim_scale|current_query)"?)\(', " ".join(texts.fetchone()))
    assert calls == ["aclexplode", "pg_size_bytes", "trim_scale", "pg_column_size", "pg_size_bytes", "current_query"]


def test_a_later_function_gets_no_calls_of_a_definition(sessions):
    ours, insert = sessions[0], "INSERT INTO logged (id) VALUES (7) RETURNING query"
    later = {"pg_size_bytes(text)": "bigint", "aclexplode(int)": "int", "current_query()": "text"}
    for signature, result in later.items():
        ours.execute(f"CREATE FUNCTION {signature} RETURNS {result} LANGUAGE plpgsql AS 'BEGIN RETURN -1; END'")
    try:
        assert ours.execute("SELECT bytes FROM sized WHERE id = 1").fetchall() == [(1536,)]
        assert ours.execute("SELECT privilege_type FROM granted WHERE grantee = 0").fetchall() == [("DELETE",)]
        assert ours.execute(insert).fetchall() == [(insert,)]
    finally:
        for signature in later:
            ours.execute(f"DROP FUNCTION {signature}")
