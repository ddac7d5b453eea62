"""System tables: their contents, who can see which rows, and that they are read-only."""

import concurrent.futures

import pytest
import tarantool

from harness import wait_until
from harness.users import PASSWORD, login, sql

OWN = [
    "instance",
    "replicaset",
    "tier",
    "bucket",
    "move",
    "table",
    "column",
    "index",
    "foreign_key",
    "view",
    "sequence",
    "routine",
    "user",
    "membership",
    "privilege",
    "setting",
]
STANDARD = [
    "schemata",
    "tables",
    "columns",
    "views",
    "table_constraints",
    "key_column_usage",
    "referential_constraints",
    "constraint_column_usage",
    "check_constraints",
    "sequences",
    "routines",
    "parameters",
    "table_privileges",
    "applicable_roles",
]


@pytest.fixture(scope="module")
def shop(cluster):
    admin = cluster[0]
    admin.sql(
        "CREATE TABLE goods (id INT PRIMARY KEY, name VARCHAR(20) NOT NULL DEFAULT 'it''s', price DECIMAL(8,2),"
        " CHECK (price > 0)) DISTRIBUTED BY (id)"
    )
    admin.sql("CREATE UNIQUE INDEX by_name ON goods (id, name)")
    admin.sql("CREATE TABLE stock (id INT PRIMARY KEY REFERENCES goods)")
    admin.sql("CREATE VIEW cheap AS SELECT id FROM goods WHERE price < 1")
    admin.sql("CREATE SEQUENCE numbers START 5")
    admin.sql(
        "CREATE PROCEDURE clean(least DECIMAL(8,2) DEFAULT 1) LANGUAGE sql AS 'DELETE FROM goods WHERE price < least'"
    )
    admin.sql("CREATE USER ann PASSWORD ?", PASSWORD)
    admin.sql("CREATE ROLE readers")
    admin.sql("GRANT readers TO ann WITH ADMIN OPTION")
    admin.sql("GRANT SELECT ON goods TO readers WITH GRANT OPTION")
    return cluster


def test_every_system_table_is_readable_by_any_user_on_any_instance(shop):
    for instance in shop:
        ann = login(instance, "ann")
        for name in [f"_pico_{own}" for own in OWN] + [f"information_schema.{standard}" for standard in STANDARD]:
            rows = sql(ann, f"SELECT * FROM {name}")
            assert rows or name == "_pico_move", name
            assert sql(ann, f"SELECT count(*) FROM {name}") == [[len(rows)]]


def test_system_tables_describe_the_schema_and_topology(shop):
    one = shop[1]
    assert one.sql("SELECT name, type, is_nullable, default_value FROM _pico_column WHERE table_name = 'goods'") == [
        ["id", "integer", False, None],
        ["name", "varchar(20)", False, "'it''s'"],
        ["price", "decimal(8,2)", True, None],
    ]
    assert one.sql("SELECT name, columns, is_unique FROM _pico_index WHERE table_name = 'goods' ORDER BY name") == [
        ["by_name", "id, name", True],
        ["primary", "id", True],
    ]
    assert one.sql("SELECT column_name, data_type FROM information_schema.columns WHERE ordinal_position = 3") == [
        ["price", "numeric"]
    ]
    assert one.sql(
        "SELECT DISTINCT data_type, numeric_precision, numeric_scale FROM information_schema.columns"
        " WHERE data_type = 'integer'"
    ) == [["integer", 32, 0]]
    assert one.sql(
        "SELECT c.constraint_type, k.column_name FROM information_schema.table_constraints c"
        " JOIN information_schema.key_column_usage k USING (constraint_name) WHERE k.table_name = 'goods' ORDER BY 1, 2"
    ) == [["PRIMARY KEY", "id"], ["UNIQUE", "id"], ["UNIQUE", "name"]]
    one.sql("GRANT SELECT ON goods TO PUBLIC")
    assert one.sql(
        "SELECT grantee, count(*), min(is_grantable) FROM information_schema.table_privileges"
        " WHERE table_name = 'goods' GROUP BY 1 ORDER BY lower(grantee)"
    ) == [["admin", 5, "YES"], ["PUBLIC", 1, "NO"], ["readers", 1, "YES"]]
    one.sql("REVOKE SELECT ON goods FROM PUBLIC")
    assert one.sql("SELECT sum(buckets) = (SELECT bucket_count FROM _pico_tier) FROM _pico_replicaset") == [[True]]
    assert len(one.sql("SELECT i.name FROM _pico_instance i JOIN _pico_replicaset r ON r.master = i.name")) == 2


def test_routine_bodies_are_visible_only_with_the_execute_privilege(shop):
    ann = login(shop[2], "ann")
    assert sql(ann, "SELECT name, body FROM _pico_routine") == [["clean", None]]
    shop[0].sql("GRANT EXECUTE ON PROCEDURE clean TO ann")
    assert sql(ann, "SELECT routine_definition FROM information_schema.routines") == [
        ["DELETE FROM goods WHERE price < least"]
    ]


def test_system_tables_can_be_used_in_joins_and_views(shop):
    admin = shop[0]
    admin.sql("INSERT INTO goods (id, price) VALUES (1, 2), (2, 3)")
    assert admin.sql(
        "SELECT count(*) FROM goods g JOIN _pico_column c ON c.position = g.id AND c.table_name = 'goods'"
    ) == [[2]]
    admin.sql("CREATE VIEW masters AS SELECT master FROM _pico_replicaset")
    assert len(admin.sql("SELECT * FROM masters")) == 2
    admin.sql("DROP VIEW masters")


@pytest.mark.parametrize(
    ("text", "named"),
    [
        ("INSERT INTO _pico_user VALUES (1, 'x', true)", "only be read"),
        ("DELETE FROM _pico_table", "only be read"),
        ("UPDATE _pico_setting SET value = '1'", "only be read"),
        ("DROP TABLE _pico_table", "only be read"),
        ("CREATE TABLE _pico_mine (id INT PRIMARY KEY)", "reserved for the system"),
        ("ALTER TABLE goods RENAME TO _pico_goods", "reserved for the system"),
        ("CREATE VIEW _pico_v AS SELECT 1 AS a", "reserved for the system"),
        ("SELECT * FROM information_schema.goods", "does not exist"),
        ("SELECT * FROM _pico_users", "does not exist"),
    ],
)
def test_system_tables_are_read_only_and_their_names_are_reserved(shop, text, named):
    with pytest.raises(tarantool.error.DatabaseError) as raised:
        shop[0].sql(text)
    assert named in raised.value.args[1], raised.value.args


def test_running_statements_are_visible_to_their_users_and_to_monitors(cluster):
    admin = cluster[0]
    admin.sql("CREATE USER watcher PASSWORD 'a good password'")
    admin.sql("CREATE PROCEDURE linger() LANGUAGE lua AS $$ require('fiber').channel():get() $$")
    watcher = cluster[1].connect("watcher", "a good password")
    query = "SELECT instance, user_name, text FROM _pico_query WHERE seconds >= 0 ORDER BY instance"
    own = ["i2", "watcher", query]
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        call = pool.submit(cluster[2].sql, "CALL linger()")
        [[running]] = wait_until(lambda: admin.sql("SELECT id FROM _pico_query WHERE instance = 'i3'"), "the call")
        assert watcher.call("picodata.sql", (query,))[0]["rows"] == [own]
        admin.sql("GRANT pg_monitor TO watcher")
        assert watcher.call("picodata.sql", (query,))[0]["rows"] == [own, ["i3", "admin", "CALL linger()"]]
        assert admin.call("cancel", running) and call.exception()
