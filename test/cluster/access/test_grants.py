"""GRANT and REVOKE change exactly the named privileges, and views reveal only the rows that they select."""

import pytest
import tarantool

from harness import FORMAT, programs, wait_until
from harness.errors import CODES, expect_error
from harness.programs import user

pytestmark = pytest.mark.long_timers

DENIED = "ACCESS_DENIED"


@pytest.fixture(scope="module")
def db(shared_factory):
    cluster = shared_factory.cluster(2).start().wait_balanced()
    wait_until(lambda: all(one.status()["format"] == FORMAT for one in cluster), "the newest format")
    cluster[0].sql("CREATE TABLE t (id INT PRIMARY KEY, v INT)")
    cluster[0].sql("INSERT INTO t VALUES (1, 1)")
    return cluster[0]


def test_admin_can_revoke_a_grant_made_by_any_grantor(db):
    db.sql("CREATE ROLE payroll")
    db.sql("GRANT SELECT ON t TO payroll")
    lead, deputy, leaver = (user(db, name) for name in ("lead", "deputy", "leaver"))
    for what, option in [("payroll", "ADMIN"), ("SELECT ON t", "GRANT")]:
        db.sql(f"GRANT {what} TO lead, deputy WITH {option} OPTION")
        lead.sql(f"GRANT {what} TO leaver")
        assert 'from "lead"' in expect_error(DENIED, deputy.sql, f"REVOKE {what} FROM leaver")
        assert leaver.sql("SELECT count(*) FROM t") == [[1]]
        db.sql(f"REVOKE {what} FROM leaver")
        expect_error(DENIED, leaver.sql, "SELECT count(*) FROM t")


def test_grant_all_grants_only_what_the_grantor_may_grant(db):
    holder, friend = user(db, "holder", "INSERT ON t"), user(db, "friend")
    expect_error(DENIED, holder.sql, "GRANT ALL ON t TO friend")
    db.sql("GRANT SELECT ON t TO holder WITH GRANT OPTION")
    holder.sql("GRANT ALL ON t TO friend")
    assert db.sql("SELECT privilege, grantor FROM _pico_privilege WHERE grantee = 'friend'") == [["SELECT", "holder"]]
    expect_error(DENIED, holder.sql, "GRANT SELECT, INSERT ON t TO friend")
    holder.sql("REVOKE ALL ON t FROM friend")
    expect_error(DENIED, friend.sql, "SELECT * FROM t")


def test_a_grant_on_all_functions_or_procedures_covers_only_that_kind(db):
    db.sql("CREATE FUNCTION f(n INT) RETURNS INT LANGUAGE sql AS 'SELECT n'")
    db.sql("CREATE PROCEDURE p() LANGUAGE sql AS 'SELECT 1'")
    programs.deploy(db, "inn", "role.functions.hello = me")
    analyst = user(db, "analyst")
    calls = {"f": ("sql", "SELECT f(1)"), "p": ("sql", "CALL p()"), "hello": ("role.call", "inn.hello")}

    def may_call():
        allowed = set()
        for name, call in calls.items():
            try:
                analyst.call(*call)
                allowed.add(name)
            except tarantool.error.DatabaseError as error:
                assert error.args[0] == CODES[DENIED]
        return allowed

    for kind, covered in [("FUNCTIONS", {"f"}), ("PROCEDURES", {"p"}), ("ROUTINES", set(calls))]:
        db.sql(f"GRANT EXECUTE ON ALL {kind} IN SCHEMA public TO analyst")
        assert may_call() == covered
        db.sql("GRANT EXECUTE ON ALL ROUTINES IN SCHEMA public TO analyst")
        db.sql(f"REVOKE EXECUTE ON ALL {kind} IN SCHEMA public FROM analyst")
        assert may_call() == set(calls) - covered
        db.sql("REVOKE EXECUTE ON ALL ROUTINES IN SCHEMA public FROM analyst")
    expect_error("NO_SUCH_FUNCTION", db.sql, "GRANT EXECUTE ON FUNCTION f(TEXT) TO analyst")


def test_a_grant_on_a_deployed_role_covers_its_later_versions(db):
    programs.deploy(db, "shop", "role.functions.total = me")
    clerk = user(db, "clerk", "EXECUTE ON ALL FUNCTIONS IN ROLE shop")
    programs.deploy(db, "shop", "role.functions.total, role.functions.later = me, me", version="2")
    assert clerk.connection.call("shop.total")[0] == clerk.connection.call("shop.later")[0] == db.name
    db.sql("GRANT EXECUTE ON FUNCTION shop.total TO clerk")
    db.sql("REVOKE EXECUTE ON ALL FUNCTIONS IN ROLE shop FROM clerk")
    expect_error(DENIED, clerk.connection.call, "shop.total")
    expect_error("NO_SUCH_ROLE", db.sql, "GRANT EXECUTE ON ALL FUNCTIONS IN ROLE nothing TO clerk")
    db.sql("GRANT EXECUTE ON ALL FUNCTIONS IN ROLE shop TO clerk")
    db.call("role.drop", "shop")
    wait_until(lambda: db.sql("SELECT * FROM _pico_privilege WHERE grantee = 'clerk'") == [], "the grant to go")


def test_role_functions_have_one_tarantool_grant_and_are_denied_to_local_users(db):
    programs.deploy(db, "many", "for n = 1, 20 do role.functions['f' .. n] = me end")
    user(db, "caller")
    grants_of = "return box.space._priv.index.object:count({'function', box.func['many.f1'].id})"
    assert db.eval(grants_of) == [1]
    db.eval("box.schema.user.create('manual', {password = 'made by hand'})")
    manual = db.connect("manual", "made by hand")
    with pytest.raises(tarantool.error.DatabaseError, match="denied"):
        manual.call("many.f1")
    db.eval("box.schema.user.grant('manual', 'execute', 'function', 'many.f1')")
    assert manual.call("many.f1")[0] == db.name
    db.eval("box.schema.user.drop('manual')")


def test_usage_and_connect_can_be_revoked_from_public(db):
    outsider = user(db, "outsider", "SELECT ON t")
    insider = user(db, "insider", "SELECT ON t", "USAGE ON SCHEMA public", "CONNECT ON DATABASE shop")
    db.sql("REVOKE USAGE ON SCHEMA public FROM PUBLIC")
    db.sql("REVOKE CONNECT ON DATABASE shop FROM PUBLIC")
    try:
        for call in [("sql", "SELECT count(*) FROM t"), ("sql", "SELECT v FROM t WHERE id = 1"), ("crud.get", "t", 1)]:
            assert "USAGE" in expect_error(DENIED, outsider.call, *call)
            insider.call(*call)
        with pytest.raises(tarantool.error.DatabaseError, match="CONNECT"):
            db.connect("outsider", "long enough")
        db.connect("insider", "long enough")
    finally:
        db.sql("GRANT USAGE ON SCHEMA public TO PUBLIC")
        db.sql("GRANT CONNECT ON DATABASE shop TO PUBLIC")
    assert programs.Client(db, "outsider", "long enough").sql("SELECT count(*) FROM t") == [[1]]


def test_removing_a_password_blocks_logins_but_keeps_open_connections(db):
    app = user(db, "app")
    for clause in ["PASSWORD NULL", "PASSWORD 'long enough' USING scram-sha-256"]:
        db.sql(f"ALTER USER app {clause}")
        for password in ["long enough", ""]:
            with pytest.raises(tarantool.error.DatabaseError):
                db.connect("app", password)
        assert app.sql("SELECT CURRENT_USER") == [["app"]]
        db.sql("ALTER USER app PASSWORD 'long enough'")
        db.connect("app", "long enough")
    expect_error(DENIED, db.sql, "ALTER USER admin PASSWORD NULL")


@pytest.mark.slow
def test_a_user_without_a_password_does_not_count_toward_the_user_limit(factory):
    (db,) = factory.cluster(1).start().wait_balanced()
    for number in range(25):
        db.sql(f"CREATE USER u{number} PASSWORD 'long enough'")
    db.sql("ALTER USER u0 PASSWORD NULL")
    assert user(db, "one_more").sql("SELECT 1") == [[1]]


def test_a_connectors_pool_works_for_an_unprivileged_user(db):
    user(db, "pooled")
    pool = tarantool.ConnectionPool([{"host": db.host, "port": db.port}], user="pooled", password="long enough")
    try:
        assert pool.call("picodata.sql", ["SELECT 1"], mode=tarantool.Mode.RW)[0]["rows"] == [[1]]
    finally:
        pool.close()


def test_drop_owned_drops_all_or_nothing(db):
    dev = user(db, "dev", "CREATE ON SCHEMA public")
    dev.sql("""CREATE SEQUENCE s; CREATE TABLE a (id INT DEFAULT nextval('s') PRIMARY KEY); CREATE TABLE b (id INT);
        CREATE FUNCTION one() RETURNS INT LANGUAGE sql AS 'SELECT 1';
        CREATE VIEW v1 AS SELECT one() AS n FROM a; CREATE VIEW v2 AS SELECT n FROM v1""")
    db.sql("CREATE VIEW report AS SELECT id FROM b")
    expect_error("IN_USE", db.sql, "DROP OWNED BY dev")
    expect_error("NO_SUCH_ROLE", db.sql, "DROP OWNED BY dev, nobody CASCADE")
    expect_error(DENIED, dev.sql, "DROP OWNED BY dev, pg_monitor CASCADE")
    assert dev.sql("SELECT count(*) FROM v2, b") == [[0]]
    db.sql("DROP OWNED BY dev CASCADE")
    db.sql("DROP USER dev")


def test_a_function_owner_does_not_gain_the_privileges_of_a_view_owner(db):
    author = user(db, "author", "CREATE ON SCHEMA public", "SELECT ON t")
    author.sql("CREATE FUNCTION theirs() RETURNS INT LANGUAGE sql AS 'SELECT v FROM t'")
    db.sql("CREATE FUNCTION ours() RETURNS INT LANGUAGE sql AS 'SELECT v FROM t'")
    db.sql("CREATE VIEW by_theirs AS SELECT theirs() AS v; CREATE VIEW by_ours AS SELECT ours() AS v")
    db.sql("GRANT SELECT ON by_theirs, by_ours TO author")
    assert author.sql("SELECT v FROM by_theirs") == [[1]]
    db.sql("REVOKE SELECT ON t FROM author")
    expect_error(DENIED, author.sql, "SELECT v FROM by_theirs")
    assert author.sql("SELECT v FROM by_ours") == [[1]]


@pytest.fixture(scope="module")
def reader(db):
    db.sql("CREATE TABLE doc (id INT PRIMARY KEY, body TEXT, is_open BOOLEAN); CREATE TABLE released (id INT)")
    db.sql("INSERT INTO doc VALUES (1, '10', true), (2, 'confidential', false)")
    db.sql("INSERT INTO released VALUES (1)")
    return user(db, "reader")


JOINED = "SELECT d.id, d.body, d.is_open FROM doc d JOIN released r ON r.id + 0 = d.id"
HIDING = [
    JOINED,
    "SELECT * FROM doc WHERE is_open",
    "SELECT * FROM doc WHERE 10 / id = 10",
    "SELECT * FROM doc ORDER BY is_open DESC LIMIT 1",
    "SELECT * FROM doc WHERE id IN (SELECT id FROM released)",
    "SELECT id, body, is_open FROM doc GROUP BY id HAVING bool_and(is_open)",
    "SELECT * FROM doc EXCEPT SELECT * FROM doc WHERE id = 2",
    f"SELECT id, CAST(body AS INT) AS body, is_open FROM ({JOINED}) j",
]
PROBES = [
    "SELECT id FROM shown WHERE CAST(body AS INT) > 5",
    "SELECT id FROM shown WHERE id > 0 AND 1 / (2 - id) = 1 AND CAST(body AS TEXT) <> 'x'",
    "SELECT s.id FROM shown s JOIN (VALUES (10)) v (n) ON CAST(s.body AS INT) = v.n",
    "SELECT s.id FROM shown s JOIN shown o ON o.id = s.id WHERE CAST(o.body AS INT) > 5",
    "SELECT id FROM (SELECT id, CAST(body AS INT) AS n FROM shown) x WHERE n > 5",
    "SELECT CAST(body AS INT) / 10 * id, is_open FROM shown",
    "SELECT max(CAST(body AS INT)) / 10 FROM shown",
]


@pytest.mark.parametrize("query", HIDING)
def test_a_view_does_not_leak_hidden_rows_through_errors(db, reader, query):
    db.sql(f"DROP VIEW IF EXISTS shown; CREATE VIEW shown WITH (security_barrier) AS {query}")
    db.sql("GRANT SELECT ON shown TO reader")
    for probe in PROBES:
        assert [row[0] for row in reader.sql(probe)] == [1], probe


def test_a_definer_function_does_not_leak_hidden_rows_through_errors(db, reader):
    returns = "RETURNS TABLE (id INT, body TEXT, is_open BOOLEAN) LANGUAGE sql SECURITY DEFINER"
    db.sql(f"CREATE FUNCTION shown_from(k INT) {returns} AS '{JOINED} WHERE d.id >= k ORDER BY d.id'")
    db.sql("GRANT EXECUTE ON FUNCTION shown_from TO reader")
    for probe in PROBES:
        assert [row[0] for row in reader.sql(probe.replace("shown", "shown_from(0)"))] == [1], probe


def test_a_scalar_definer_function_in_from_does_not_leak_hidden_rows(db, reader):
    query = "SELECT d.body FROM doc d JOIN released r ON r.id + 0 = d.id WHERE d.id = k"
    db.sql(f"CREATE FUNCTION body_of(k INT) RETURNS TEXT LANGUAGE sql SECURITY DEFINER AS '{query}'")
    db.sql("GRANT EXECUTE ON FUNCTION body_of TO reader")
    assert reader.sql("SELECT b FROM body_of(2) b WHERE CAST(b AS INT) > 5") == []
    assert reader.sql("SELECT n FROM (VALUES (1), (2)) v (n), body_of(n) b WHERE CAST(b AS INT) > 5") == [[1]]


@pytest.mark.parametrize("explain", ["EXPLAIN", "EXPLAIN ANALYZE"])
def test_explain_does_not_leak_values_of_hidden_rows(db, reader, explain):
    hidden = "(SELECT chr(10) || body FROM doc WHERE id = 2)"
    db.sql(f"""CREATE OR REPLACE VIEW unlike AS SELECT id FROM doc WHERE body <> {hidden};
        CREATE OR REPLACE FUNCTION is_right(guess TEXT) RETURNS BOOLEAN LANGUAGE sql SECURITY DEFINER
        AS 'SELECT guess = {hidden}'""")
    for privilege in ["SELECT ON unlike, t", "EXECUTE ON FUNCTION is_right"]:
        db.sql(f"GRANT {privilege} TO reader")
    for query in ["SELECT * FROM unlike", "SELECT is_right(CAST(v AS TEXT)) FROM t"]:
        assert "confidential" in str(db.sql(f"{explain} {query}"))
        plan = str(reader.sql(f"{explain} {query}"))
        assert "Scan" in plan and "confidential" not in plan, plan
    assert "4242" in str(reader.sql(f"{explain} SELECT id FROM t WHERE v = (SELECT max(v) + 4241 FROM t)"))


def test_a_key_lookup_through_a_view_has_the_same_scan_for_every_user(db, reader):
    db.sql("CREATE VIEW opened AS SELECT id, body FROM doc WHERE is_open")
    db.sql("GRANT SELECT ON opened TO reader")
    explain = "EXPLAIN SELECT body FROM opened WHERE id = 1 AND CAST(body AS INT) > 5"
    scans = [[line.strip() for [line] in client.sql(explain) if "Scan" in line] for client in (db, reader)]
    assert scans[0] == scans[1] != []
    expect_error("UNSUPPORTED", db.sql, "CREATE VIEW invoked WITH (security_invoker = true) AS SELECT 1 AS n")
