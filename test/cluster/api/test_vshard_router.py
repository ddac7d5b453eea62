"""`vshard.router` with the option `compat`: routing, results, privileges, and calls while buckets move."""

import concurrent.futures
import contextlib

import pytest

from harness import programs, wait_until
from harness.errors import expect_error
from harness.placement import wait_settled

ARGUMENT, ACCESS_DENIED, NO_SUCH_FUNCTION, INVALID_STATEMENT = 20002, 20003, 20104, 20106
TIMEOUT, PROCEDURE = 20201, 20402
ROWS = 200

# `gated` reads the local rows before and after a wait that the test ends.
FUNCTIONS = """
jit.off(true, true)
local fiber = require('fiber')
function where() return require('picodata').status().name end
function echo(...) return ... end
function fail(message) error(message, 0) end
function local_ids(bucket_id)
    local ids = {}
    for _, row in box.space.t:pairs() do
        if bucket_id == nil or row.bucket_id == bucket_id then table.insert(ids, row.id) end
    end
    return ids
end
gate = {is_open = true, waiting = 0, opened = fiber.cond()}
function gated(bucket_id)
    local before = local_ids(bucket_id)
    gate.waiting = gate.waiting + 1
    while not gate.is_open do gate.opened:wait() end
    gate.waiting = gate.waiting - 1
    return {before, local_ids(bucket_id)}
end
"""


@pytest.fixture(scope="module")
def cluster(shared_factory):
    cluster = shared_factory.cluster(4, replication_factor=2, compat=["vshard"]).start().wait_balanced()
    cluster[0].sql(
        "CREATE TABLE t (id INT, bucket_id UNSIGNED, PRIMARY KEY (id, bucket_id)) DISTRIBUTED BY (bucket_id)"
    )
    # The row with the id n has the bucket id n.
    cluster[0].call("crud.insert_many", "t", [[n, n] for n in range(1, ROWS + 1)])
    for instance in cluster:
        instance.eval(FUNCTIONS)
    cluster.wait_in_sync()
    wait_settled(cluster[0])
    cluster[0].call("balance", "off")
    for instance in cluster:
        wait_until(lambda instance=instance: router(instance, "info")[0]["status"] == 0, "the router")
    return cluster


def router(instance, function, *args):
    return list(instance.connection.call(f"vshard.router.{function}", args))


def masters(cluster):
    """Returns the names of the masters that own buckets, by the UUID of their replicaset."""
    return {one["uuid"]: one["master"] for one in cluster[0].status()["replicasets"] if one["buckets"]}


def test_bucket_ids_are_those_of_vshard(cluster):
    """The numbers are results of vshard 0.1.42 with 3,000 buckets."""
    db = cluster[1]
    assert router(db, "bucket_count") == [3000]
    for key, by_text, by_msgpack in [(1, 477, 1614), ("ann", 1744, 1744), ([7, "x"], 146, 179), (1.5, 193, 2674)]:
        assert router(db, "bucket_id", key) == router(db, "bucket_id_strcrc32", key) == [by_text]
        assert router(db, "bucket_id_mpcrc32", key) == [by_msgpack]


def test_a_call_runs_where_the_rows_of_its_bucket_id_are(cluster):
    for n in range(1, 21):
        db = cluster[n % 4]
        for function in ["callrw", "callro"]:
            assert router(db, function, n, "local_ids", [n]) == [[n]]
        assert router(db, "call", n, "read", "local_ids", [n]) == [[n]]
        assert router(db, "call", n, {"mode": "write"}, "where") == [router(db, "route", n)[0]["master"]["name"]]


def test_reading_calls_use_replicas_as_asked(cluster):
    for db in cluster:
        replicaset = router(db, "route", 1)[0]
        members, master = set(replicaset["replicas"]), replicaset["master"]["name"]
        [replica] = members - {master}
        for call in [("callre", 1), ("callbre", 1), ("call", 1, {"mode": "read", "prefer_replica": True})]:
            wait_until(lambda db=db, call=call, name=replica: router(db, *call, "where") == [name], "the replica")
        assert router(db, "call", 1, {"mode": "write", "prefer_replica": True}, "where") == [master]
    seen = set()
    wait_until(lambda: seen.update(router(cluster[0], "callbro", 1, "where")) or seen == members, "both members")


def test_results_and_errors_have_the_shapes_of_vshard(cluster):
    for db in cluster:
        assert router(db, "callrw", 1, "echo", [1, 2]) == [1]
        assert router(db, "callrw", 1, "echo", [False]) == [False]
        assert router(db, "callrw", 1, "echo") == [None]
        assert router(db, "callrw", 1, "echo", [None, {"why": "no"}]) == [None, {"why": "no"}]
        for function in ["callrw", "callre"]:
            result, error = router(db, function, 1, "fail", ["broken"])
            assert result is None and error["code"] == PROCEDURE and "broken" in error["message"]
        assert router(db, "callro", 1, "nothing")[1]["code"] == NO_SUCH_FUNCTION
        assert db.eval("return require('vshard').router.route(1ULL):callrw('echo', {1, nil, 3})") == [1, None, 3]
    assert "broken" in cluster[0].eval("return tostring(select(2, vshard.router.callrw(1, 'fail', {'broken'})))")[0]


@pytest.mark.parametrize(
    "call",
    [
        ("callrw", 0, "where"),
        ("callrw", 3001, "where"),
        ("callrw", 1.5, "where"),
        ("callrw", "1", "where"),
        ("callrw", 1),
        ("callrw", 1, "echo", "text"),
        ("callrw", 1, "echo", {"name": 1}),
        ("callrw", 1, "echo", {0: 1}),
        ("callrw", 1, "echo", {1.5: 1}),
        ("callrw", 1, "echo", {10**12: 1}),
        ("callrw", 1, "where", [], {"is_async": True}),
        ("callrw", 1, "where", [], {"timeout": "1"}),
        ("call", 1, "sideways", "where"),
        ("route", None),
        ("bucket_id_mpcrc32",),
        ("map_callrw", "where", [], {"bucket_ids": [1, 0]}),
        ("map_callrw", "where", [], {"return_raw": True}),
    ],
    ids=str,
)
def test_wrong_arguments_raise(cluster, call):
    expect_error(ARGUMENT, router, cluster[0], *call)


def test_a_call_is_refused_within_a_transaction(cluster):
    code = "return require('picodata').transaction(function() return vshard.router.callrw(1, 'where') end)"
    assert cluster[0].eval(code)[1]["code"] == INVALID_STATEMENT


def test_map_callrw_reaches_the_masters_of_the_buckets(cluster):
    db, expected = cluster[3], masters(cluster)
    assert router(db, "map_callrw", "where") == [{uuid: [name] for uuid, name in expected.items()}]
    assert router(db, "map_callrw", "echo") == [{}]
    owners = {n: router(db, "route", n)[0]["uuid"] for n in range(1, 21)}
    assert router(db, "map_callrw", "where", [], {"bucket_ids": [5]}) == [{owners[5]: [expected[owners[5]]]}]
    [results] = router(db, "map_callrw", "echo", [], {"bucket_ids": {n: [-n] for n in owners}})
    assert results == {uuid: [{n: [-n] for n in owners if owners[n] == uuid}] for uuid in expected}
    result, error, uuid = router(db, "map_callrw", "fail", ["broken"])
    assert result is None and error["code"] == PROCEDURE and uuid in expected


def test_routeall_and_info_show_the_replicasets(cluster):
    db, expected = cluster[2], masters(cluster)
    code = "local all = {} for uuid, one in pairs(vshard.router.routeall()) do all[uuid] = one:call('where') end"
    assert db.eval(code + " return all") == [expected]
    [info] = router(db, "info")
    assert info["bucket"] == {"available_rw": 3000, "available_ro": 0, "unreachable": 0, "unknown": 0}
    assert {uuid: one["master"]["name"] for uuid, one in info["replicasets"].items()} == expected


def test_callers_need_the_privileges_of_the_function(cluster):
    db = cluster[0]
    programs.deploy(db, "shop", "function role.functions.who() return role_caller() end")
    ann = programs.user(db, "ann")
    calls = [("callrw", 1), ("callro", 2), ("callre", 3), ("map_callrw",)]

    def as_ann(function, *args):
        return list(ann.connection.call(f"vshard.router.{function}", args))

    for call in calls:
        for function in ["shop.who", "where", "os.exit"]:
            assert as_ann(*call, function)[1]["code"] == ACCESS_DENIED
    db.sql("GRANT EXECUTE ON FUNCTION shop.who TO ann")
    for call in calls[:3]:
        assert as_ann(*call, "shop.who") == ["ann"]
    assert as_ann("map_callrw", "shop.who") == [{uuid: ["ann"] for uuid in masters(cluster)}]
    assert as_ann("callrw", 1, "where")[1]["code"] == ACCESS_DENIED


@contextlib.contextmanager
def gated_call(cluster, waiting, function, *args):
    """Makes a call of `gated` that waits until the end of the block, and yields its future."""
    for instance in cluster:
        instance.eval("gate.is_open = false")
    connection = cluster[0].connect(timeout_s=120)
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        future = pool.submit(connection.call, f"vshard.router.{function}", (*args, {"timeout": 120}))
        try:
            wait_until(lambda: sum(one.eval("return gate.waiting")[0] for one in cluster) == waiting, "the call")
            yield future
        finally:
            for instance in cluster:
                instance.eval("gate.is_open = true gate.opened:broadcast()")


@pytest.fixture
def owner(cluster):
    """The replicaset of the bucket id 1. It gets its share of the buckets back after the test."""
    db = cluster[0]
    name = router(db, "route", 1)[0]["name"]
    weight = db.replicaset(name)["weight"]
    db.call("balance", "on")
    yield name
    db.call("set_weight", name, weight)
    wait_until(lambda: db.replicaset(name)["buckets"] > 0, "buckets to return", 90)
    wait_settled(db)
    db.call("balance", "off")


def move_of_bucket_id_1(db):
    bucket = db.call("bucket_id", "t", [1, 1])
    return next((move for move in db.status()["moves"] if move["first_bucket"] <= bucket <= move["last_bucket"]), None)


def test_a_bucket_stays_during_a_writing_call(cluster, owner):
    db = cluster[0]
    with gated_call(cluster, 1, "callrw", 1, "gated", [1]) as call:
        db.call("set_weight", owner, 0)
        wait_until(lambda: all(map(move_of_bucket_id_1, cluster)), "the move to start", 90)
        # This call waits for the move, which has a second to finish if nothing blocks it.
        assert router(db, "map_callrw", "where", [], {"timeout": 1})[1]["code"] == TIMEOUT
        assert move_of_bucket_id_1(db)["phase"] == "copying" and router(db, "route", 1)[0]["name"] == owner
    assert list(call.result()) == [[[1], [1]]]
    wait_until(lambda: router(db, "route", 1)[0]["name"] != owner, "the move to finish", 90)
    assert router(db, "callrw", 1, "local_ids", [1]) == [[1]]


def test_the_rows_of_a_bucket_stay_during_a_reading_call(cluster, owner):
    db = cluster[0]
    with gated_call(cluster, 1, "callro", 1, "gated", [1]) as call:
        db.call("set_weight", owner, 0)
        wait_until(lambda: router(db, "route", 1)[0]["name"] != owner, "the new owner", 90)
        assert router(db, "map_callrw", "where", [], {"timeout": 1})[1]["code"] == TIMEOUT
    assert list(call.result()) == [[[1], [1]]]


def test_map_callrw_sees_each_row_once_while_buckets_move(cluster, owner):
    db, all_ids = cluster[0], list(range(1, ROWS + 1))
    with gated_call(cluster, 2, "map_callrw", "gated", []) as call:
        db.call("set_weight", owner, 0)
        wait_until(lambda: all(one.status()["moves"] for one in cluster), "a move to start", 90)
        assert router(db, "map_callrw", "where", [], {"timeout": 1})[1]["code"] == TIMEOUT
    seen = [ids for [ids] in call.result()[0].values()]
    assert all(before == after for before, after in seen)
    assert sorted(n for before, _ in seen for n in before) == all_ids
    for _ in range(10_000):
        is_last = db.replicaset(owner)["buckets"] == 0
        [results] = router(db, "map_callrw", "local_ids", [], {"timeout": 50})
        assert sorted(n for [ids] in results.values() for n in ids) == all_ids
        if is_last:
            return
    pytest.fail("the calls have kept the buckets from moving")
