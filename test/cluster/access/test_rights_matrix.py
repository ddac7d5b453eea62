"""Checks every statement, and every function authorized by the objects that it names, for every user on every
instance. Statements are checked over both protocols."""

import itertools

import psycopg
import pytest
import tarantool

from harness import connect, pg, programs
from harness.errors import CODES
from harness.users import ACCESS_DENIED, PASSWORD, functions

# Tarantool's own access error, which `guest` gets.
NO_ACCESS = 42
ROW, OBJECT, ADDS = [1, 1], {"id": 1, "v": 1}, [["+", "v", 1]]
READ, INSERT, UPDATE, DELETE, TRUNCATE = (
    f"{right} ON t" for right in ["SELECT", "INSERT", "UPDATE", "DELETE", "TRUNCATE"]
)
CREATE, EXECUTE = "CREATE ON SCHEMA public", "EXECUTE ON PROCEDURE p"
# A function, its arguments, and all privileges that it needs. CREATE statements use a taken name, so that they change
# nothing.
GRANTABLE = [
    *[(f"crud.{name}", ("t",), [READ]) for name in ("select", "count", "min", "max", "len")],
    *[
        call
        for verb, rights in [("insert", [INSERT]), ("replace", [INSERT, UPDATE]), ("upsert", [INSERT, UPDATE])]
        for form, row in [("", ROW), ("_object", OBJECT)]
        for call in [
            (f"crud.{verb}{form}", ("t", row, ADDS) if verb == "upsert" else ("t", row), rights),
            (f"crud.{verb}{form}_many", ("t", [[row, ADDS] if verb == "upsert" else row]), rights),
        ]
    ],
    ("crud.get", ("t", 1), [READ]),
    ("crud.update", ("t", 1, ADDS), [UPDATE, READ]),
    ("crud.delete", ("t", 1), [DELETE, READ]),
    ("crud.truncate", ("t",), [TRUNCATE]),
    ("import_rows", ("t", [ROW]), [INSERT]),
    ("call", ("t", 1, "read", "p"), [EXECUTE]),
    *[
        ("sql", (text,), rights)
        for text, rights in {
            "SELECT * FROM t WHERE id = 1": [READ],
            "SELECT count(*) FROM t": [READ],
            "EXPLAIN SELECT * FROM t": [READ],
            "SELECT * FROM w": ["SELECT ON w"],
            "SELECT nextval('s')": ["USAGE ON SEQUENCE s"],
            "SELECT f()": ["EXECUTE ON FUNCTION f"],
            "INSERT INTO t VALUES (1, 1)": [INSERT],
            "INSERT INTO t VALUES (1, 1) RETURNING v": [INSERT, READ],
            "INSERT INTO t VALUES (1, 1) ON CONFLICT (id) DO UPDATE SET v = t.v + 1": [INSERT, UPDATE, READ],
            "UPDATE t SET v = 1": [UPDATE],
            "UPDATE t SET v = 1 WHERE id = 1": [UPDATE, READ],
            "DELETE FROM t": [DELETE],
            "DELETE FROM t WHERE v > 0": [DELETE, READ],
            "BEGIN; DELETE FROM t WHERE id = 1; INSERT INTO t VALUES (1, 1); COMMIT": [DELETE, READ, INSERT],
            "DO $$ BEGIN PERFORM 1 FROM t; END $$": [READ],
            "TRUNCATE t": [TRUNCATE],
            "CALL p()": [EXECUTE],
            "CREATE TABLE s (id INT PRIMARY KEY)": [CREATE],
            "CREATE VIEW s AS SELECT 1 AS n": [CREATE],
            "CREATE SEQUENCE s": [CREATE],
            "CREATE PROCEDURE p() LANGUAGE sql AS 'SELECT 1'": [CREATE],
        }.items()
    ],
    ("create_table", ({"name": "s", "columns": [["id", "int"]], "primary_key": ["id"]},), [CREATE]),
]
OWNER_ONLY = [
    ("create_index", ("t", {"name": "more", "columns": ["v"]})),
    ("drop_table", ("t",)),
    *[
        ("sql", (text,))
        for text in [
            "ALTER TABLE t ADD c INT",
            "ALTER TABLE t ADD c INT, ADD d INT",
            "ALTER TABLE t ALTER v TYPE BIGINT",
            "ALTER TABLE t OWNER TO CURRENT_USER",
            "ALTER INDEX i RENAME TO j",
            "ALTER PROCEDURE p RENAME TO f",
            "COMMENT ON TABLE t IS 'x'",
            "CREATE INDEX j ON t (v)",
            "CREATE OR REPLACE VIEW w AS SELECT 1 AS id",
            "CREATE OR REPLACE PROCEDURE p() LANGUAGE sql AS 'SELECT 2'",
            "GRANT SELECT ON t TO pg_monitor",
            *(f"DROP {what}" for what in ("TABLE t CASCADE", "INDEX i", "VIEW w", "SEQUENCE s", "FUNCTION f")),
        ]
    ],
]
ADMIN_ONLY = [
    "CREATE USER u",
    "ALTER ROLE team LOGIN",
    "DROP ROLE team",
    "GRANT team TO stranger",
    "DROP OWNED BY admin",
]
OBJECTS = """DROP VIEW IF EXISTS w; DROP TABLE IF EXISTS t; DROP SEQUENCE IF EXISTS s; DROP ROUTINE IF EXISTS p, f;
    CREATE TABLE t (id INT PRIMARY KEY, v INT); CREATE INDEX i ON t (v); CREATE VIEW w AS SELECT id FROM t;
    CREATE SEQUENCE s; CREATE PROCEDURE p() LANGUAGE sql AS 'SELECT 1';
    CREATE FUNCTION f() RETURNS INT LANGUAGE sql AS 'SELECT 1'"""
# For each function, builds its arguments from a claimed task that admin submitted.
PROGRAMS = {
    "role.call": lambda _: ["r.f"],
    **dict.fromkeys(["task.submit", "task.run"], lambda _: [{"task": "r.inside"}]),
    "task.claim": lambda _: [],
    **dict.fromkeys(["task.extend", "task.finish"], lambda task: [task["token"]]),
    "task.fail": lambda task: [task["token"], "no", {"give_up": True}],
    **dict.fromkeys(["task.get", "task.wait", "task.cancel"], lambda task: [task["id"]]),
}
USERS = ["stranger", "grantee", "member", "owner"]
# ALREADY_EXISTS, DUPLICATE_KEY and IN_USE occur only after authorization has passed.
ERRORS_AFTER_AUTHORIZATION = {20105, 20109, 20113}
SQLSTATES_AFTER_AUTHORIZATION = {"42P07", "42723", "23505", "2BP01"}
INSUFFICIENT_PRIVILEGE = "42501"


class Matrix:
    def __init__(self, cluster):
        self.admin = cluster[0]
        for user in USERS:
            self.admin.sql(f"CREATE USER {user} PASSWORD ?", PASSWORD)
        for text in ["CREATE ROLE team", "GRANT team TO member", f"GRANT {CREATE} TO owner"]:
            self.admin.sql(text)
        self.connections = {user: [i.connect(user, PASSWORD) for i in cluster] for user in USERS}
        self.sessions = {user: [pg.connect(i, user=user, password=PASSWORD) for i in cluster] for user in USERS}
        self.connections["guest"] = [connect(i.host, i.port, None, None) for i in cluster]

    def renew(self):
        self.connections["owner"][0].call("picodata.sql", (OBJECTS,))
        self.admin.sql(f"REVOKE {CREATE} FROM grantee, team, PUBLIC")

    def grant(self, rights, to):
        for right in rights:
            self.admin.sql(f"GRANT {right} TO {to}")

    def check(self, function, arguments, allowed, instances=range(4)):
        """Calls the function as each user. Allowed users go last, because their calls change things."""
        if function == "postgresql":
            return self.check_statement(*arguments, allowed, instances)
        for user, at in itertools.product(sorted(self.connections, key=lambda user: user in allowed), instances):
            try:
                self.connections[user][at].call(f"picodata.{function}", arguments)
                assert user in allowed, (user, at)
            except tarantool.error.DatabaseError as error:
                refusal = NO_ACCESS if user == "guest" else ACCESS_DENIED
                assert error.args[0] in (ERRORS_AFTER_AUTHORIZATION if user in allowed else {refusal}), (
                    user,
                    at,
                    error,
                )

    def check_statement(self, text, allowed, instances):
        """Like `check`, over the PostgreSQL protocol: as a simple query on some instances, and prepared on others."""
        for user, at in itertools.product(sorted(self.sessions, key=lambda user: user in allowed), instances):
            session = self.sessions[user][at]
            try:
                session.execute(text, prepare=at % 2 == 1 and not text.startswith("BEGIN"))
                assert user in allowed, (user, at)
            except psycopg.Error as error:
                session.rollback()
                expected = SQLSTATES_AFTER_AUTHORIZATION if user in allowed else {INSUFFICIENT_PRIVILEGE}
                assert error.sqlstate in expected, (user, at, error)


def over_both_protocols(calls):
    """Repeats each statement for the PostgreSQL protocol."""
    return calls + [("postgresql", *rest) for function, *rest in calls if function == "sql"]


@pytest.fixture(scope="module")
def cluster(shared_factory):
    return pg.start(shared_factory.cluster(4, replication_factor=2), tls=False).wait_balanced()


@pytest.fixture(scope="module")
def matrix(cluster):
    return Matrix(cluster)


def test_the_privilege_matrix_covers_every_function_with_per_object_checks():
    tried = {call[0] for call in GRANTABLE + OWNER_ONLY} | set(PROGRAMS)
    # This one needs a transaction; cli/test_import.py checks its privilege.
    tried.add("export_rows")
    assert tried == {name for name, asks in functions() if asks == "defer_to_handler"}


@pytest.mark.sampled(every=5)
@pytest.mark.parametrize(("function", "arguments", "rights"), over_both_protocols(GRANTABLE), ids=str)
def test_each_call_needs_exactly_its_listed_privileges(matrix, function, arguments, rights):
    for lacking in rights:
        matrix.renew()
        matrix.grant({READ, INSERT, UPDATE, DELETE, TRUNCATE, CREATE, EXECUTE} - {lacking}, "PUBLIC")
        matrix.check(function, arguments, {"owner"})
    matrix.renew()
    matrix.grant(rights, "grantee, team")
    matrix.check(function, arguments, {"owner", "grantee", "member"})
    matrix.grant(rights, "PUBLIC")
    matrix.check(function, arguments, set(USERS))


@pytest.mark.sampled(every=3)
@pytest.mark.parametrize(("function", "arguments"), over_both_protocols(OWNER_ONLY), ids=str)
def test_owner_only_statements_are_denied_despite_all_privileges(matrix, function, arguments):
    for instance in range(4):
        matrix.renew()
        matrix.grant([CREATE, "ALL ON t, w", "ALL ON SEQUENCE s", "ALL ON ROUTINE p, f"], "grantee, team")
        matrix.check(function, arguments, {"owner"}, [instance])


@pytest.mark.parametrize("function", ["sql", "postgresql"])
@pytest.mark.parametrize("text", ADMIN_ONLY)
def test_only_admin_can_manage_users(matrix, function, text):
    matrix.check(function, (text,), set())


@pytest.mark.parametrize("function", PROGRAMS)
def test_role_functions_need_execute_and_tasks_are_private_to_their_submitters(matrix, function):
    db = matrix.admin
    programs.deploy(db, "r", "role.functions.f, role.tasks.inside, role.tasks.outside = me, function() end, {}")
    db.sql("GRANT EXECUTE ON FUNCTION r.f, r.inside, r.outside TO team")
    for instance in range(4):
        programs.submit(db, "r.outside", None, "private")
        arguments = PROGRAMS[function](db.call("task.claim")[0])
        if function in ("task.get", "task.wait"):
            db.call("task.cancel", *arguments)
            seen = matrix.connections["member"][instance].call(f"picodata.{function}", arguments)[0]
            assert seen["state"] == "cancelled" and "args" not in seen
        else:
            matrix.check(function, arguments, set() if function == "task.cancel" else {"member"}, [instance])


SECRET = "classified"
# Spellings that resolve to the table `wages`, and spellings that resolve to no table.
SPELLINGS = ["wages", "WAGES", '"wages"', "public.wages", '"public"."wages"', "PUBLIC . /* */ Wages"]
MISSPELLINGS = ["hr.wages", '"PUBLIC".wages', "information_schema.wages", '"pico$whole".wages', "db.public.wages"]
BY_KEY = "SELECT note FROM {} WHERE id = 1"
INTO = "DECLARE v TEXT; BEGIN SELECT note INTO v FROM {} WHERE id = 1;"
# Statements that reveal the secret, in a result or an error, to a user who may read it. Each user owns a table `mine`;
# in every name, `mine` is replaced by the user's name.
READS = {
    "by key": [BY_KEY],
    "scan": ["SELECT max(note) FROM {}"],
    "subquery": [f"SELECT ({BY_KEY})"],
    "lateral": ["SELECT note FROM mine, LATERAL (SELECT note FROM {} w WHERE w.id = mine.id) x"],
    "with of another name": ["WITH w AS (SELECT * FROM {}) SELECT note FROM w"],
    "with of the same name": ["WITH wages AS (SELECT * FROM {}) SELECT note FROM wages"],
    "with out of scope": [f"SELECT ({BY_KEY}) FROM (WITH wages AS (SELECT 1 AS n) SELECT n FROM wages) x"],
    "explain": ["EXPLAIN SELECT (SELECT CAST(note AS INT) FROM {})"],
    "insert": ["INSERT INTO mine SELECT id, note FROM {} ON CONFLICT DO REPLACE", "SELECT v FROM mine"],
    "upsert": [f"INSERT INTO mine VALUES (1, '') ON CONFLICT (id) DO UPDATE SET v = ({BY_KEY}) RETURNING v"],
    "update": ["UPDATE mine SET v = w.note FROM {} w RETURNING v"],
    "returning": [f"UPDATE mine SET v = '' RETURNING ({BY_KEY})"],
    "delete": ["DELETE FROM mine USING {} w WHERE CAST(w.note AS INT) = 1"],
    "create table as": ["CREATE TABLE mine_copy AS SELECT note FROM {}", "SELECT * FROM mine_copy"],
    "transaction": [f"BEGIN; {BY_KEY}; COMMIT"],
    "view": ["CREATE VIEW mine_view AS SELECT note FROM {}", "SELECT * FROM mine_view"],
    "function": [f"CREATE FUNCTION mine_f() RETURNS TEXT LANGUAGE sql AS $$ {BY_KEY} $$", "SELECT mine_f()"],
    "definer function": [
        f"CREATE FUNCTION mine_f() RETURNS TABLE (n TEXT) LANGUAGE sql SECURITY DEFINER AS $$ {BY_KEY} $$",
        "SELECT * FROM mine_f()",
    ],
    "block": [f"DO $$ {INTO} RAISE EXCEPTION '%', v; END $$"],
    "block that writes": [f"DO $$ {INTO} UPDATE mine SET v = '' WHERE id = 1; RAISE EXCEPTION '%', v; END $$"],
    "expression of a block": [f"DO $$ BEGIN RAISE EXCEPTION '%', ({BY_KEY}); END $$"],
    "procedure": [
        f"CREATE PROCEDURE mine_p() LANGUAGE plpgsql SECURITY DEFINER AS $$ {INTO} RAISE EXCEPTION '%', v; END $$",
        "CALL mine_p()",
    ],
    "argument": [
        "CREATE PROCEDURE mine_p(t TEXT) LANGUAGE plpgsql AS $$ BEGIN RAISE EXCEPTION '%', t; END $$",
        f"CALL mine_p(({BY_KEY}))",
    ],
    "task": [
        f"CREATE PROCEDURE mine_p() LANGUAGE plpgsql AS $$ {INTO} RAISE EXCEPTION '%', v; END $$",
        {"task": "mine_p", "table": "wages", "key": 1, "attempts": 1},
    ],
}
# A transaction accepts statements by key only with an unqualified table name.
ONLY_PLAIN = {"transaction"}
WRITES = [
    "INSERT INTO {} VALUES (2, 'x')",
    "UPDATE {} SET note = 'x'",
    "DELETE FROM {} WHERE id = 1",
    "WITH wages AS (SELECT 1 AS id) DELETE FROM {}",
    "BEGIN; UPDATE {} SET note = 'x' WHERE id = 1; COMMIT",
    "DO $$ BEGIN IF true THEN DELETE FROM {} WHERE id = 1; END IF; END $$",
    "TRUNCATE {}",
    "DROP TABLE {}",
]


class Names:
    """A table `wages` that `allowed` may read. `refused` reads only a view of its keys."""

    def __init__(self, cluster):
        self.admin = cluster[0]
        self.admin.sql("CREATE TABLE wages (id INT PRIMARY KEY, note TEXT); CREATE VIEW ids AS SELECT id FROM wages")
        self.admin.sql("INSERT INTO wages VALUES (1, ?)", SECRET)
        self.users = {}
        for name, readable in [("allowed", "wages"), ("refused", "ids")]:
            programs.user(self.admin, name, CREATE, f"SELECT ON {readable}")
            self.users[name] = programs.Client(cluster[1], name, "long enough")
            self.see(name, ["CREATE TABLE mine (id INT PRIMARY KEY, v TEXT)", "INSERT INTO mine VALUES (1, '')"])

    def see(self, user, steps):
        """Runs the steps until the first error. Returns everything that the user saw, and the error code."""
        seen = []
        try:
            for step in steps:
                if isinstance(step, dict):
                    seen.append(self.users[user].call("task.run", {**step, "task": f"{user}_p"}, {"timeout": 30}))
                else:
                    seen.append(self.users[user].call("sql", step.replace("mine", user)))
        except tarantool.error.DatabaseError as error:
            return str([seen, error.args]), error.args[0]
        return str(seen), None

    def read(self, user, way, name):
        steps = [step if isinstance(step, dict) else step.format(name) for step in READS[way]]
        result = self.see(user, steps)
        if str(steps[0]).startswith("CREATE"):
            drops = (
                "DROP VIEW IF EXISTS mine_view; DROP TABLE IF EXISTS mine_copy; DROP ROUTINE IF EXISTS mine_f, mine_p"
            )
            assert self.see(user, [drops])[1] is None
        return result


@pytest.fixture(scope="module")
def names(cluster):
    return Names(cluster)


@pytest.mark.parametrize("way", READS)
def test_no_spelling_of_a_table_name_bypasses_the_select_privilege(names, way):
    for name in SPELLINGS:
        seen, _ = names.read("refused", way, name)
        assert SECRET not in seen and "no right to SELECT" in seen, (name, seen)
        if "." not in name or way not in ONLY_PLAIN:
            assert SECRET in names.read("allowed", way, name)[0], name
    for name, user in itertools.product(MISSPELLINGS, names.users):
        seen, code = names.read(user, way, name)
        assert SECRET not in seen and code in (CODES["NO_SUCH_TABLE"], CODES["UNSUPPORTED"]), seen


@pytest.mark.parametrize("text", WRITES)
def test_no_spelling_of_a_table_name_bypasses_write_privileges(names, text):
    for name in SPELLINGS + MISSPELLINGS:
        seen, code = names.see("allowed", [text.format(name)])
        assert code == ACCESS_DENIED or name in MISSPELLINGS and code, (name, seen)
    assert names.admin.sql("SELECT * FROM wages") == [[1, SECRET]]


@pytest.mark.parametrize(
    "text",
    [
        "WITH wages AS (SELECT 'own' AS note) SELECT note FROM wages",
        "WITH wages AS (SELECT 'own' AS note FROM ids) UPDATE mine SET v = (SELECT note FROM wages) RETURNING v",
        "WITH wages AS (SELECT 7 AS id, 'own' AS note) SELECT note FROM wages, ids WHERE ids.id = 1",
    ],
)
def test_a_cte_shadows_a_table_in_all_parts_of_its_statement(names, text):
    assert names.users["refused"].sql(text.replace("mine", "refused")) == [["own"]]


def test_a_cte_that_shadows_a_table_does_not_bypass_authorization(names):
    """Subqueries in RETURNING and DO UPDATE run as separate queries."""
    shadow = "WITH wages AS (SELECT 'own' AS note FROM ids) "
    for text in [
        "UPDATE mine SET v = '' RETURNING (SELECT note FROM wages)",
        "INSERT INTO mine VALUES (1, '') ON CONFLICT (id) DO UPDATE SET v = (SELECT note FROM wages) RETURNING v",
    ]:
        assert SECRET not in names.see("refused", [shadow + text])[0]


def test_reading_the_target_table_through_lateral_needs_the_select_privilege(names):
    names.admin.sql("GRANT UPDATE, DELETE ON wages TO refused")
    try:
        for text in [
            "UPDATE wages SET note = '' FROM LATERAL (SELECT CAST(wages.note AS INT) AS n) x",
            "DELETE FROM wages USING unnest(ARRAY[CAST(note AS INT)]) x",
            "UPDATE wages SET note = CAST(json_build_array(wages.*) AS TEXT)",
        ]:
            assert names.see("refused", [text])[1] == ACCESS_DENIED, text
    finally:
        names.admin.sql("REVOKE UPDATE, DELETE ON wages FROM refused")
