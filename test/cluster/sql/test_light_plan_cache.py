"""A cached plan is never used after a change of schema, rights or placement that affects it, holds no value of an
earlier execution, and the cache is bounded.

Each test runs a statement on all instances, so that routers and storages have cached it, makes a change, and runs the
same text again.
"""

import datetime

import pytest

from harness.light import expect_outcome
from harness.placement import MIB, add_tier, local_rows, wait_settled
from harness.programs import Client

ROWS = 20
BY_N = "SELECT id FROM t WHERE n = $1 ORDER BY id"
JOIN = "SELECT t.id, u.name FROM t JOIN u ON u.id = t.id WHERE t.n = $1 ORDER BY t.id"
PASSWORD = "long enough"


@pytest.fixture(scope="module")
def tiers(shared_factory):
    """Two replicasets in the default tier, and one in `eu`."""
    cluster = shared_factory.cluster(2, bucket_count=300).start().wait_balanced()
    add_tier(cluster, "eu", 1)
    return cluster


@pytest.fixture
def db(tiers):
    """An instance of a cluster with the co-located tables t and u."""
    db = tiers[0]
    db.sql(
        "CREATE TABLE t (id INT PRIMARY KEY, n INT, m INT); CREATE INDEX t_n ON t (n);"
        "CREATE TABLE u (id INT PRIMARY KEY, name TEXT)"
    )
    db.call("crud.insert_many", "t", [[i, i % 10, i // 10] for i in range(ROWS)])
    db.call("crud.insert_many", "u", [[i, f"u{i}"] for i in range(ROWS)])
    yield db
    db.sql("DROP TABLE IF EXISTS t, u CASCADE")


@pytest.fixture
def login(tiers, db):
    """Returns a function that creates a user with some privileges, and connects it to every instance."""
    names = []

    def create(name, *grants):
        db.sql(f"CREATE USER {name} PASSWORD '{PASSWORD}'")
        names.append(name)
        for grant in grants:
            db.sql(f"GRANT {grant} TO {name}")
        return [Client(instance, name, PASSWORD) for instance in tiers]

    yield create
    db.sql(f"DROP OWNED BY {', '.join(names)} CASCADE")
    db.sql(f"DROP USER {', '.join(names)}")


def expect(result, clients, text, *params):
    """Asserts the result on all clients, with the light executor forced and by default."""
    for client in clients:
        for executor in "light", "auto":
            assert client.sql(text, *params, executor=executor) == result, (text, executor)


def expect_failure(code, clients, text, *params):
    for client in clients:
        expect_outcome(code, client, text, *params, executors=("light", "auto"))


def columns(clients, text):
    """The names and types of a result's columns, which must be the same on all clients."""
    found = [client.call("sql", text, [], {"executor": "light"})["metadata"] for client in clients]
    assert all(metadata == found[0] for metadata in found)
    return [(column["name"], column["type"]) for column in found[0]]


def test_a_recreated_table_is_read_by_its_new_definition(tiers, db):
    text = "SELECT * FROM t WHERE n = 3 ORDER BY id"
    expect([[3, 3, 0], [13, 3, 1]], tiers, text)
    db.sql("DROP TABLE t")
    expect_failure("NO_SUCH_TABLE", tiers, text)
    db.sql("CREATE TABLE t (note TEXT, n BIGINT, id TEXT, PRIMARY KEY (n, id)) DISTRIBUTED BY (id)")
    db.sql("INSERT INTO t VALUES ('x', 3, 'b'), ('y', 3, 'a'), ('z', 4, 'a')")
    expect([["y", 3, "a"], ["x", 3, "b"]], tiers, text)
    assert columns(tiers, text) == [("note", "text"), ("n", "bigint"), ("id", "text")]


def test_a_name_follows_renamed_tables(tiers, db):
    text = "SELECT * FROM t WHERE id > $1 ORDER BY id LIMIT 1"
    expect([[5, 5, 0]], tiers, text, 4)
    db.sql("ALTER TABLE t RENAME TO swapped; ALTER TABLE u RENAME TO t; ALTER TABLE swapped RENAME TO u")
    expect([[5, "u5"]], tiers, text, 4)


def test_a_truncated_table_is_empty_and_takes_new_rows(tiers, db):
    expect([[3], [13]], tiers, BY_N, 3)
    db.sql("TRUNCATE t")
    expect([], tiers, BY_N, 3)
    db.sql("INSERT INTO t VALUES (7, 3, 0)")
    expect([[7]], tiers, BY_N, 3)


def test_a_dropped_index_is_not_read_even_if_another_takes_its_name(tiers, db):
    top = "SELECT id FROM t ORDER BY n DESC, id DESC LIMIT 3"
    for change in [
        None,
        "DROP INDEX t_n",
        "CREATE INDEX t_n ON t (m)",
        "DROP INDEX t_n; CREATE INDEX t_n ON t (n, m)",
        "DROP INDEX t_n; CREATE INDEX t_n ON t (m, n)",
    ]:
        if change:
            db.sql(change)
        expect([[1], [11]], tiers, BY_N, 1)
        expect([[19], [9], [18]], tiers, top)
        expect(2, tiers, "UPDATE t SET m = m + 0 WHERE n = $1", 1)


def test_an_upsert_needs_its_unique_index(tiers, db):
    text = "INSERT INTO t VALUES ($1, $2, 0) ON CONFLICT (id, n) DO NOTHING"
    expect_failure("INVALID_STATEMENT", tiers, text, 3, 3)
    db.sql("CREATE UNIQUE INDEX t_unique ON t (id, n)")
    for instance in tiers:
        assert instance.sql(text, 3, 3) == 0
    db.sql("DROP INDEX t_unique")
    expect_failure("INVALID_STATEMENT", tiers, text, 3, 3)


def test_a_converted_column_has_its_new_type_and_values(tiers, db):
    text = "SELECT n FROM t WHERE n >= '9' ORDER BY n"
    expect([[9], [9]], tiers, text)
    db.sql("ALTER TABLE t ALTER COLUMN n TYPE TEXT USING CAST(n * 13 AS TEXT)")
    expect([["91"], ["91"]], tiers, text)
    assert columns(tiers, text) == [("n", "text")]


def test_a_widened_column_takes_larger_values(tiers, db):
    text = "UPDATE t SET m = $1 WHERE id = 3 RETURNING m"
    expect([[5]], tiers, text, 5)
    expect_failure("VALUE_OUT_OF_RANGE", tiers, text, 2**40)
    db.sql("ALTER TABLE t ALTER COLUMN m TYPE BIGINT")
    expect([[2**40]], tiers, text, 2**40)


def test_added_dropped_and_renamed_columns_are_resolved_again(tiers, db):
    star, named = "SELECT * FROM t WHERE n = 3 ORDER BY id", "SELECT m FROM t WHERE n = 3 ORDER BY id"
    expect([[3, 3, 0], [13, 3, 1]], tiers, star)
    expect([[0], [1]], tiers, named)
    db.sql("ALTER TABLE t ADD COLUMN added INT DEFAULT 7")
    expect([[3, 3, 0, 7], [13, 3, 1, 7]], tiers, star)
    db.sql("ALTER TABLE t DROP COLUMN m")
    expect([[3, 3, 7], [13, 3, 7]], tiers, star)
    expect_failure("NO_SUCH_COLUMN", tiers, named)
    db.sql("ALTER TABLE t RENAME COLUMN added TO m")
    expect([[7], [7]], tiers, named)
    assert [name for name, _ in columns(tiers, star)] == ["id", "n", "m"]


def test_writes_obey_new_defaults_and_constraints(tiers, db):
    upsert = "INSERT INTO t (id, n) VALUES (3, 3) ON CONFLICT (id) DO UPDATE SET m = excluded.m RETURNING m"
    update = "UPDATE t SET m = $1 WHERE id = 3"
    expect([[None]], tiers, upsert)
    expect(1, tiers, update, None)
    expect(1, tiers, update, -1)
    db.sql("ALTER TABLE t ALTER COLUMN m SET DEFAULT 5")
    expect([[5]], tiers, upsert)
    db.sql("ALTER TABLE t ALTER COLUMN m SET NOT NULL, ADD CONSTRAINT positive CHECK (m >= 0)")
    expect_failure("NULL_VIOLATION", tiers, update, None)
    expect_failure("CHECK_VIOLATION", tiers, update, -1)
    db.sql("ALTER TABLE t DROP CONSTRAINT positive")
    expect(1, tiers, update, -1)


def test_a_replaced_view_gives_its_new_rows(tiers, db):
    db.sql("CREATE VIEW inner_view AS SELECT id, n FROM t WHERE m = 0")
    db.sql("CREATE VIEW outer_view AS SELECT id, n FROM inner_view")
    text = "SELECT id FROM outer_view WHERE n = $1"
    expect([[3]], tiers, text, 3)
    db.sql("CREATE OR REPLACE VIEW inner_view AS SELECT id, n FROM t WHERE m = 1")
    expect([[13]], tiers, text, 3)
    db.sql("DROP VIEW outer_view")
    expect_failure("NO_SUCH_TABLE", tiers, text, 3)


def test_a_replaced_function_gives_its_new_value(tiers, db):
    text = "SELECT scaled(n) FROM t WHERE id = $1"
    for factor in 2, 3:
        db.sql(f"CREATE OR REPLACE FUNCTION scaled(x INT) RETURNS BIGINT LANGUAGE sql AS 'SELECT x * {factor}'")
        for instance in tiers:
            expect_outcome([[4 * factor]], instance, text, 4)
    db.sql("DROP FUNCTION scaled")
    expect_failure("NO_SUCH_FUNCTION", tiers, text, 4)


def test_a_revoked_privilege_stops_each_statement_that_needs_it(db, login):
    app = login("app", "SELECT, INSERT, UPDATE, DELETE ON t", "SELECT ON u")
    exists = "SELECT id FROM t WHERE id = 3 AND EXISTS (SELECT 1 FROM u WHERE u.id = t.n)"
    update = "UPDATE t SET m = m + 0 WHERE n = 3"
    for privilege, text, result in [
        ("SELECT ON t", "SELECT m FROM t WHERE id = 3", [[0]]),
        ("SELECT ON u", JOIN.replace("$1", "3"), [[3, "u3"], [13, "u13"]]),
        ("SELECT ON u", exists, [[3]]),
        ("UPDATE ON t", update, 2),
        ("SELECT ON t", update, 2),
        ("INSERT ON t", "INSERT INTO t VALUES (3, 3, 0) ON CONFLICT DO NOTHING", 0),
        ("UPDATE ON t", "INSERT INTO t VALUES (3, 3, 0) ON CONFLICT (id) DO UPDATE SET m = 0", 1),
        ("DELETE ON t", "DELETE FROM t WHERE n = 99", 0),
    ]:
        expect(result, app, text)
        db.sql(f"REVOKE {privilege} FROM app")
        expect_failure("ACCESS_DENIED", app, text)
        db.sql(f"GRANT {privilege} TO app")
        expect(result, app, text)


@pytest.mark.parametrize("change", ["REVOKE staff FROM app", "REVOKE reader FROM staff", "DROP ROLE staff"])
def test_a_lost_role_membership_stops_a_query(db, login, change):
    db.sql("CREATE ROLE reader")
    db.sql("CREATE ROLE staff")
    try:
        db.sql("GRANT SELECT ON t TO reader")
        db.sql("GRANT reader TO staff")
        app = login("app", "staff")
        expect([[3], [13]], app, BY_N, 3)
        db.sql(change)
        expect_failure("ACCESS_DENIED", app, BY_N, 3)
    finally:
        db.sql("DROP ROLE IF EXISTS staff, reader")


def test_a_plan_of_one_user_gives_another_neither_its_rights_nor_its_name(tiers, login):
    app, stranger = login("app", "SELECT ON t"), login("stranger")
    for _ in range(2):
        expect([[3], [13]], [*tiers, *app], BY_N, 3)
        expect_failure("ACCESS_DENIED", stranger, BY_N, 3)
        for name, clients in ("admin", tiers), ("app", app):
            for client in clients:
                expect_outcome([[name]], client, "SELECT current_user FROM t WHERE id = 3")


def test_a_view_stops_when_its_owner_loses_a_privilege(tiers, db, login):
    owner, app = login("author", "SELECT ON t", "CREATE ON SCHEMA public"), login("app")
    owner[0].sql("CREATE VIEW visible AS SELECT id, n FROM t WHERE m = 0")
    db.sql("GRANT SELECT ON visible TO app")
    text = "SELECT id FROM visible WHERE n = $1"
    for client in [*tiers, *app]:
        expect_outcome([[3]], client, text, 3)
    db.sql("REVOKE SELECT ON t FROM author")
    expect_failure("ACCESS_DENIED", [*tiers, *app], text, 3)


def test_a_plan_of_admin_does_not_evaluate_expressions_of_a_user_on_rows_that_a_view_hides(tiers, db, login):
    db.sql("CREATE VIEW visible AS SELECT id, n FROM t WHERE m + 0 = 0")
    app = login("app", "SELECT ON visible")
    # Divides by zero on the hidden row 13 if the parameter is 13.
    text = "SELECT id FROM visible WHERE n = 3 AND 100 / (id - $1) < 0"
    expect([[3]], tiers, text, 50)
    for client in app:
        expect_outcome([[3]], client, text, 13)


@pytest.mark.parametrize("visible", ["id <> 7", "EXISTS (SELECT 1 FROM t WHERE t.id = u.id AND t.n <> 7)"])
def test_an_error_of_the_light_executor_does_not_reveal_a_row_that_a_view_hides(db, login, visible):
    db.sql(f"CREATE VIEW visible AS SELECT id, name FROM u WHERE {visible}")
    clients = login("reader", "SELECT ON visible")
    for condition in ["name ILIKE 'é'", "'x' LIKE name || '\\'"]:
        expect([], clients, f"SELECT 1 FROM visible WHERE id = 7 AND name > $1 AND {condition}", "a")


def test_statements_follow_rows_that_a_rule_moves_to_another_tier(tiers, db):
    upsert = "INSERT INTO t VALUES ($1, 0, 0) ON CONFLICT (id) DO UPDATE SET m = excluded.m"
    for number, (change, in_eu) in enumerate(
        [
            (None, lambda _: False),
            # The tables are no longer co-located.
            ("ADD RULE high WHERE id >= 10 IN TIER eu", lambda key: key >= 10),
            ("DROP RULE high", lambda _: False),
            ("SET TIER eu", lambda _: True),
        ]
    ):
        if change:
            db.sql(f"ALTER TABLE t {change} WAIT APPLIED GLOBALLY")
        expect([[3, "u3"], [13, "u13"]], tiers, JOIN, 3)
        expect([[4]], tiers, "SELECT n FROM t WHERE id = $1", 14)
        expect(2, tiers, "UPDATE t SET m = m + 0 WHERE n = $1", 3)
        expect(1, tiers, upsert, 100 + number)
        keys = [*range(ROWS), *range(100, 101 + number)]
        expect([[key] for key in keys], tiers, "SELECT id FROM t ORDER BY id LIMIT 50")
        assert sorted(row[0] for row in local_rows(tiers[2], "t")) == list(filter(in_eu, keys))
    wait_settled(db)


def clock(db):
    return datetime.datetime.fromisoformat(db.sql("SELECT now()", executor="datafusion")[0][0])


def test_the_current_time_is_that_of_each_execution(db):
    db.sql("ALTER TABLE u ADD COLUMN seen TIMESTAMPTZ")
    for text in [
        "SELECT now() FROM t WHERE n = 3",
        "UPDATE u SET seen = now() WHERE id IN (1, 2, 3, 4, 5, 6) RETURNING seen",
    ] * 3:
        before = clock(db)
        [time] = {time for [time] in db.sql(text, executor="light")}
        assert before <= datetime.datetime.fromisoformat(time) <= clock(db)
    for key in range(7, 10):
        db.sql("UPDATE u SET seen = now() WHERE id = $1", key, executor="datafusion")
        assert db.sql("SELECT max(id) FROM u WHERE seen <= now()", executor="light") == [[key]]


def test_defaults_are_computed_for_each_row_of_each_execution(db):
    db.sql("DROP TABLE u; CREATE SEQUENCE tickets")
    db.sql(
        "CREATE TABLE u (id BIGINT GENERATED ALWAYS AS IDENTITY PRIMARY KEY, token UUID DEFAULT gen_random_uuid(),"
        " ticket BIGINT DEFAULT nextval('tickets'), created TIMESTAMPTZ DEFAULT now(), name TEXT)"
    )
    rows = []
    for _ in range(4):
        before = clock(db)
        new = db.sql("INSERT INTO u (name) VALUES ('a'), ('b') RETURNING id, token, ticket, created", executor="light")
        [created] = {row[3] for row in new}
        assert before <= datetime.datetime.fromisoformat(created) <= clock(db)
        rows += new
    assert [len({row[at] for row in rows}) for at in range(3)] == [8, 8, 8]
    assert db.sql("SELECT id, token, ticket, created FROM u ORDER BY id") == sorted(rows)


def test_volatile_functions_are_computed_for_each_row_of_each_execution(db):
    rows = [row for _ in range(4) for row in db.sql("SELECT random(), gen_random_uuid() FROM t WHERE n = 3")]
    assert [len(set(column)) for column in zip(*rows, strict=True)] == [8, 8]


# Runs the statements with the numbers from `first` to `last`. Even ones differ only in a literal. Odd ones select other
# columns each, so that neither routers nor storages can share their plans.
DIFFERENT_TEXTS = """
    local first, last = ...
    local sql, options = require('picodata').sql, {executor = 'light'}
    for number = first, last do
        local text = ('SELECT id FROM wide WHERE c0 = 1 AND id < %d'):format(number + 100)
        if number % 2 == 1 then
            local items = ('%07o'):format(number):gsub('.', 'c%0 + id, ')
            text = ('SELECT %s id FROM wide WHERE c0 = 1'):format(items)
        end
        assert(#sql(text, {}, options).rows == 1, text)
    end
    collectgarbage()
"""


@pytest.mark.soak
@pytest.mark.timeout(3600)
def test_a_million_different_texts_do_not_grow_the_process(factory):
    cluster = factory.cluster(2).start().wait_balanced()
    db = cluster[0]
    db.sql(f"CREATE TABLE wide (id INT PRIMARY KEY, {', '.join(f'c{n} INT' for n in range(8))})")
    db.sql("CREATE INDEX ON wide (c0)")
    db.call("crud.insert_many", "wide", [[key] * 9 for key in range(10)])

    def sizes_after(first, last):
        for start in range(first, last, 2000):
            db.eval(DIFFERENT_TEXTS, start, start + 1999)
        return [instance.resident_bytes() for instance in cluster]

    # The first fifth fills the caches.
    full = sizes_after(0, 200_000)
    growth = [after - before for before, after in zip(full, sizes_after(200_000, 1_000_000), strict=True)]
    assert max(growth) < 16 * MIB, growth
