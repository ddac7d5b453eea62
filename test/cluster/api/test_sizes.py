"""Large requests and results: each is either delivered between instances or refused before anything is written, and
other clients are not affected."""

import time

import pytest
import tarantool

from harness import wait_until
from harness.errors import error_of, expect_error
from harness.workers import Worker

LIMIT_EXCEEDED, PROCEDURE, CHECK_VIOLATION = 20200, 20402, 20112
# Close to the maximum row size.
LARGE = "x" * 940_000
MEMORY_BYTES = 640 << 20
# A virtual machine can take many seconds to provide hundreds of megabytes of new memory.
TIMEOUT_S = 60


@pytest.fixture(scope="module")
def pair(shared_factory):
    """Returns two masters, and the keys of table t that the second one owns."""
    cluster = shared_factory.cluster(2, memtx_memory=MEMORY_BYTES).start().wait_balanced()
    # Lua decodes a 150 MB argument without yielding, which takes long on a busy machine.
    cluster[0].call("set_setting", "offline_after_ms", TIMEOUT_S * 1000)
    # Buckets must not move, however full one master gets.
    cluster[0].call("balance", "off")
    cluster[0].sql("CREATE TABLE t (id INT PRIMARY KEY, x TEXT)")
    cluster[0].call("crud.insert_many", "t", [[i, ""] for i in range(400)], {"noreturn": True})
    remote_keys = cluster[1].eval("local r = {} for _, t in box.space.t:pairs() do r[#r + 1] = t[2] end return r")[0]
    return *cluster, sorted(remote_keys)


class Bystander:
    """A concurrent client that writes small rows to the same master and must see no error."""

    def __init__(self, gateway, key):
        connection = gateway.connect(timeout_s=2 * TIMEOUT_S)

        def write(_):
            # A write can queue behind the large request, so it needs as long a timeout.
            connection.call("picodata.crud.replace", ("t", [key, "small"], {"noreturn": True, "timeout": TIMEOUT_S}))

        self.worker = Worker(write)

    def __enter__(self):
        self.worker.start()
        wait_until(lambda: self.worker.failure or self.worker.rounds > 10, "small writes")
        return self

    def __exit__(self, *_):
        self.worker.finish()


def insert_large_rows(instance, keys, **options):
    """Inserts a batch that is built in Lua, which saves sending hundreds of megabytes from the test."""
    code = """local keys, bytes, options = ...
    local large, rows = ('x'):rep(bytes), {}
    for i, key in ipairs(keys) do rows[i] = {key, large} end
    require('picodata').crud.insert_many('t', rows, options)"""
    instance.eval(code, list(keys), len(LARGE), {"noreturn": True, "timeout": TIMEOUT_S, **options})


@pytest.mark.no_errors
def test_a_batch_larger_than_a_message_reaches_another_master(pair):
    gateway, other, remote_keys = pair
    with Bystander(gateway, remote_keys[-1]):
        gateway.call(
            "crud.replace_many",
            "t",
            [[key, LARGE] for key in remote_keys[:150]],
            {"noreturn": True, "timeout": TIMEOUT_S},
        )
    expected = [[150, 150 * len(LARGE)]]
    assert other.sql("SELECT count(*), sum(length(x)) FROM t WHERE length(x) > 10") == expected
    # The batch is one transaction on that master, so the refused row rolls back the others.
    keys = [*range(1_000_000, 1_000_300), remote_keys[0]]
    assert "of 301 rows were not written" in error_of(insert_large_rows, gateway, keys, rollback_on_error=True).message
    left = other.eval("local n = 0 for _, t in box.space.t:pairs() do if t[2] >= 1e6 then n = n + 1 end end return n")
    assert left == [0]
    gateway.sql("DELETE FROM t WHERE id >= 1000000")
    # The batch exceeds the master's transaction limit, so no row is written on either master.
    assert "accepts 256 MiB" in expect_error(LIMIT_EXCEEDED, insert_large_rows, gateway, range(2_000_000, 2_000_600))
    assert gateway.sql("SELECT count(*) FROM t") == [[400]]
    assert gateway.sql("UPDATE t SET x = ''") == 400


@pytest.mark.slow
@pytest.mark.no_errors
def test_a_statement_can_change_more_data_than_fits_in_a_message(pair):
    gateway, other, remote_keys = pair
    with Bystander(gateway, remote_keys[-1]):
        assert gateway.sql("UPDATE t SET x = repeat('x', 940000) WHERE id < 350") == 350
    assert other.sql("SELECT count(*) FROM t WHERE length(x) = 940000") == [[350]]
    assert gateway.sql("UPDATE t SET x = ''") == 400


@pytest.mark.slow
@pytest.mark.no_errors
def test_responses_with_many_large_rows_do_not_break_the_connection(pair):
    gateway, _, remote_keys = pair
    keys = remote_keys[:150]
    for start in range(0, len(keys), 50):
        rows = [[key, LARGE] for key in keys[start : start + 50]]
        gateway.call("crud.replace_many", "t", rows, {"noreturn": True, "timeout": TIMEOUT_S})
    # Request every key twice in one event loop turn, so that the responses exceed one frame.
    code = """
        local fiber, keys, left, bytes, failure = require('fiber'), ..., 0, 0, nil
        for round = 1, 2 do
            for _, key in pairs(keys) do
                left = left + 1
                fiber.create(function()
                    local ok, answer = pcall(require('picodata').crud.get, 't', key, {timeout = 60})
                    if ok then bytes = bytes + #answer.rows[1][2] else failure = tostring(answer) end
                    left = left - 1
                end)
            end
        end
        while left > 0 do fiber.sleep(0.01) end
        return bytes, failure
    """
    with Bystander(gateway, remote_keys[-1]):
        assert gateway.eval(code, keys) == [2 * len(keys) * len(LARGE), None]
    gateway.sql("UPDATE t SET x = ''")


@pytest.mark.slow
@pytest.mark.no_errors
def test_a_large_function_argument_is_delivered_and_an_oversized_result_is_refused(pair):
    gateway, other, remote_keys = pair
    for instance in (gateway, other):
        instance.eval("function measure(text) return #text end function make(n) return ('x'):rep(n) end")
    arguments = [remote_keys[0], "read", "measure", ["x" * 150_000_000], {"timeout": TIMEOUT_S}]
    with Bystander(gateway, remote_keys[-1]):
        assert gateway.call("call", "t", *arguments) == 150_000_000
        with pytest.raises(tarantool.error.DatabaseError) as raised:
            gateway.call("call", "t", remote_keys[0], "read", "make", [270_000_000], {"timeout": TIMEOUT_S})
        assert raised.value.args[0] == LIMIT_EXCEEDED and "258 MiB" in raised.value.args[1], raised.value


@pytest.mark.parametrize("shift", [0, 1])
@pytest.mark.no_errors
def test_a_long_error_message_is_delivered_without_affecting_others(pair, shift):
    gateway, other, remote_keys = pair
    for instance in (gateway, other):
        instance.eval("function boom(n) error(('x'):rep(n) .. ('ошибка '):rep(60)) end")
    with Bystander(gateway, remote_keys[-1]), pytest.raises(tarantool.error.DatabaseError) as raised:
        gateway.call("call", "t", remote_keys[0], "read", "boom", [shift], {"timeout": TIMEOUT_S})
    assert raised.value.args[0] == PROCEDURE and "ошибка ошибка" in raised.value.args[1]


def test_a_long_check_condition_appears_in_the_error_on_every_instance(pair):
    gateway, other, _ = pair
    states = ", ".join(f"'состояние заказа номер {n}'" for n in range(30))
    gateway.sql(f"CREATE TABLE o (id INT PRIMARY KEY, s TEXT, CHECK (s IN ({states}))) DISTRIBUTED GLOBALLY")
    for instance in (gateway, other):
        with pytest.raises(tarantool.error.DatabaseError) as raised:
            instance.sql("INSERT INTO o VALUES (1, 'нет')")
        assert raised.value.args[0] == CHECK_VIOLATION and "состояние заказа номер 1'" in raised.value.args[1]
    gateway.sql("DROP TABLE o")


def transaction(texts):
    return ["sql", f"BEGIN; {'; '.join(texts)}; COMMIT"]


def empty_rows(count):
    return ["crud.replace_many", "t", [[key, ""] for key in range(count)], {"noreturn": True, "timeout": TIMEOUT_S}]


def conditions(count):
    return ["crud.select", "t", [[">=", "id", 0]] * count, {"first": 1}]


def operations(key, count):
    return ["crud.update", "t", key, [["=", "x", "small"]] * count]


# For each limit: a function that builds the call from the other master's keys and a size, and the largest accepted
# size.
LIMITS = {
    "a row": (lambda keys, n: ["crud.replace", "t", [keys[0], "x" * n], {"noreturn": True}], 1_048_000),
    "a parameter": (lambda keys, n: ["sql", f"UPDATE t SET x = ? WHERE id = {keys[0]}", ["x" * n]], 1_048_000),
    "rows": (lambda _, n: empty_rows(n), 100_000),
    "operations": (lambda keys, n: operations(keys[0], n), 4_000),
    "conditions": (lambda _, n: conditions(n), 256),
    "statements": (lambda keys, n: transaction([f"UPDATE t SET x = '' WHERE id = {keys[0]}"] * n), 1_000),
    "rows of a transaction": (lambda keys, n: transaction([f"SELECT x FROM t WHERE id = {keys[1]}"] * n), 72),
    "a global row": (lambda _, n: ["crud.replace", "g", [1, "x" * n], {"noreturn": True}], 1_044_000),
}


@pytest.mark.sampled(every=3)
@pytest.mark.parametrize("what", LIMITS)
@pytest.mark.no_errors
def test_a_request_above_a_limit_is_refused_and_changes_nothing(pair, what):
    gateway, _, remote_keys = pair
    call, largest = LIMITS[what]
    gateway.sql("CREATE TABLE IF NOT EXISTS g (id INT PRIMARY KEY, x TEXT) DISTRIBUTED GLOBALLY")
    gateway.call("crud.replace", "t", [remote_keys[1], LARGE], {"noreturn": True})
    # The accepted request may overwrite the bystander's row, which the bystander changes again at any moment.
    summary = f"SELECT count(*), sum(length(x)), max(id) FROM t WHERE id <> {remote_keys[-1]}"
    with Bystander(gateway, remote_keys[-1]):
        gateway.call(*call(remote_keys, largest))
        before = gateway.sql(summary)
        for size in (largest + max(1, largest // 100), 10 * largest):
            arguments, began = call(remote_keys, size), time.monotonic()
            with pytest.raises(tarantool.error.DatabaseError) as raised:
                gateway.call(*arguments)
            print(f"{what}: {time.monotonic() - began:.2f} s, {raised.value.args}"[:300])
            assert raised.value.args[0] == LIMIT_EXCEEDED, raised.value
        assert gateway.sql(summary) == before
    gateway.sql("DELETE FROM t WHERE id >= 400")
    gateway.sql("UPDATE t SET x = ''")


def large_tenants(factory, size_bytes, env=None):
    """Starts two masters with one bucket each. The second runs with `env` and holds a tenant of `size_bytes`."""
    cluster = factory.cluster(0, memtx_memory=MEMORY_BYTES, bucket_count=2)
    cluster.peers = []
    first = cluster.add()
    cluster.peers.append(first.address)
    first.config["peers"] = cluster.peers
    second = cluster.add(env=env)
    cluster.start().wait_balanced()
    first.sql(
        "CREATE TABLE t (tenant INT, id INT, x TEXT, u INT, PRIMARY KEY (tenant, id), UNIQUE (tenant, u)) "
        "DISTRIBUTED BY (tenant)"
    )
    first.sql("CREATE TABLE w (tenant INT, id INT, PRIMARY KEY (tenant, id)) DISTRIBUTED BY (tenant)")
    for tenant in range(1, 9):
        first.call("crud.replace", "t", [tenant, 0, "", 0], {"noreturn": True})
    tenant_id = second.eval("return box.space.t:select()[1][2]")[0]
    row = "x" * 900_000
    count = size_bytes // len(row)
    for start in range(0, count, 50):
        rows = [[tenant_id, n + 1, row, n + 1] for n in range(start, min(start + 50, count))]
        first.call("crud.replace_many", "t", rows, {"noreturn": True, "timeout": TIMEOUT_S})
    first.call("crud.replace_many", "w", [[tenant_id, n] for n in range(5000)], {"noreturn": True})
    return cluster, first, second, tenant_id, count


def owns_all(instance, name):
    return lambda: not instance.status()["moves"] and instance.replicaset(name)["buckets"] == 2


@pytest.mark.slow
@pytest.mark.long_timers
@pytest.mark.no_errors
def test_a_bucket_larger_than_a_frame_moves_under_writes(factory):
    cluster, first, second, tenant, count = large_tenants(factory, 280_000_000)
    names = {i["name"]: i["replicaset"] for i in first.status()["instances"]}
    connection, written = first.connect(timeout_s=2 * TIMEOUT_S), [0]

    def write(round_number):
        # Rows swap their unique values, so that two chunks of the bucket may temporarily hold the same value.
        a, b = 1 + round_number % 100, count - round_number % 100
        text = (
            f"BEGIN; UPDATE t SET u = -1 WHERE tenant = {tenant} AND id = {a};"
            f"UPDATE t SET u = {round_number + 1_000_000} WHERE tenant = {tenant} AND id = {b};"
            f"UPDATE t SET u = {round_number + 2_000_000} WHERE tenant = {tenant} AND id = {a}; COMMIT"
        )
        connection.call("picodata.sql", (text, [], {"timeout": TIMEOUT_S}))
        written[0] = round_number

    worker = Worker(write)
    worker.start()
    second.call("set_weight", names[second.name], 0)
    wait_until(lambda: worker.failure or owns_all(first, names[first.name])(), "the bucket to move", timeout_s=120)
    worker.finish()
    assert first.sql(f"SELECT count(*), sum(length(x)) FROM t WHERE tenant = {tenant}") == [
        [count + 1, count * 900_000]
    ]
    assert first.sql("SELECT count(*) FROM w") == [[5000]]
    assert first.sql("SELECT max(u) FROM t") == [[written[0] + 2_000_000]]
    wait_until(lambda: second.eval("return box.space.t:count() + box.space.w:count()") == [0], "the donor to be clean")
    assert "broke" not in first.log() + second.log()


@pytest.mark.sampled(every=2)
@pytest.mark.parametrize("size_bytes", [20_000_000, 280_000_000], ids=["small", "large"])
@pytest.mark.long_timers
def test_a_master_of_an_older_version_receives_each_bucket_in_one_message(factory, size_bytes):
    """Either the bucket moves, or the log and the status report why it cannot."""
    cluster, first, second, tenant, count = large_tenants(factory, size_bytes, env={"PICODATA_PROTOCOL": "0"})
    names = {i["name"]: i["replicaset"] for i in first.status()["instances"]}
    # The older master has the bucket, so it is tested first as the source and then as the destination.
    second.call("set_weight", names[second.name], 0)
    if size_bytes < 256 << 20:
        wait_until(owns_all(first, names[first.name]), "the bucket to move")
        first.call("set_weight", names[second.name], 1)
        first.call("set_weight", names[first.name], 0)
        wait_until(owns_all(first, names[second.name]), "the bucket to move back")
        assert first.sql(f"SELECT count(*) FROM t WHERE tenant = {tenant}") == [[count + 1]]
        return
    reason = wait_until(lambda: first.status()["moves"][0]["trouble"], "the reason why it stays")
    assert "MiB" in reason and f"is stalled: {reason}" in first.log()
    for _ in range(100):
        first.call("crud.replace", "w", [tenant, 1], {"noreturn": True, "timeout": 2})
    assert "broke" not in first.log()


@pytest.mark.slow
def test_a_raft_snapshot_larger_than_a_message_reaches_a_joining_instance(factory):
    cluster = factory.cluster(1, memtx_memory=MEMORY_BYTES).start()
    first = cluster[0]
    first.sql("CREATE TABLE g (id INT PRIMARY KEY, x TEXT) DISTRIBUTED GLOBALLY")
    for n in range(150):
        first.call("crud.replace", "g", [n, LARGE], {"noreturn": True})
    old = cluster.add(env={"PICODATA_PROTOCOL": "0"}).start()
    wait_until(lambda: "at most" in first.log() or "which accepts" in first.log(), "the reason why it cannot join")
    old.kill()
    new = cluster.add().start()
    cluster.wait_on(new, lambda i: i.sql("SELECT count(*), sum(length(x)) FROM g") == [[150, 150 * len(LARGE)]], "rows")
    assert first.status()["snapshots_sent"] == 1


def test_an_instance_of_an_older_version_gets_global_rows_in_one_message(factory):
    cluster = factory.cluster(1).start()
    cluster[0].sql("CREATE TABLE g (id INT PRIMARY KEY, x TEXT) DISTRIBUTED GLOBALLY")
    cluster[0].sql("CREATE TABLE empty (id INT PRIMARY KEY) DISTRIBUTED GLOBALLY")
    cluster[0].call("crud.insert_many", "g", [[n, "x" * 1000] for n in range(600)])
    for protocol in ("0", "1", "2"):
        new = cluster.add(env={"PICODATA_PROTOCOL": protocol}).start()
        cluster.wait_on(new, lambda i: i.sql("SELECT count(*), sum(id) FROM g") == [[600, 179_700]], "rows")
        assert new.eval("return box.space.g:count(), box.space.empty:count()") == [600, 0]
