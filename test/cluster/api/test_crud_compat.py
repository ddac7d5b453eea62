"""With the option `compat`, `crud.*` behaves as tarantool/crud does, and reads can go to replicas."""

import base64
import decimal
import functools
import itertools
import uuid

import pytest
import tarantool
from tarantool.error import CrudModuleError, CrudModuleManyError

from harness import PASSWORD, lua, wait_until
from harness.errors import error_of
from harness.programs import deploy
from harness.users import ACCESS_DENIED, login
from harness.users import PASSWORD as USER_PASSWORD

NO_SUCH_PROCEDURE, DUPLICATE_KEY = 33, 20109
CUSTOMERS = [("id", "unsigned"), ("bucket_id", "unsigned"), ("name", "string"), ("age", "number")]
METADATA = [{"name": name, "type": kind} for name, kind in CUSTOMERS]
NAMES = (f"space_{number}" for number in itertools.count())
CREATE_SPACE = """
local statements, notes = assert(require('picodata.compat.space_ddl').statements({}))
for _, statement in ipairs(statements) do require('picodata').sql(statement) end
return notes
"""
# Replicated rows pass through this trigger, so the name in a result tells who has served it.
MARK_ROWS = """
local space, name = box.space[...], select(2, ...)
space:before_replace(function(_, new) return new and new:update({{'=', 3, name}}) end)
"""


@pytest.fixture(scope="module")
def cluster(shared_factory):
    cluster = shared_factory.cluster(4, replication_factor=2, compat=["crud"]).start().wait_balanced()
    cluster[0].call("balance", "off")
    cluster.wait_in_sync()
    return cluster


@pytest.fixture(scope="module")
def one(cluster):
    return cluster[0]


@pytest.fixture(scope="module")
def db(one):
    connection = tarantool.Connection(one.host, one.port, user="admin", password=PASSWORD, fetch_schema=False)
    yield connection
    connection.close()


def create_space(instance, fields, *indexes, **more):
    """Creates the table of a space whose first field is its key. An index is its name and its field numbers."""
    name = more.pop("name", None) or next(NAMES)
    unique = more.pop("unique", ())
    definition = {
        "name": name,
        "format": [{"name": field, "type": kind, "is_nullable": bool(rest) or None} for field, kind, *rest in fields],
        "indexes": [
            {"name": index, "unique": index in ("pk", *unique), "parts": [{"fieldno": it} for it in parts]}
            for index, *parts in (("pk", 1), *indexes)
        ],
        **more,
    }
    instance.eval(CREATE_SPACE.format(lua(definition)))
    return name


@pytest.fixture(scope="module")
def people(one, db):
    """A space that tests only read, in which many rows have the same age."""
    name = create_space(one, CUSTOMERS, ("bucket_id", 2), ("age", 4))
    db.crud_insert_many(name, [[key, None, f"n{key}", key % 3] for key in range(1, 21)])
    return name


@pytest.fixture(scope="module")
def customers(one):
    """A space in which each test uses keys of its own."""
    return create_space(one, CUSTOMERS)


def failure(action, *args):
    with pytest.raises(CrudModuleError) as raised:
        action(*args)
    return raised.value.extra_info_error


def keys(result):
    return [row[0] for row in result.rows]


def test_every_crud_method_of_the_python_connector_works(one, db):
    space, used = create_space(one, CUSTOMERS, ("bucket_id", 2), ("age", 4)), set()

    def call(method, *args):
        used.add(f"crud_{method}")
        return getattr(db, f"crud_{method}")(*args)

    def person(key):
        return {"id": key, "name": "Bo", "age": key}

    older = [["+", "age", 1]]
    one.eval("crud.cfg{stats = true, stats_driver = 'local'}")
    inserted = call("insert", space, [1, None, "Ann", 23])
    assert (inserted.rows, inserted.metadata) == ([[1, 477, "Ann", 23]], METADATA)
    objects = call("unflatten_rows", inserted.rows, inserted.metadata)
    assert objects == [{"id": 1, "bucket_id": 477, "name": "Ann", "age": 23}]
    assert call("insert_object", space, person(2)).rows == [[2, 401, "Bo", 2]]
    assert call("insert_many", space, [[3, None, "Cy", 3]]).rows == [[3, 2804, "Cy", 3]]
    assert keys(call("insert_object_many", space, [person(4), person(5)])) == [4, 5]
    assert call("replace", space, [1, None, "Ann", 24.5]).rows == [[1, 477, "Ann", 24.5]]
    assert keys(call("replace_object", space, person(6))) == [6]
    assert keys(call("replace_many", space, [[7, None, "Di", 7]])) == [7]
    assert keys(call("replace_object_many", space, [person(8)])) == [8]
    assert call("upsert", space, [2, None, "Bo", 0], older).rows == []
    assert call("upsert_object", space, person(2), older).rows == []
    assert call("upsert_many", space, [[[2, None, "Bo", 0], older]]).metadata == METADATA
    assert call("upsert_object_many", space, [[person(2), older], [person(9), older]]).metadata == METADATA
    assert call("update", space, 2, older).rows == call("get", space, 2).rows == [[2, 401, "Bo", 7]]
    assert keys(call("delete", space, 9)) == [9]
    assert keys(call("select", space, [["<=", "age", 7]], {"first": 3})) == [7, 2, 6]
    assert (keys(call("min", space, "age")), keys(call("max", space, "age"))) == ([3], [1])
    assert (call("count", space, [["==", "age", 7]]), call("len", space)) == (2, 8)
    assert call("stats", space).insert["ok"]["count"] == 2
    storages = call("storage_info")
    assert len(storages) == 4 and sum(it["is_master"] for it in storages.values()) == 2
    assert call("truncate", space) is True and db.crud_len(space) == 0
    assert used == {name for name in dir(db) if name.startswith("crud_")}


def test_errors_are_returned_and_mistakes_in_the_call_are_raised(db, customers):
    db.crud_insert(customers, [1, None, "Ann", 1])
    duplicate = failure(db.crud_insert, customers, [1, None, "Ann", 1])
    assert (duplicate.class_name, duplicate.code) == ("InsertError", DUPLICATE_KEY)
    assert duplicate.str.startswith("InsertError: Duplicate key exists")
    assert failure(db.crud_get, "nowhere", 1).err == 'Space "nowhere" doesn\'t exist'
    for row, message in (
        ([1.5, None, "Ann", 1], "expected unsigned"),
        ([2, None, 5, 1], "expected string"),
        ([2, None, "Ann", 2**53 + 1], "does not fit"),
        ([2, 3001, "Ann", 1], "expected 1 to 3000"),
        ([2, None, "Ann", 1, "more"], "no field 5"),
    ):
        assert message in failure(db.crud_insert, customers, row).err
    assert "opts.timeuot" in error_of(db.crud_get, customers, 1, {"timeuot": 1}).message


def test_a_map_is_not_read_as_an_empty_array(db, people):
    for conditions in ([["==", "id", {"id": 1}]], [["==", "name", {"a": 1}]], {"id": 1}):
        assert "parse conditions" in db.call("crud.select", people, conditions)[1]["err"]
    for operations in ({"name": "Bo"}, [["=", "name"]]):
        assert "must be an array" in db.call("crud.update", people, 1, operations)[1]["err"]
    assert "array expected" in error_of(db.crud_get, people, 1, {"fields": {"name": True}}).message


def test_limits_may_be_infinite(db, people):
    options = dict.fromkeys(("timeout", "request_timeout", "batch_size", "first"), float("inf"))
    assert keys(db.crud_select(people, [[">", "id", 18]], options)) == [19, 20]


def test_only_the_compatible_module_refuses_odd_values_of_read_options(one, db, people):
    assert "'read' or 'write'" in failure(db.crud_get, people, 1, {"mode": "rw"}).err
    odd = {"mode": "rw", "prefer_replica": 1, "balance": "yes", "request_timeout": -1}
    assert one.call("crud.get", people, [1, 477], odd)["rows"] == [[1, 477, "n1", 1]]


def test_a_value_that_its_column_refuses_fails_only_its_own_tuple(one, db):
    one.sql("CREATE TABLE codes (id INT PRIMARY KEY, code VARCHAR(2))")
    refused = [2, 3, 7, 10]
    with pytest.raises(CrudModuleManyError) as raised:
        db.crud_insert_many("codes", [[key, "long" if key in refused else "ok"] for key in range(1, 11)])
    assert keys(raised.value.success_list) == keys(db.crud_select("codes")) == [1, 4, 5, 6, 8, 9]
    assert [error.operation_data[0] for error in raised.value.errors_list] == refused
    assert all(error.err.startswith('column "code"') for error in raised.value.errors_list)


def test_new_tuples_of_a_global_table_are_not_reported_as_duplicates(one, db):
    one.sql("CREATE TABLE everywhere (id INT PRIMARY KEY) DISTRIBUTED GLOBALLY")
    db.crud_insert("everywhere", [1])
    for rows, classes in (([[2], [1]], ["NotPerformedError"] * 2), ([[1]], ["InsertManyError"])):
        assert [error["class_name"] for error in db.call("crud.insert_many", "everywhere", rows)[1]] == classes
    assert keys(db.crud_select("everywhere")) == [1]


def test_packed_json_that_nests_too_deep_is_read_as_it_is_stored(one, db):
    one.sql("CREATE TABLE deep (id INT PRIMARY KEY, data JSON)")
    stored = {"$msgpack": base64.b64encode(b"\x91" * 100_000 + b"\x01").decode()}
    one.call("crud.insert", "deep", [1, stored])
    assert db.crud_get("deep", 1).rows == [[1, stored]]


def test_a_chosen_bucket_id_is_part_of_the_key_and_places_the_row(one, db, customers):
    db.crud_insert(customers, [10, None, "Ann", 1], {"bucket_id": 7})
    assert db.crud_get(customers, 10).rows == []
    assert db.crud_get(customers, 10, {"bucket_id": 7}).rows == [[10, 7, "Ann", 1]]
    assert keys(db.crud_select(customers, [["==", "id", 10]], {"force_map_call": True})) == [10]
    assert one.call("bucket_id", customers, [10, 7]) == one.call("bucket_id", customers, [11, 7])


def test_an_update_may_repeat_the_key_but_not_change_it(db, customers):
    [row] = db.crud_insert(customers, [20, None, "Ann", 1]).rows
    operations = [["=", "id", 20], ["=", "bucket_id", row[1]], ["=", -1, 2]]
    assert db.crud_update(customers, 20, operations).rows == [[*row[:3], 2]]
    assert "primary key" in failure(db.crud_update, customers, 20, [["=", "id", 21]]).err


@pytest.mark.parametrize("fields", [None, ["name"]])
def test_pages_follow_the_index_and_then_the_primary_key(db, people, fields):
    expected = [f"n{key}" for key in sorted(range(1, 21), key=lambda key: (key % 3, key))]
    found, options, at = [], {"first": 6, "batch_size": 4, "fields": fields}, 0 if fields else 2
    while page := db.crud_select(people, [[">=", "age", 0]], {**options, "after": found[-1] if found else None}).rows:
        found += page
    assert [row[at] for row in found] == expected
    before = db.crud_select(people, [[">=", "age", 0]], {**options, "first": -6, "after": found[9]})
    assert before.rows == found[3:9]


def test_paging_without_the_bucket_id_passes_each_row_once(one, db):
    space = create_space(one, CUSTOMERS)
    db.crud_insert_many(space, [[key, key, "Ann", 1] for key in range(1, 9)])
    for key in range(1, 8):
        assert db.crud_select(space, [], {"fields": ["id"], "first": 1, "after": [key]}).rows == [[key + 1]]


def test_statistics_count_the_tuples_that_a_search_examines(one, db, people):
    one.eval("crud.cfg{stats = true, stats_driver = 'local'} crud.reset_stats()")
    assert keys(db.crud_select(people, [["==", "age", 0], ["==", "name", "n3"]])) == [3]
    assert keys(db.crud_select(people, [["==", "id", 3]])) == [3]
    assert db.crud_stats(people).select["details"] == {"map_reduces": 1, "tuples_fetched": 2, "tuples_lookup": 7}


def test_pairs_is_an_iterator_of_fun(one, people):
    code = """
        local iterator = crud.pairs(..., {{'>', 'id', 15}}, {use_tomap = true, batch_size = 2})
        return iterator:map(function(object) return object.name end):take(3):totable()
    """
    assert one.eval(code, people) == [["n16", "n17", "n18"]]


def test_pairs_survives_a_new_column_and_notices_a_dropped_one(one, db):
    space = create_space(one, CUSTOMERS)
    db.crud_insert_many(space, [[key, None, "Ann", 1] for key in range(1, 4)])
    code = """
        local space, change = ...
        return crud.pairs(space, nil, {batch_size = 1}):map(function(tuple)
            if tuple[1] == 1 then require('picodata').sql(('ALTER TABLE %s %s'):format(space, change)) end
            return tuple[1]
        end):totable()
    """
    assert one.eval(code, space, "ADD COLUMN note TEXT") == [[1, 2, 3]]
    assert "changed" in error_of(one.eval, code, space, "DROP COLUMN name").message


def test_values_come_back_as_they_were_written(one, db):
    kinds = ["map", "array", "decimal", "uuid", "varbinary", "double", "integer"]
    space = create_space(one, [*CUSTOMERS[:2], ("any", "any"), *((kind, kind, "nullable") for kind in kinds)])
    price, identifier = decimal.Decimal("1.05"), uuid.uuid4()
    for values in (
        ["text", {"a": [0.1 + 0.2, None, {}]}, [], price, identifier, b"\xff\x00", 2.0, -(2**63)],
        [price, {1: identifier}, [{"$msgpack": "AQ=="}, "\0"], None, None, None, None, None],
        [None] * 8,
        [2**64 - 1, {}, [float("inf")], None, None, b"", None, None],
    ):
        db.crud_replace(space, [1, None, *values])
        assert repr(db.crud_get(space, 1).rows[0][2:]) == repr(values)
    assert "digits" in failure(db.crud_update, space, 1, [["=", "decimal", decimal.Decimal("1e-19")]]).err


def test_paths_work_in_conditions_and_updates(one, db):
    space = create_space(one, [*CUSTOMERS[:2], ("data", "map")])
    db.crud_insert_many(space, [[key, None, {"tags": [key]}] for key in range(1, 6)])
    assert db.crud_update(space, 1, [["+", "data.tags[1]", 10]]).rows == [[1, 477, {"tags": [11]}]]
    for key in (2, 6):
        db.crud_upsert(space, [key, None, {"tags": [0]}], [["=", "[3].tags[1]", 12]])
    assert keys(db.crud_select(space, [[">", "data.tags[1]", 4]], {"first": 3, "batch_size": 2})) == [1, 2, 5]
    assert db.crud_count(space, [["<", "data.tags[1]", 4]]) == 2
    assert one.sql(f"SELECT data FROM {space} WHERE id = 1") == [['{"tags":[11]}']]
    add_at_once = """
        local fiber, space, done = require('fiber'), ..., require('fiber').channel(8)
        for _ = 1, 8 do
            fiber.create(function() done:put(select(2, crud.update(space, 6, {{'+', 'data.tags[1]', 1}})) or true) end)
        end
        for _ = 1, 8 do assert(done:get() == true) end
    """
    one.eval(add_at_once, space)
    assert db.crud_get(space, 6).rows[0][2] == {"tags": [8]}


@pytest.mark.parametrize("unique", [(), ("name",)])
def test_a_failed_tuple_affects_only_those_of_its_replicaset(one, db, unique):
    space = create_space(one, CUSTOMERS, ("name", 3), unique=unique)
    owner = "return require('picodata.core').replicaset_of(..., require('msgpack').encode({0, select(2, ...)}))"
    other = next(it for it in range(2, 3000) if one.eval(owner, space, it) != one.eval(owner, space, 1))
    db.crud_insert_many(space, [[2, 1, "taken", 0], [4, 1, "taken too", 0]])
    duplicate, skipped, undone = "Duplicate key exists", "was not performed", "was rollback"
    for options, written, failed in (
        ({"rollback_on_error": True}, [5], {2: duplicate, 4: duplicate, 1: undone, 3: undone}),
        ({"rollback_on_error": True, "stop_on_error": True}, [5], {2: duplicate, 3: skipped, 4: skipped, 1: undone}),
        ({"stop_on_error": True}, [1, 5], {2: duplicate, 3: skipped, 4: skipped}),
        ({}, [1, 3, 5], {2: duplicate, 4: duplicate}),
    ):
        rows = [[key, other if key == 5 else 1, f"n{key}", 1] for key in range(1, 6)]
        with pytest.raises(CrudModuleManyError) as raised:
            db.crud_insert_many(space, rows, options)
        assert keys(raised.value.success_list) == written
        errors = raised.value.errors_list
        assert [error.operation_data[0] for error in errors] == list(failed)
        assert all(text in error.err for error, text in zip(errors, failed.values(), strict=True))
        assert sorted(one.sql(f"DELETE FROM {space} WHERE age = 1 RETURNING id")) == [[key] for key in written]


def test_tables_made_with_sql_are_spaces_too(one, db):
    one.sql("CREATE TABLE plain (id INT PRIMARY KEY, day DATE, n INT NOT NULL DEFAULT 5)")
    one.sql("CREATE INDEX by_day ON plain (day)")
    assert db.crud_insert_object("plain", {"id": 1, "day": "2030-01-31"}).rows == [[1, "2030-01-31", 5]]
    one.sql("ALTER TABLE plain ADD COLUMN note TEXT")
    assert db.crud_select("plain", [[">", "by_day", "2030-01-01"]]).rows == [[1, "2030-01-31", 5, None]]
    indexes = db.call("crud.schema", "plain")[0]["indexes"]
    assert {number: index["name"] for number, index in indexes.items()} == {0: "primary", 1: "by_day"}
    for comment in ("a note", "5", '{"space": {"types": {"id": "map"}, "indexes": [1, {"fields": 2}]}}'):
        one.sql(f"COMMENT ON TABLE plain IS '{comment}'")
        assert keys(db.crud_get("plain", 1)) == [1]


def test_names_may_need_quotes(one, db):
    fields = [("Key", "string"), ("bucket_id", "unsigned"), ('it\'s "x".y', "integer")]
    space = create_space(one, fields, ("Order", 3), name='My "space"; --')
    db.crud_insert(space, ["a", None, 1])
    assert keys(db.crud_select(space, [["==", "Order", 1], [">", fields[2][0], 0]])) == ["a"]
    assert db.crud_update(space, "a", [["+", fields[2][0], 1]]).rows[0][2] == 2


def test_a_comment_can_name_only_a_registered_sharding_function(one, db):
    space = create_space(one, CUSTOMERS, sharding_key=["age"], sharding_func="table.maxn")
    assert "crud.sharding_functions" in failure(db.crud_insert, space, [1, None, "Ann", 42]).err
    one.eval("crud.sharding_functions['table.maxn'] = function(key) return key[1] end")
    assert db.crud_insert(space, [1, None, "Ann", 42]).rows == [[1, 42, "Ann", 42]]
    assert "specify bucket_id" in failure(db.crud_get, space, 1).err


def test_callers_have_only_their_own_privileges(cluster, one, people):
    one.sql(f"CREATE USER reader PASSWORD '{USER_PASSWORD}'")
    for instance in cluster:
        with_login = wait_until(lambda instance=instance: try_login(instance), "the user on the instance")
        assert failure(with_login.crud_get, people, 1).code == ACCESS_DENIED
    one.sql(f"GRANT SELECT ON {people} TO reader")
    reader = login(one, "reader")
    assert keys(reader.crud_get(people, 1, {"prefer_replica": True})) == [1]
    for action, *args in ((reader.crud_delete, 1), (reader.crud_update, 1, []), (reader.crud_truncate,)):
        assert failure(action, people, *args).code == ACCESS_DENIED
    for function in ("crud.cfg", "crud.reset_stats"):
        assert "denied" in error_of(reader.call, function).message


def try_login(instance):
    try:
        return login(instance, "reader")
    except tarantool.Error:
        return None


def test_roles_and_transactions_can_use_the_module(one, db, customers):
    code = """
        function role.functions.add(space, key, must_fail)
            return picodata.transaction(function()
                assert(require('crud').insert(space, {key, box.NULL, 'Ann', 1}))
                return assert(not must_fail, 'undone')
            end)
        end
    """
    deploy(one, "shop", code)
    one.call("role.call", "shop.add", [customers, 30, False])
    assert "undone" in error_of(one.call, "role.call", "shop.add", [customers, 31, True]).message
    assert keys(db.crud_select(customers, [[">=", "id", 30], ["<", "id", 40]])) == [30]


def test_reads_go_to_the_members_that_the_options_choose(cluster, one, db):
    one.sql("CREATE TABLE served (id INT PRIMARY KEY, who TEXT)")
    cluster.wait_one_schema()
    [[table_id]] = one.sql("SELECT id FROM _pico_table WHERE name = 'served'")
    replicas = [cluster.by_name(it["name"]) for it in one.status()["instances"] if not it["master"]]
    for replica in replicas:
        replica.eval(MARK_ROWS, table_id, "replica")
    db.crud_insert_many("served", [[key, "master"] for key in range(20)])

    def servers(connection, **options):
        found = connection.crud_select("served", [], {"first": 20, **options}).rows
        assert len(found) == 20 == connection.crud_count("served", [], {"fullscan": True, **options})
        return {row[1] for row in found + connection.crud_get("served", 1, options).rows}

    assert servers(db) == servers(db, mode="write", prefer_replica=True) == {"master"}
    for instance in cluster:
        for balance in (False, True):
            read = functools.partial(servers, instance.connection, prefer_replica=True, balance=balance)
            wait_until(lambda read=read: read() == {"replica"}, "reads from replicas only")
    wait_until(lambda: servers(db, balance=True) == {"master", "replica"}, "reads from both kinds of members")
    in_transaction = "return picodata.transaction(function() return crud.get('served', 1, {prefer_replica = true}) end)"
    assert one.eval("local picodata = require('picodata') " + in_transaction)[0]["rows"] == [[1, "master"]]


@pytest.mark.no_errors
def test_the_master_serves_a_read_that_its_replica_does_not_answer(factory):
    cluster = factory.cluster(3, replication_factor=3, compat=["crud"]).start().wait_balanced()
    cluster.wait_in_sync()
    master = cluster.master_of("default_1")
    master.sql("CREATE TABLE t (id INT PRIMARY KEY)")
    master.sql("INSERT INTO t VALUES (1)")
    leader = cluster.leader()
    silent = next(it for it in cluster if it not in (master, leader))
    silent.pause()
    for _ in range(10):
        options = {"prefer_replica": True, "balance": True, "request_timeout": 0.05}
        assert master.connection.crud_get("t", 1, options).rows == [[1]]
    wait_until(lambda: master.connection.crud_storage_info()[silent.name]["status"] == "error", "its state")


@pytest.mark.long_timers
def test_replicas_return_every_row_while_buckets_move(factory):
    cluster = factory.pairs(bucket_count=60)
    one, readers = cluster[0], itertools.cycle(cluster)
    one.call("crud.insert_many", "t", [[key, key] for key in range(300)])

    def is_moved(replicaset):
        found = next(readers).call("crud.select", "t", None, {"prefer_replica": True})["rows"]
        assert [row[0] for row in found] == list(range(300))
        return one.replicaset(replicaset)["buckets"] == 0 and not one.status()["moves"]

    for emptied, filled in itertools.permutations(("default_1", "default_2")):
        one.call("set_weight", filled, 1)
        one.call("set_weight", emptied, 0)
        wait_until(functools.partial(is_moved, emptied), "the end of the moves")


def test_a_replica_refuses_buckets_whose_deletion_arrives_before_its_catalog_shows_the_move(factory):
    cluster = factory.cluster(2, replication_factor=2, bucket_count=60).start()
    cluster.wait_in_sync()
    master = cluster.master_of("default_1")
    replica = next(it for it in cluster if it is not master)
    master.sql("CREATE TABLE t (id INT PRIMARY KEY, who TEXT)")
    cluster.wait_one_schema()
    [[table_id]] = master.sql("SELECT id FROM _pico_table WHERE name = 't'")
    replica.eval(MARK_ROWS, table_id, "replica")
    by_bucket = {master.call("bucket_id", "t", key): key for key in range(20)}
    low, moved, high = sorted(by_bucket)[:3]
    master.call("crud.insert_many", "t", [[by_bucket[bucket], "master"] for bucket in (low, moved, high)])

    def servers():
        options = {"prefer_replica": True}
        found = [replica.call("crud.get", "t", by_bucket[bucket], options) for bucket in (low, moved, high)]
        return [result["rows"][0][1] for result in (*found, replica.call("crud.min", "t", 0, options))]

    wait_until(lambda: servers() == ["replica"] * 4, "reads from the replica")
    # The source of a move writes this receipt before it deletes the rows.
    master.eval("box.space._pico_truncations:replace(...)", [2**32 + moved, moved, 1000, False])
    wait_until(lambda: servers() == ["replica", "master", "replica", "master"], "the replica to refuse one bucket")


def test_without_the_option_the_name_is_free(factory):
    instance = factory.cluster(1, compat=["crud"]).start()[0]
    wait_until(lambda: instance.eval("return box.func['crud.get'] ~= nil")[0], "the stored functions")
    instance.stop()
    del instance.config["compat"]
    factory.clusters[0].start()
    wait_until(lambda: instance.eval("return box.func['crud.get'] == nil")[0], "the removal of the stored functions")
    assert instance.eval("return (pcall(require, 'crud')), rawget(_G, 'crud') ~= nil") == [False, False]
    assert error_of(instance.connection.call, "crud.get", "t", 1).code == NO_SUCH_PROCEDURE


def test_the_option_does_not_replace_a_module_that_is_loaded(factory):
    instance = factory.instance(compat=["crud"], prefix=["sh", "-c", 'exec "$0" -e "package.loaded.crud = {}" "$1"'])
    assert instance.start().exit_code() == 1
    assert '"crud" is already loaded' in instance.log()
