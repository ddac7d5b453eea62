"""`picodata.crud`, `picodata.call` and `picodata.bucket_id`, called on every instance over IPROTO."""

import itertools
from decimal import Decimal

import pytest

from harness import wait_until
from harness.errors import error_of, expect_error
from harness.instance import TARANTOOL

UNSUPPORTED = 20004
VALUE_OUT_OF_RANGE = 20110
LIMIT_EXCEEDED = 20200

_names = itertools.count(1)


@pytest.fixture(params=["memtx", "vinyl"])
def table(cluster, request):
    """A fresh sharded table (id, name, stock)."""
    name = f"t{next(_names)}"
    columns = [["id", "int"], ["name", "text"], {"name": "stock", "type": "int", "nullable": True}]
    options = {"name": name, "columns": columns, "primary_key": ["id"], "engine": request.param}
    assert cluster[0].call("create_table", options) is True
    return name


def rows(instance, function, *args):
    """Calls a function and returns the rows of its result."""
    return instance.call(function, *args)["rows"]


def test_a_row_written_through_one_instance_is_read_through_all(cluster, table):
    for i, instance in enumerate(cluster):
        instance.call("crud.insert", table, [i, f"name {i}", i * 10])
    for instance in cluster:
        for i in range(len(cluster)):
            assert rows(instance, "crud.get", table, i) == [[i, f"name {i}", i * 10]]
        assert rows(instance, "crud.get", table, 99) == []


def test_insert_refuses_a_duplicate_key(cluster, table):
    cluster[0].call("crud.insert", table, [1, "a", 1])
    for instance in cluster:
        code, message = error_of(instance.call, "crud.insert", table, [1, "b", 2])
        assert code == 20109, message
    assert rows(cluster[0], "crud.get", table, 1) == [[1, "a", 1]]


def test_replace_update_upsert_and_delete_change_rows(cluster, table):
    a, b, c, d = cluster
    a.call("crud.replace", table, [1, "a", 1])
    b.call("crud.replace", table, [1, "b", 2])
    assert rows(c, "crud.update", table, 1, [["+", "stock", 5], ["=", "name", "c"]]) == [[1, "c", 7]]
    assert rows(c, "crud.update", table, 2, [["+", "stock", 5]]) == []
    d.call("crud.upsert", table, [1, "new", 0], [["-", "stock", 7]])
    d.call("crud.upsert", table, [2, "new", 3], [["-", "stock", 7]])
    assert rows(a, "crud.get", table, 1) == [[1, "c", 0]]
    assert rows(a, "crud.get", table, 2) == [[2, "new", 3]]
    assert rows(b, "crud.delete", table, 1) == [[1, "c", 0]]
    assert rows(b, "crud.delete", table, 1) == []
    assert rows(a, "crud.get", table, 1) == []


@pytest.mark.skipif(TARANTOOL < (3,), reason="earlier versions change a column once")
def test_two_additions_to_one_column_both_apply(cluster, table):
    cluster[0].call("crud.insert", table, [1, "a", 1])
    assert rows(cluster[0], "crud.update", table, 1, [["+", "stock", 1], ["+", "stock", 1]]) == [[1, "a", 3]]


@pytest.mark.skipif(TARANTOOL >= (3,), reason="it applies both")
def test_two_additions_to_one_column_are_an_invalid_argument(cluster, table):
    twice = [["+", "stock", 1], ["+", "stock", 1]]
    cluster[0].call("crud.upsert", table, [1, "a", 1], twice)
    assert "updated twice" in expect_error("ARGUMENT", cluster[0].call, "crud.update", table, 1, twice)
    assert rows(cluster[0], "crud.get", table, 1) == [[1, "a", 1]]


def test_a_result_names_its_columns(cluster, table):
    result = cluster[0].call("crud.insert_object", table, {"name": "a", "id": 1})
    names = [(column["name"], column["type"]) for column in result["metadata"]]
    assert names == [("id", "integer"), ("name", "text"), ("stock", "integer")]
    assert result["rows"] == [[1, "a", None]]
    result = cluster[1].call("crud.get", table, 1, {"fields": ["name", "id"]})
    assert [column["name"] for column in result["metadata"]] == ["name", "id"]
    assert result["rows"] == [["a", 1]]
    assert cluster[2].call("crud.replace", table, [1, "b", 1], {"noreturn": True}) is None


def test_batch_functions_write_all_rows(cluster, table):
    many = [[i, f"n{i % 7}", i] for i in range(1000)]
    assert rows(cluster[0], "crud.insert_many", table, many) == many
    for instance in cluster:
        assert instance.call("crud.count", table, []) == 1000
        assert instance.call("crud.count", table, [["==", "name", "n3"]]) == len([r for r in many if r[1] == "n3"])
    cluster[1].call("crud.replace_many", table, [[i, "new", -1] for i in range(500, 1500)])
    assert cluster[2].call("crud.count", table, []) == 1500
    assert cluster[3].call("crud.count", table, [["==", "stock", -1]]) == 1000
    cluster[3].call("crud.upsert_many", table, [[[i, "ups", 0], [["=", "stock", 7]]] for i in (1, 5000)])
    assert rows(cluster[0], "crud.get", table, 1) == [[1, "n1", 7]]
    assert rows(cluster[0], "crud.get", table, 5000) == [[5000, "ups", 0]]


def test_a_batch_reports_failed_rows_and_writes_the_others(cluster, table):
    cluster[0].call("crud.insert", table, [2, "there", 0])
    many = [[i, "new", i] for i in range(1, 101)]
    code, message = error_of(cluster[1].call, "crud.insert_many", table, many)
    assert code == 20109 and message.startswith("1 of 100 rows were not written: row 2: "), message
    assert cluster[2].call("crud.count", table, []) == 100
    code, message = error_of(cluster[1].call, "crud.insert_many", table, [[200, "a", 0], [201, None, 0]])
    assert code == 20108 and message.startswith("row 2: "), message
    assert cluster[2].call("crud.count", table, []) == 100
    options = {"rollback_on_error": True}
    more = [[i, "new", i] for i in range(100, 200)]
    code, message = error_of(cluster[1].call, "crud.insert_many", table, more, options)
    assert code == 20109 and "not written, because another row failed" in message, message
    assert cluster[2].call("crud.count", table, []) < 199


def test_select_orders_and_limits(cluster, table):
    cluster[0].call("crud.insert_many", table, [[i, "x", i % 10] for i in range(200)])
    for instance in cluster:
        page = rows(instance, "crud.select", table, [[">=", "id", 50]], {"first": 5})
        assert page == [[i, "x", i % 10] for i in range(50, 55)]
        page = rows(instance, "crud.select", table, [[">=", "id", 50]], {"first": 5, "after": page[-1]})
        assert [row[0] for row in page] == list(range(55, 60))
        page = rows(instance, "crud.select", table, [[">=", "id", 50]], {"first": -3, "after": page[0]})
        assert [row[0] for row in page] == [52, 53, 54]
        found = rows(instance, "crud.select", table, [["==", "stock", 3], ["<", "id", 40]])
        assert found == [[i, "x", 3] for i in (33, 23, 13, 3)]
        assert rows(instance, "crud.min", table)[0][0] == 0
        assert rows(instance, "crud.max", table)[0][0] == 199


def test_select_by_a_secondary_index_orders_and_paginates(cluster, table):
    cluster[0].call("create_index", table, {"name": f"{table}_stock", "columns": ["stock"]})
    cluster[0].call("crud.insert_many", table, [[i, "x", i % 5] for i in range(100)])
    for instance in cluster:
        found = []
        while page := rows(
            instance,
            "crud.select",
            table,
            [["<=", "stock", 3]],
            {"first": 7, **({"after": found[-1]} if found else {})},
        ):
            found += page
        assert sorted(found) == sorted([i, "x", i % 5] for i in range(100) if i % 5 <= 3)
        assert [row[2] for row in found] == sorted((row[2] for row in found), reverse=True)
        assert rows(instance, "crud.max", table, f"{table}_stock", {"fields": ["stock"]}) == [[4]]


def test_search_values_are_not_rounded_to_the_column_type(cluster):
    a, b, c, d = cluster
    a.sql("CREATE TABLE price (id INT PRIMARY KEY, eur DECIMAL(10, 2))")
    a.sql("CREATE INDEX price_eur ON price (eur)")
    a.call("crud.insert_many", "price", [[i, f"{i}.01"] for i in range(1, 6)])
    eur = [Decimal(f"{i}.01") for i in range(1, 6)]
    for function, args in [("get", []), ("delete", []), ("update", [[["=", "eur", 99]]])]:
        assert rows(b, f"crud.{function}", "price", 4.6, *args) == []
    assert rows(c, "crud.select", "price", [[">=", "id", 0]]) == [[i + 1, eur[i]] for i in range(5)]
    for conditions, ids in [
        ([[">", "eur", Decimal("2.005")]], [2, 3, 4, 5]),
        ([["<", "eur", Decimal("3.014")]], [3, 2, 1]),
        ([["==", "eur", Decimal("3.014")]], []),
        ([["==", "eur", "3.01"]], [3]),
        ([["==", "id", 3.4]], []),
        ([[">", "id", 3.4], ["<=", "id", 1e11]], [4, 5]),
        ([["<", "id", 10**11]], [5, 4, 3, 2, 1]),
    ]:
        assert [row[0] for row in rows(d, "crud.select", "price", conditions)] == ids, conditions
        assert d.call("crud.count", "price", conditions) == len(ids), conditions
    # A written value, however, is rounded.
    assert rows(a, "crud.insert", "price", [6.4, 1.006]) == [[6, Decimal("1.01")]]
    assert error_of(a.call, "bucket_id", "price", 4.6).code == VALUE_OUT_OF_RANGE


def test_arguments_accepted_by_tarantool_crud_are_accepted(cluster):
    a, b, c, d = cluster
    a.sql("CREATE TABLE taken (id INT PRIMARY KEY, name TEXT, data JSON)")
    a.sql("CREATE INDEX taken_name ON taken (name)")
    assert rows(a, "crud.insert", "taken", [1, "x", {"a": [1, None]}]) == [[1, "x", '{"a":[1,null]}']]
    options = {"skip_nullability_check_on_flatten": True}
    a.call("crud.insert_object", "taken", {"id": 2, "data": [1.5, "b"]}, options)
    find = "return require('picodata').crud.select('taken', {{'==', 'name', %s}}).rows"
    # Lua drops a nil, and a condition without a value matches every row.
    assert [row[0] for row in b.eval(find % "nil")[0]] == [2, 1]
    assert [row[0] for row in b.eval(find % "box.NULL")[0]] == [2]
    assert rows(c, "crud.max", "taken", 0)[0][0] == 2
    assert rows(c, "crud.max", "taken", 1)[0][0] == 1
    result = d.call("crud.select", "taken", None, {"fields": ["name", "id"]})
    cut = d.call("crud.cut_rows", result["rows"], result["metadata"], ["name"])
    assert (cut["metadata"], cut["rows"]) == ([{"name": "name", "type": "text"}], [["x"], [None]])
    assert len(rows(d, "crud.select", "taken", None, {"bucket_id": 1})) == 2, "the option is ignored"
    assert d.call("crud.count", "taken", None, {"bucket_id": 1}) == 2


def test_pagination_works_with_the_fields_option(cluster, table):
    cluster[0].call("crud.insert_many", table, [[i, f"n{i % 7}", i % 3] for i in range(60)])
    cluster[0].call("create_index", table, {"name": f"{table}_stock", "columns": ["stock"]})
    for instance in cluster:
        options, found = {"fields": ["stock", "id"], "first": 7}, []
        while page := rows(instance, "crud.select", table, [[">=", "stock", 0]], options):
            found += page
            options["after"] = page[-1]
        assert sorted(found) == sorted([i % 3, i] for i in range(60))
        options = {"fields": ["name"], "after": ["n1"]}
        code, message = error_of(instance.call, "crud.select", table, None, options)
        assert code == 20002 and '"id"' in message


def test_return_errors_puts_failed_rows_in_the_result(cluster, table):
    cluster[0].call("crud.insert", table, [2, "there", 0])
    many = [[i, "new", i] for i in range(1, 101)]
    result = cluster[1].call("crud.insert_many", table, many, {"return_errors": True})
    assert result["rows"] == [row for row in many if row[0] != 2]
    assert [(error["row"], error["code"]) for error in result["errors"]] == [(2, 20109)]
    result = cluster[2].call("crud.replace_many", table, many, {"return_errors": True, "noreturn": True})
    assert (result["rows"], result["errors"]) == ([], [])


def test_upsert_many_on_a_global_table_reports_failed_rows(cluster):
    cluster[0].sql("CREATE TABLE small (id INT PRIMARY KEY, n SMALLINT) DISTRIBUTED GLOBALLY")
    cluster[0].call("crud.insert", "small", [2, 30_000])
    upserts = [[[i, 1], [["+", "n", 30_000]]] for i in (1, 2, 3)]
    code, message = error_of(cluster[1].call, "crud.upsert_many", "small", upserts)
    assert code == VALUE_OUT_OF_RANGE and message.startswith("1 of 3 rows were not written: row 2: "), message
    assert rows(cluster[1], "crud.select", "small") == [[1, 1], [2, 30_000], [3, 1]]
    options = {"rollback_on_error": True}
    assert error_of(cluster[1].call, "crud.upsert_many", "small", upserts, options).code == UNSUPPORTED


def test_global_tables_are_written_everywhere(cluster):
    name = f"t{next(_names)}"
    nullable = [
        {"name": "name", "type": "text", "nullable": True},
        {"name": "stock", "type": "smallint", "nullable": True},
    ]
    options = {"name": name, "columns": [["id", "int"], *nullable], "primary_key": ["id"], "distribution": "global"}
    cluster[0].call("create_table", options)
    a, b, c, d = cluster
    a.call("crud.insert", name, [1, "a", 1])
    assert error_of(b.call, "crud.insert", name, [1, "b", 1]).code == 20109
    assert rows(c, "crud.update", name, 1, [["+", "stock", 4]]) == [[1, "a", 5]]
    assert error_of(c.call, "crud.update", name, 1, [["+", "stock", 40_000]]).code == 20110
    d.call("crud.upsert", name, [2, "d", 2], [["+", "stock", 1]])
    d.call("crud.upsert", name, [2, "d", 2], [["+", "stock", 1]])
    for instance in cluster:
        wait_until(
            lambda instance=instance: (
                rows(instance, "crud.select", name, [[">=", "id", 0]]) == [[1, "a", 5], [2, "d", 3]]
            ),
            "the rows to arrive",
        )
    assert rows(b, "crud.delete", name, 1) == [[1, "a", 5]]
    wait_until(lambda: a.call("crud.count", name, []) == 1, "the row to go")


def test_each_row_is_stored_on_exactly_one_replicaset(cluster, table):
    cluster[0].call("crud.insert_many", table, [[i, "x", 0] for i in range(300)])
    status = cluster[0].status()
    counts = []
    for replicaset in status["replicasets"]:
        master = cluster.by_name(replicaset["master"])
        counts.append(master.eval(f"return box.space['{table}']:count()")[0])
    assert sum(counts) == 300
    assert all(count > 50 for count in counts)


def test_bucket_ids_agree_everywhere(cluster, table):
    for key in range(50):
        buckets = {instance.call("bucket_id", table, key) for instance in cluster}
        assert len(buckets) == 1
        assert 1 <= buckets.pop() <= 3000


def test_call_runs_on_the_master_that_owns_the_key(cluster, table):
    for instance in cluster:
        instance.eval("function where_am_i(greeting) return greeting .. ' from ' .. box.info.uuid end")
    masters = set()
    for key in range(40):
        results = {instance.call("call", table, key, "write", "where_am_i", ["hello"]) for instance in cluster}
        assert len(results) == 1, results
        masters |= results
    assert len(masters) == 2
    code, message = error_of(cluster[0].call, "call", table, 1, "write", "no_such_procedure", [])
    assert "no_such_procedure" in message
    for instance in cluster:
        instance.eval("function fails() error('on purpose') end")
    code, message = error_of(cluster[0].call, "call", table, 1, "write", "fails", [])
    assert code == 20402 and "on purpose" in message
    for instance in cluster:
        instance.eval("function passes_on(name) require('picodata').crud.get(name, 1) end")
    # A picodata error keeps its code.
    assert error_of(cluster[0].call, "call", table, 1, "write", "passes_on", ["nothing"]).code == 20101


@pytest.mark.parametrize(
    "args, code, words",
    [
        (["crud.insert", "{t}", [1, None, 0]], 20108, ["name"]),
        (["crud.insert", "{t}", [None, "a", 0]], 20108, ["id"]),
        (["crud.insert", "{t}", ["one", "a", 0]], 20107, ["integer"]),
        (["crud.insert", "{t}", [1 << 40, "a", 0]], 20110, []),
        (["crud.insert", "{t}", [1]], 20002, []),
        (["crud.insert", "{t}", [1, "a", 0, 5]], 20002, []),
        (["crud.insert", "nowhere", [1]], 20101, ["nowhere"]),
        (["crud.get", "{t}", [1, 2]], 20002, []),
        (["crud.get", "{t}", "x"], 20107, []),
        (["crud.update", "{t}", 1, [["+", "stok", 1]]], 20102, ["stok", "stock"]),
        (["crud.update", "{t}", 1, [["?", "stock", 1]]], 20002, []),
        (["crud.update", "{t}", 1, [["=", "id", 2]]], 20002, ["id"]),
        (["crud.select", "{t}", [["~", "id", 2]]], 20002, []),
        (["crud.insert"], 20002, []),
        (["crud.insert", 5, 6], 20002, []),
        (["crud.get", "{t}", 1, {"tiemout": 1}], 20002, ["tiemout", "timeout"]),
        (["crud.update", "{t}", 1, [["!", "stock", 2]]], 20004, []),
        (["crud.insert_many", "{t}", []], 20002, []),
        (["crud.insert_object", "{t}", {"id": 1, "nam": "a"}], 20102, ["nam", "name"]),
        (["crud.select", "{t}", [["=", "id", 1]], {"first": -1}], 20002, ["after"]),
        (["crud.select", "{t}", [["=", "stok", 1]]], 20102, ["stock"]),
        (["crud.max", "{t}", "by_stock"], 20103, ["by_stock"]),
        (["call", "{t}", 1, "maybe", "f", []], 20002, ["maybe"]),
        (["bucket_id", "nowhere", 1], 20101, []),
    ],
)
def test_bad_input_is_refused(cluster, table, args, code, words):
    function, *args = [a.replace("{t}", table) if isinstance(a, str) else a for a in args]
    for instance in cluster:
        found, message = error_of(instance.call, function, *args)
        assert found == code, message
        for word in words:
            assert word in message
        assert instance.call("crud.count", table, []) == 0


@pytest.mark.parametrize(
    ("column", "words"),
    [
        ({"name": "a", "type": "int", "default": 1}, ["default", "nullable"]),
        ({"name": "a"}, ["type"]),
        (["a"], ["2"]),
        ("a", ["{name=, type=, nullable=}"]),
        ({"name": "a", "type": "int", "nullable": "yes"}, ["create_table"]),
    ],
)
def test_create_table_refuses_an_invalid_column_definition(cluster, column, words):
    options = {"name": "described", "columns": [column], "primary_key": ["a"]}
    error = error_of(cluster[0].call, "create_table", options)
    assert error[0] == 20002 and all(word in error[1] for word in words), error


def test_a_row_above_the_tuple_size_limit_is_refused(cluster, table):
    for instance in cluster:
        code, message = error_of(instance.call, "crud.insert", table, [1, "x" * (2 << 20), 0])
        assert code == LIMIT_EXCEEDED, message
        code, message = error_of(instance.sql, f"INSERT INTO {table} VALUES (1, ?, 0)", "x" * (2 << 20))
        assert code == LIMIT_EXCEEDED, message
        assert instance.call("crud.count", table, []) == 0


@pytest.mark.sampled(every=2)
def test_a_select_above_the_result_size_limit_is_refused(cluster, table):
    # Each select reads over 100 MB, which can outlast the default timeout on a busy machine.
    slow = {"timeout": 60}
    for first in range(0, 160, 16):
        batch = [[i, "x" * 900_000, 0] for i in range(first, first + 16)]
        cluster[0].call("crud.insert_many", table, batch, {"noreturn": True, **slow})
    for instance in cluster:
        code, message = error_of(instance.call, "crud.select", table, [], slow)
        assert code == LIMIT_EXCEEDED and "first" in message, message
        assert len(instance.call("crud.select", table, [], {"first": 3, **slow})["rows"]) == 3
    cluster[0].call("crud.truncate", table, slow)


@pytest.mark.no_errors
def test_writes_continue_when_a_replica_dies(factory):
    cluster = factory.cluster(4, replication_factor=2).start()
    cluster[0].call("create_table", {"name": "t", "columns": [["id", "int"], ["v", "int"]], "primary_key": ["id"]})
    masters = {r["master"] for r in cluster[0].status()["replicasets"]}
    replica = next(i for i in cluster if i.name not in masters and i is not cluster.leader())
    replica.kill()
    gateway = next(i for i in cluster if i.is_running())
    for i in range(100):
        gateway.call("crud.replace", "t", [i, i], {"timeout": 30})
    assert gateway.call("crud.count", "t", []) == 100
    replica.start()
    cluster.wait_ready()
    assert replica.call("crud.count", "t", []) == 100


@pytest.mark.slow
def test_every_key_is_found_by_every_access_path(cluster):
    cluster[0].sql("CREATE TABLE every_key (id BIGINT PRIMARY KEY, v INT)")
    keys = list(range(1000))
    for instance, ids in ((cluster[0], keys[:500]), (cluster[1], keys[500:])):
        instance.call("crud.insert_many", "every_key", [[i, i] for i in ids[::2]])
        for i in ids[1::2]:
            instance.sql("INSERT INTO every_key VALUES (?, ?)", i, i)
    ways = {
        "crud.get": lambda i: cluster[2].call("crud.get", "every_key", i)["rows"],
        "a point statement": lambda i: cluster[2].sql("SELECT * FROM every_key WHERE id = ?", i),
        "the engine": lambda i: cluster[2].sql("SELECT * FROM every_key WHERE id = ? OR id = -1", i),
        "an update": lambda i: [[i, i]] * cluster[2].sql("UPDATE every_key SET v = ? WHERE id = ?", i, i),
    }
    for way, find in ways.items():
        assert [i for i in keys if find(i) != [[i, i]]] == [], way
    # User Lua code must be able to look up each tuple by the key fields that it reads from the space.
    unseen = """
        local unseen = 0
        for _, tuple in box.space.every_key:pairs() do
            if box.space.every_key:get({tuple[1], tuple[2]}) == nil then
                unseen = unseen + 1
            end
        end
        return unseen
    """
    assert [instance.eval(unseen)[0] for instance in cluster] == [0] * len(cluster)
