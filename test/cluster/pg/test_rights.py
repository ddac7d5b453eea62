"""Code runs as the right user, privileges protect their objects, and the audit sees each write."""

import hashlib
import http.client
import json
import ssl

import psycopg
import pytest
import tarantool

from harness import pg
from harness.http import address_of, with_http
from harness.programs import Client
from harness.users import PASSWORD, login
from harness.waiting import wait_until
from pg.waits import value

DENIED = psycopg.errors.InsufficientPrivilege
# The objects that both `public` and the caller's schema have.
NAMESAKES = """
CREATE TABLE place AS SELECT 1 AS id, '{0}' AS name;
CREATE FUNCTION label() RETURNS text LANGUAGE plpgsql AS $$ BEGIN RETURN '{0}'; END $$;
CREATE TYPE kind AS ENUM ('{0}');
CREATE SEQUENCE counter INCREMENT {1}
"""


@pytest.fixture(scope="module")
def db(shared_factory):
    return pg.start(shared_factory.cluster(1, audit="audit.log"), tls=False).wait_balanced()[0]


@pytest.fixture(scope="module")
def admin(db):
    with pg.connect(db) as connection:
        connection.execute("ALTER DEFAULT PRIVILEGES GRANT EXECUTE ON FUNCTIONS TO PUBLIC")
        connection.execute(NAMESAKES.format("public", 1))
        yield connection


def connect(db, name):
    return pg.connect(db, user=name, password=PASSWORD)


def new_user(db, admin, name):
    admin.execute(f"CREATE USER {name} PASSWORD '{PASSWORD}'; GRANT CREATE ON SCHEMA public TO {name}")
    return connect(db, name)


@pytest.fixture(scope="module")
def clerk(db, admin):
    with new_user(db, admin, "clerk") as connection:
        admin.execute("CREATE SCHEMA desk AUTHORIZATION clerk")
        connection.execute("SET search_path = desk, public")
        connection.execute(NAMESAKES.format("desk", -1))
        connection.execute("CREATE VIEW pg_namespace AS SELECT 'desk' AS nspname, 2200 AS oid")
        yield connection


@pytest.fixture(scope="module")
def keeper(db, admin):
    with new_user(db, admin, "keeper") as connection:
        yield connection


def refuse(connection, *texts):
    for text in texts:
        with pytest.raises(DENIED):
            connection.execute(text)


@pytest.mark.parametrize(
    "body",
    [
        "RETURN label()",
        'RETURN (SELECT"label"FROM"label"())',
        "RETURN (SELECT place.name FROM Place)",
        "RETURN (WITH place AS (TABLE place) SELECT name FROM place)",
        "RETURN enum_first(NULL::kind)::text",
        "RETURN CASE WHEN nextval('counter') > 0 THEN 'public' END",
        "BEGIN ATOMIC DELETE FROM place WHERE id = 2; UPDATE place SET name = name RETURNING place.name; END",
        """BEGIN ATOMIC WITH s AS (SELECT 1 AS id) MERGE INTO place USING s ON s.id = place.id
            WHEN MATCHED THEN UPDATE SET name = label(); SELECT name FROM place; END""",
        "AS 'SELECT nspname::text FROM pg_namespace WHERE oid = 2200'",
    ],
)
def test_a_caller_cannot_replace_the_objects_of_a_definer(admin, clerk, body):
    admin.execute(f"CREATE OR REPLACE FUNCTION bound() RETURNS text LANGUAGE sql SECURITY DEFINER {body}")
    assert value(clerk, "SELECT bound()") == "public"
    admin.execute(value(admin, "SELECT pg_get_functiondef('bound'::regproc)"))
    assert value(clerk, "SELECT bound()") == "public"


@pytest.mark.parametrize(
    "condition",
    [
        "setval('counter', 5) = 5",
        "has_table_privilege('place', 'select')",
        "pg_has_role('admin', 'member')",
        "user = 'admin'",
        "EXISTS (SELECT FROM pg_stat_activity WHERE usename = 'admin' AND state = 'idle')",
        "EXISTS (SELECT FROM information_schema.tables WHERE table_name = 'place')",
        "(SELECT last_value > 0 FROM counter)",
    ],
)
def test_all_of_a_definer_runs_as_its_owner(admin, keeper, condition):
    admin.execute(f"CREATE OR REPLACE FUNCTION holds() RETURNS bool SECURITY DEFINER RETURN {condition}")
    assert value(keeper, "SELECT holds()") is True


def test_a_view_in_public_hides_the_catalog_only_from_its_owner(db, admin, clerk, keeper):
    first = "SELECT min(amname::text) FROM pg_am"
    bodies = ["sql AS 'SELECT method()'", f"sql AS '{first}'", f"plpgsql AS 'BEGIN RETURN ({first}); END'"]
    admin.execute(f"CREATE FUNCTION method() RETURNS text LANGUAGE sql AS '{first}'")
    keeper.execute("CREATE VIEW pg_am AS SELECT 'own' AS amname; GRANT SELECT ON pg_am TO PUBLIC")
    assert value(keeper, first) == value(admin, "TABLE public.pg_am") == "own"
    assert Client(db, "keeper", PASSWORD).sql(first) == [["own"]]
    assert value(admin, first) == value(clerk, first) == db.sql(first)[0][0] == "brin"
    assert value(clerk, "SELECT ARRAY['pg_am'::regclass::int, 'pg_namespace'::regclass::int]") == [2601, 2615]
    for body in [*bodies, f"sql RETURN ({first})"]:
        admin.execute(f"CREATE OR REPLACE FUNCTION guarded() RETURNS text SECURITY DEFINER LANGUAGE {body}")
        assert value(keeper, "SELECT guarded()") == "brin", body
    keeper.execute("DROP VIEW pg_am")


def test_a_table_in_public_takes_no_writes_that_are_meant_for_the_catalog(admin, keeper):
    keeper.execute("CREATE TABLE pg_settings (setting text)")
    for write in "INSERT INTO {} VALUES ('a')", "UPDATE {} SET setting = 'b'", "DELETE FROM {}":
        with pytest.raises(psycopg.errors.FeatureNotSupported):
            admin.execute(write.format("pg_settings"))
        assert admin.execute(write.format("public.pg_settings")).rowcount == 1
    assert keeper.execute("INSERT INTO pg_settings VALUES ('a')").rowcount == 1
    keeper.execute("DROP TABLE pg_settings")


@pytest.mark.parametrize("schema", ["public", "desk"])
def test_a_function_takes_no_casts_of_other_users(admin, clerk, schema):
    admin.execute("""CREATE OR REPLACE FUNCTION widened(a bigint DEFAULT int8(1)) RETURNS bigint SECURITY DEFINER
        LANGUAGE plpgsql AS 'DECLARE b int; BEGIN EXECUTE ''SELECT int8(1)'' INTO b; RETURN a * b * int8(1); END'""")
    clerk.execute(f"CREATE FUNCTION {schema}.int8(int) RETURNS bigint RETURN 9")
    assert clerk.execute("SELECT int8(1), widened()").fetchall() == [(9, 1)]
    found = admin.execute(f"SELECT int8(1), pg_catalog.int8(1), {schema}.int8(1)")
    assert (found.fetchall(), found.description[0].name) == ([(1, 1, 9)], "int8")
    admin.execute("CREATE TABLE wide (n bigint DEFAULT int8(1))")
    assert value(admin, "INSERT INTO wide DEFAULT VALUES RETURNING n") == 1
    admin.execute(f"DROP TABLE wide; DROP FUNCTION {schema}.int8")


def test_a_function_takes_no_calls_that_other_users_address_to_pg_catalog(admin, clerk):
    clerk.execute("CREATE FUNCTION public.pg_lag() RETURNS int IMMUTABLE RETURN 9")
    assert value(clerk, "SELECT pg_catalog.pg_lag()") == value(admin, "SELECT pg_lag()") == 9
    for statement in (
        "SELECT pg_catalog.pg_lag()",
        'SELECT * FROM "pg_catalog".PG_LAG()',
        "CREATE TABLE lags (n int DEFAULT pg_catalog.pg_lag())",
        "DO $$ BEGIN PERFORM pg_catalog.pg_lag(); END $$",
    ):
        with pytest.raises(psycopg.errors.UndefinedFunction):
            admin.execute(statement)
    admin.execute("ALTER FUNCTION pg_lag OWNER TO admin; GRANT EXECUTE ON FUNCTION pg_lag TO PUBLIC")
    assert value(clerk, "SELECT pg_catalog.pg_lag()") == 9


@pytest.mark.parametrize("schema", ["public", "desk"])
def test_a_function_whose_name_became_built_in_keeps_its_callers(admin, clerk, schema):
    admin.execute(f"CREATE FUNCTION {schema}.num_nulls(int) RETURNS int IMMUTABLE RETURN 9")
    clerk.execute("CREATE TABLE counted (n int DEFAULT num_nulls(1) CHECK (num_nulls(n) > pg_catalog.num_nulls(n)))")
    assert value(clerk, "INSERT INTO counted DEFAULT VALUES RETURNING n") == 9
    assert clerk.execute("SELECT num_nulls(1), pg_catalog.num_nulls(1)").fetchall() == [(9, 0)]
    admin.execute(f"DROP TABLE desk.counted; DROP FUNCTION {schema}.num_nulls")


def test_a_function_borrows_no_privileges(admin, keeper):
    keeper.execute("CREATE FUNCTION jump() RETURNS bigint SECURITY DEFINER RETURN setval('counter', 7)")
    refuse(admin, "SELECT jump()")
    admin.execute("CREATE FUNCTION places() RETURNS bigint RETURN (SELECT count(*) FROM place)")
    admin.execute("CREATE VIEW summary AS SELECT places(); GRANT SELECT ON summary TO keeper")
    refuse(keeper, "SELECT * FROM summary")
    admin.execute("ALTER FUNCTION places SECURITY DEFINER")
    assert value(keeper, "SELECT * FROM summary") == 1


@pytest.mark.parametrize("name", ['a""b', 'x\\" + 1 --', "$$"])
def test_a_name_stays_a_name(admin, name):
    quoted = '"' + name.replace('"', '""') + '"'
    for text in [
        "CREATE TABLE # (id int PRIMARY KEY, # int CHECK (# > 0), same int GENERATED ALWAYS AS (#) STORED)",
        "CREATE INDEX ON # ((# + 1))",
        "CREATE FUNCTION #(# int) RETURNS int RETURN #",
        "CREATE VIEW odd AS SELECT DISTINCT #(same) AS # FROM #",
        "CREATE TABLE copied AS SELECT * FROM odd",
    ]:
        admin.execute(text.replace("#", quoted))
    admin.execute(value(admin, "SELECT pg_get_functiondef(oid) FROM pg_proc WHERE proname = %s", name))
    for text in [
        "INSERT INTO # VALUES (1, 5) RETURNING (SELECT #)",
        "SELECT # FROM # WHERE id = 1 FOR UPDATE",
        "SELECT # FROM odd",
        "INSERT INTO copied VALUES (5) RETURNING #",
        value(admin, "SELECT pg_get_viewdef('odd')"),
    ]:
        assert admin.execute(text.replace("#", quoted)).fetchall() == [(5,)], text
    admin.execute(f"DROP TABLE {quoted}, copied CASCADE")


def test_the_audit_of_writes_has_the_queries_that_write(db, admin):
    with new_user(db, admin, "watched") as watched:
        watched.execute("""CREATE TABLE ledger (id serial);
            CREATE FUNCTION enter() RETURNS int LANGUAGE sql AS 'INSERT INTO ledger DEFAULT VALUES RETURNING id';
            CREATE FUNCTION skip() RETURNS bigint RETURN setval('ledger_id_seq', 9);
            CREATE VIEW numbering AS SELECT nextval('ledger_id_seq');
            CREATE VIEW entering AS SELECT enter()""")
        admin.execute("ALTER USER watched SET audit = 'write'")
        writes = ["SELECT enter()", "TABLE entering", "SELECT nextval('ledger_id_seq')", "DELETE FROM ledger"]
        writes += ["SELECT skip()", "TABLE numbering"]
        for text in ["SELECT label() FROM ledger", "SELECT label()", *writes]:
            watched.execute(text)

    def recorded():
        lines = map(json.loads, (db.folder / "data" / "audit.log").read_text().split("\n")[:-1])
        return [line["text"] for line in lines if line["event"] == "statement"]

    wait_until(lambda: writes[-1] in recorded(), "the last line")
    assert recorded() == writes


@pytest.mark.parametrize("basket", ["TABLE", "TEMP TABLE"])
def test_a_reader_locks_no_rows(db, clerk, keeper, basket):
    keeper.execute("CREATE TABLE price (id int PRIMARY KEY, cents int); INSERT INTO price VALUES (1, 100)")
    keeper.execute("GRANT SELECT ON price TO PUBLIC; GRANT ALL ON price TO keeper")
    with connect(db, "clerk") as reader:
        reader.execute(f"CREATE {basket} basket (id int PRIMARY KEY, cents int)")
        reader.execute("""BEGIN; DO $$ DECLARE c int; BEGIN
            SELECT cents INTO c FROM price WHERE id = 1; INSERT INTO basket VALUES (1, c); END $$""")
        assert value(keeper, "SELECT cents FROM price WHERE id = 1 FOR UPDATE NOWAIT") == 100
    keeper.execute("DROP TABLE price")


@pytest.mark.parametrize("tables", ["draft", "IF EXISTS absent, draft"])
def test_cascade_drops_the_dependents_of_other_owners(admin, clerk, keeper, tables):
    keeper.execute("CREATE TABLE draft (id int)")
    clerk.execute("CREATE FUNCTION drafts() RETURNS SETOF draft LANGUAGE sql AS 'SELECT 1'")
    admin.execute("CREATE VIEW drafted AS SELECT * FROM desk.drafts()")
    refuse(clerk, f"DROP TABLE {tables} CASCADE")
    refuse(keeper, "DROP FUNCTION desk.drafts CASCADE", "DROP VIEW drafted")
    keeper.execute(f"DROP TABLE {tables} CASCADE")
    assert value(admin, "SELECT to_regclass('drafted') IS NULL AND to_regproc('desk.drafts') IS NULL")


def test_cascade_drops_a_schema_that_other_owners_use(admin, keeper):
    admin.execute("""CREATE SCHEMA shed AUTHORIZATION keeper; CREATE TABLE shed.tool (id int);
        CREATE FUNCTION shed.one() RETURNS int RETURN 1;
        CREATE FUNCTION shed.pass() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END';
        CREATE FUNCTION tools() RETURNS SETOF shed.tool LANGUAGE sql AS 'SELECT 1';
        CREATE VIEW ones AS SELECT shed.one();
        CREATE TRIGGER passing BEFORE INSERT ON place FOR EACH ROW EXECUTE FUNCTION shed.pass()""")
    keeper.execute("DROP SCHEMA shed CASCADE")
    assert value(admin, "SELECT to_regclass('ones') IS NULL AND to_regproc('tools') IS NULL")
    assert value(admin, "SELECT count(*) FROM pg_trigger WHERE tgname = 'passing'") == 0


def test_an_owner_loses_a_revoked_privilege(keeper):
    acl = "SELECT relacl::text FROM pg_class WHERE relname = 'journal'"
    keeper.execute("CREATE TABLE journal (id int PRIMARY KEY, a int[]); REVOKE SELECT, DELETE ON journal FROM keeper")
    assert value(keeper, acl) == "{keeper=awD/keeper}"
    assert value(keeper, "INSERT INTO journal VALUES (1, '{1}') RETURNING 7") == 7
    assert value(keeper, "UPDATE journal SET a[2] = 3 WHERE true RETURNING 7") == 7
    refuse(keeper, "DELETE FROM journal", "UPDATE journal SET a[id] = 3", "UPDATE journal SET a = NULL RETURNING *")
    keeper.execute("GRANT ALL ON journal TO keeper")
    assert (value(keeper, "DELETE FROM journal RETURNING a"), value(keeper, acl)) == ([1, 3], None)


def test_a_sequence_is_read_only_with_usage_on_its_schema(clerk, keeper):
    clerk.execute("GRANT SELECT ON SEQUENCE counter TO keeper")
    refuse(keeper, "SELECT * FROM desk.counter")


def test_a_session_of_a_user_without_login_can_only_roll_back(db, admin):
    with new_user(db, admin, "leaver") as idle, connect(db, "leaver") as busy, pg.connect(db) as other:
        received = []
        for connection in (idle, other):
            connection.add_notify_handler(lambda _, connection=connection: received.append(connection))
            connection.execute("LISTEN news")
        idle.execute("CREATE TABLE left_over (id int)")
        idle.execute("DECLARE held CURSOR WITH HOLD FOR SELECT 1")
        busy.execute("BEGIN; INSERT INTO left_over VALUES (1)")
        admin.execute("ALTER USER leaver NOLOGIN; NOTIFY news")
        wait_until(lambda: other.execute("SELECT 1") and received, "the notification")
        refuse(idle, "FETCH held")
        refuse(busy, "COMMIT")
        assert (received, value(admin, "SELECT count(*) FROM left_over")) == ([other], 0)


def test_passwords_are_read_as_by_libpq(db, admin):
    with pytest.raises(psycopg.errors.FeatureNotSupported):
        admin.execute(f"CREATE USER typist PASSWORD 'md5{hashlib.md5(b'x').hexdigest()}'")
    admin.execute("CREATE USER typist")
    for password in ["\u05d0" * 8 + "\u2122\u05d0", "password\u21351", "\u05d0" * 8 + "\u2135", "\u05d0\u00a0" * 8]:
        admin.execute(f"ALTER USER typist PASSWORD '{password}'")
        with pg.connect(db, user="typist", password=password) as typist:
            assert value(typist, "SELECT user") == "typist"


def test_a_password_expires(db, admin):
    expiry = "SELECT rolvaliduntil::text FROM pg_roles WHERE rolname = 'intern'"
    admin.execute(f"CREATE USER intern PASSWORD '{PASSWORD}' VALID UNTIL '2200-01-01 03:00+03'")
    assert value(admin, expiry) == "2200-01-01 00:00:00+00"
    with connect(db, "intern") as intern:
        admin.execute("ALTER USER intern VALID UNTIL '2001-01-01'")
        refuse(intern, "ALTER USER intern VALID UNTIL 'infinity'")
        intern.execute(f"ALTER USER intern PASSWORD '{PASSWORD}'")
    with pytest.raises(psycopg.OperationalError, match="password authentication failed"):
        connect(db, "intern")
    with pytest.raises(tarantool.error.DatabaseError):
        login(db, "intern")
    admin.execute("ALTER USER intern VALID UNTIL 'infinity'")
    with connect(db, "intern") as intern:
        assert value(intern, expiry) is None


def test_the_limit_on_users_of_iproto_refuses_none_of_this_port(db):
    names, warnings = [f"member{number}" for number in range(26)], []
    with pg.connect(db) as admin:
        admin.add_notice_handler(lambda notice: warnings.append(notice.message_primary))
        for name in names:
            admin.execute(f"CREATE USER {name} PASSWORD '{PASSWORD}'")
        admin.execute(f"CREATE ROLE late PASSWORD '{PASSWORD}'; ALTER ROLE late LOGIN")
        admin.execute(f"ALTER USER {names[-1]} PASSWORD '{PASSWORD}'")
        assert "only on the PostgreSQL and HTTP ports" in warnings[-1]
        login(db, names[0]).close()
        for name in (names[-1], "late"):
            with connect(db, name) as connection:
                assert value(connection, "SELECT user") == name
        admin.execute(f"DROP USER {', '.join(names)}")


def test_client_ca_checks_the_certificate_of_every_connection(factory):
    cluster = factory.cluster(1)
    folder, leaf = cluster[0].folder, f"{pg.P_256} -addext basicConstraints=CA:FALSE"
    options = {"client_ca": pg.make_certificate(folder, "ca")["certificate"], **pg.make_certificate(folder, "own")}
    instance = pg.start(with_http(cluster, **options), **options)[0]

    def get(path, context):
        connection = http.client.HTTPSConnection(*address_of(instance), context=context)
        connection.request("GET", path)
        status, session = connection.getresponse().status, connection.sock.session
        connection.close()
        assert not (session and session.has_ticket)
        return status

    context = ssl.create_default_context(cafile=options["certificate"])
    assert [get(path, context) for path in ("/health/live", "/", "/metrics")] == [200, 403, 403]
    context.load_cert_chain(*pg.make_certificate(folder, "client", f"{leaf} -CA ca.crt -CAkey ca.key").values())
    assert [get(path, context) for path in ("/health/live", "/", "/metrics")] == [200, 200, 401]
    stranger = pg.make_certificate(folder, "stranger", leaf)
    with pytest.raises(psycopg.OperationalError):
        pg.connect(instance, sslcert=stranger["certificate"], sslkey=stranger["key"])
    wait_until(lambda: "is not signed by a trusted CA" in instance.log(), "the refusal in the log")
