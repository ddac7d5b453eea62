"""`picodata adopt`, from plain Tarantool instances that have the spaces of vshard's storages."""

import contextlib
import json
import os
import signal
import subprocess

import pytest

from harness import PASSWORD, cli, environment, plain_storage, wait_until
from harness.instance import Instance
from harness.waiting import WAIT_S

BUCKETS = 30

RESET = """
local first, last = ...
rawset(_G, 'vshard', nil)
box.schema.func.drop('vshard.storage.info', {if_exists = true})
for _, space in ipairs(box.space._space:select(512, {iterator = 'GE'})) do box.space[space.name]:drop() end
if first == nil then return end
local buckets = box.schema.space.create('_bucket')
buckets:create_index('pk')
for id = first, last do buckets:insert{id, id == first and 'pinned' or 'active'} end
local users = box.schema.space.create('users', {format = {
    {'id', 'unsigned'}, {'bucket_id', 'unsigned'}, {'email', 'string'}, {'age', 'number', is_nullable = true},
}})
users:create_index('id', {parts = {'id'}})
users:create_index('bucket_id', {parts = {'bucket_id'}, unique = false})
users:create_index('email', {parts = {'email'}})
users:create_index('age', {parts = {{'age', is_nullable = true}}, unique = false})
box.atomic(function()
    for id = 1, 300 do
        local bucket = id % 30 + 1
        if bucket >= first and bucket <= last then users:insert{id, bucket, id .. '@example.org', id / 2} end
    end
end)
"""


class Storage(Instance):
    """A plain Tarantool, whose user `reader` may only read. The JIT of 2.6 can crash on tables of mixed values."""

    def startup_script(self):
        return f"""{plain_storage("memtx_memory = 64 * 2 ^ 20")}
            jit.off()
            box.schema.user.passwd('admin', '{PASSWORD}')
            box.schema.user.create('reader', {{password = 'a,b@c'}})
            box.schema.user.grant('reader', 'read', 'universe')
            box.cfg{{listen = '{self.address}'}}"""


@pytest.fixture(scope="module")
def processes(shared_factory):
    cluster = shared_factory.cluster(2, bucket_count=BUCKETS, compat=["crud"]).start()
    storages = [Storage(shared_factory.folder / name, name=name).start() for name in ["s1", "s2"]]
    shared_factory.instances.extend(storages)
    wait_until(lambda: all(storage.is_listening() for storage in storages), "the storages")
    return storages, cluster.wait_balanced()[0]


@pytest.fixture
def db(processes):
    """The target, without tables."""
    db = processes[1]
    for name in tables(db):
        db.sql('DROP TABLE "{}"'.format(name.replace('"', '""')))
    return db


@pytest.fixture
def storages(processes):
    """Two storages with 300 users, in the buckets 1 to 15 and 16 to 30."""
    one, other = processes[0]
    one.eval(RESET, 1, 15)
    other.eval(RESET, 16, 30)
    return one, other


@pytest.fixture
def plain(processes):
    """A Tarantool without spaces."""
    processes[0][0].eval(RESET)
    return processes[0][0]


def tables(db):
    return sorted(name for [name] in db.sql("SELECT name FROM _pico_table") if not name.startswith("_pico"))


def command(sources, db, *flags):
    words = ["adopt", "reader@" + ",".join(one.address for one in sources), db.address, *flags]
    return words, {**environment(), "PICODATA_PASSWORD": PASSWORD, "PICODATA_SOURCE_PASSWORD": "a,b@c"}


def adopt(sources, db, *flags, status=0):
    """Returns the reported spaces by name, and the notes as one text."""
    words, env = command(sources, db, "--json", *flags)
    code, out, err = cli.run(*words, env=env)
    assert code == status, out + err
    report = json.loads(out)
    notes = "\n".join(f"{note['kind']} {note['name']}: {note['note']}" for note in report["notes"])
    return {space["space"]: space for space in report["spaces"]}, notes


def refusal(sources, db, *flags):
    words, env = command(sources, db, *flags)
    code, out, err = cli.run(*words, env=env)
    assert code == 1 and tables(db) == [], out + err
    return err


def test_a_cluster_is_copied_without_its_garbage(storages, db):
    one, other = storages
    one.eval("box.space._bucket:insert{16, 'garbage'} box.space._bucket:insert{17, 'sent'}")
    one.eval(
        "for id, bucket in pairs{[15] = 16, [16] = 17, [999] = 18} do box.space.users:insert{id, bucket, id .. ''} end"
    )
    for storage in storages:
        storage.eval("box.schema.space.create('colors'):create_index('pk') box.space.colors:insert{1, 'red'}")
    spaces, notes = adopt(storages, db, "--dry-run")
    assert (spaces["users"]["source_rows"], spaces["users"]["result"], tables(db)) == (300, "would be copied", [])
    assert (
        "2 tuples are left out: their buckets have moved" in notes and "1 tuples are left out: their storage" in notes
    )
    spaces, _ = adopt(storages, db)
    users = spaces["users"]
    assert (users["source_rows"], users["table_rows"], users["result"]) == (300, 300, "copied")
    assert users["source_digest"] == users["table_digest"]
    assert tables(db) == ["colors", "users"] and db.sql("SELECT * FROM colors") == [[1, "red"]]
    expected = [[n, n % 30 + 1, f"{n}@example.org", n / 2] for n in range(1, 301)]
    assert db.sql("SELECT * FROM users ORDER BY id") == expected
    assert db.sql("INSERT INTO users VALUES (1000, 5, '1@example.org', 1) ON CONFLICT DO NOTHING") == 0


def test_a_second_run_compares_and_never_changes_a_table(storages, db):
    adopt(storages, db)
    words, env = command(storages, db)
    code, out, _ = cli.run(*words, env=env)
    assert code == 0 and "already there" in out and "user reader: not copied" in out
    db.sql("UPDATE users SET age = 0 WHERE id = 7")
    spaces, notes = adopt(storages, db, status=1)
    assert spaces["users"]["table_rows"] == 300 and spaces["users"]["table_digest"] != spaces["users"]["source_digest"]
    assert "is not changed" in notes and db.sql("SELECT age FROM users WHERE id = 7") == [[0]]


def test_values_of_all_kinds_arrive_unchanged(plain, db):
    plain.eval("""
        local decimal, ffi, uuid = require('decimal'), require('ffi'), require('uuid')
        local odd = box.schema.space.create('Odd "name"; --', {format = {
            {'k', 'double'}, {'big', 'unsigned'}, {'bytes', 'string'}, {'price', 'decimal'}, {'doc', 'map'},
            {'select', 'any', is_nullable = true},
        }})
        odd:create_index('pk', {parts = {'k'}})
        local extras = {box.NULL, 1.5, 'a\\0b', {[5] = 'five', x = {}}, uuid.new(), 0 / 0, -2 ^ 63, true, 1e300}
        for n = 1, 40 do
            odd:insert{ffi.cast('double', n), -1ULL - n, '\\255' .. n, decimal.new('0.050') * n, {n = {n, 0.1}},
                extras[n % #extras + 1]}
        end
        local bare = box.schema.space.create('bare')
        bare:create_index('pk', {type = 'hash', parts = {{2, 'string'}}})
        for n = 1, 40 do bare:insert{n, 'k\\0' .. n, n % 2 == 0 and n / 4 or nil} end
        box.schema.space.create('empty', {engine = 'vinyl'}):create_index('pk')
    """)
    spaces, notes = adopt([plain], db)
    assert {name: space["table_rows"] for name, space in spaces.items()} == {
        'Odd "name"; --': 40,
        "bare": 40,
        "empty": 0,
    }
    [[big, raw, price, doc]] = db.sql('SELECT big, bytes, price, doc FROM "Odd ""name""; --" WHERE k = 3')
    assert (big, raw, float(price), json.loads(doc)) == (2**64 - 4, b"\xff3", 0.15, {"n": [3, 0.1]})
    assert db.sql("SELECT * FROM bare WHERE field_1 < 3 ORDER BY 1") == [[1, "k\x001", None], [2, "k\x002", 0.5]]
    assert 'field "big" of type unsigned becomes DECIMAL' in notes and 'field "bytes" of type string becomes' in notes


def test_keys_of_all_types_are_read_page_by_page(plain, db):
    """One large tuple makes the pages of the table short."""
    plain.eval("""
        local decimal, uuid = require('decimal'), require('uuid')
        local keys = {
            uuid = function() return uuid.new() end,
            decimal = function(n) return decimal.new(n) / 8 end,
            scalar = function(n) return 'k' .. n end,
            string = function(n) return string.char(255, n) end,
            integer = function(n) return n * 2LL ^ 57 - 1 end,
        }
        for type, key in pairs(keys) do
            local space = box.schema.space.create('by_' .. type)
            space:create_index('pk', {parts = {{1, type}}})
            for n = 1, 20 do space:insert{key(n), ('x'):rep(n == 1 and 500000 or 1)} end
        end
    """)
    assert [space["table_rows"] for space in adopt([plain], db)[0].values()] == [20] * 5


def test_objects_without_a_counterpart_are_listed(plain, db):
    plain.eval("""
        local places = box.schema.space.create('places', {format = {{'name', 'string'}, {'at', 'array'}}})
        places:create_index('pk', {parts = {{'name', collation = 'unicode_ci'}}})
        places:create_index('near', {type = 'rtree', parts = {'at'}, unique = false})
        places:insert{'home', {1, 2}}
        box.schema.space.create('cache', {temporary = true}):create_index('pk')
        box.schema.space.create('nested'):create_index('pk', {parts = {{1, 'unsigned', path = 'id'}}})
        box.schema.space.create('mixed'):create_index('pk', {parts = {{1, 'scalar'}}})
        for _, key in ipairs{1, 'one'} do box.space.mixed:insert{key} end
        box.schema.func.create('checkout', {if_not_exists = true})
        box.schema.sequence.create('tickets', {start = 41, if_not_exists = true}):set(41)
    """)
    spaces, notes = adopt([plain], db, status=1)
    assert {name: one["result"] for name, one in spaces.items()} == {
        "places": "copied",
        "cache": "left out",
        "nested": "failed",
        "mixed": "failed",
    }
    for words in ['"near" is left out', "collation", "temporary", "JSON path", "function checkout", "last value is 41"]:
        assert words in notes
    assert list(adopt([plain], db, "--spaces", "places")[0]) == tables(db) == ["places"]


def test_keys_that_are_unique_only_on_each_storage(storages, db):
    for at, storage in enumerate(storages):
        storage.eval("box.space.users:insert{1000 + ..., 1 + 15 * ..., 'twice'}", at)
        storage.eval("box.schema.space.create('log'):create_index('pk') box.space.log:insert{1, ...}", at)
    spaces, notes = adopt(storages, db, status=1)
    assert (spaces["users"]["table_rows"], spaces["log"]["result"], tables(db)) == (302, "failed", ["users"])
    assert "not unique across the sources" in notes


def test_an_incomplete_or_moving_source_is_refused(storages, db):
    one, other = storages
    assert "name the master of every replicaset" in refusal([one], db)
    assert "15 of the buckets up to 30" in refusal([other], db)
    assert "same replicaset" in refusal([one, one], db)
    assert 'no space "user"' in refusal(storages, db, "--spaces", "user")
    one.eval("box.space._bucket:replace{16, 'active'}")
    assert "bucket 16 is active on both" in refusal(storages, db)
    one.eval("box.space._bucket:replace{16, 'receiving'}")
    assert "bucket 16 is moving" in refusal(storages, db)
    code, _, err = cli.run("adopt", one.address, cli.address(db))
    assert code == 1 and "guest may not read" in err
    code, _, err = cli.run("adopt", f"reader:wrong@{one.address}")
    assert code == 1 and "PICODATA_SOURCE_PASSWORD" in err and "wrong" not in err


def test_an_omitted_replicaset_with_the_last_buckets_is_noticed(storages, db):
    """The sources have the buckets 1 to 30, as the target, but vshard has more."""
    one = storages[0]
    assert "check that every replicaset is named" in adopt(storages, db, "--dry-run")[1]
    one.eval("""
        rawset(_G, 'vshard', {storage = {info = function() return {replicasets = {a = {}, b = {}, c = {}}} end}})
        box.schema.func.create('vshard.storage.info')
        box.schema.user.grant('reader', 'execute', 'function', 'vshard.storage.info')
    """)
    assert "vshard has 3 replicasets, and the sources are 2" in refusal(storages, db)
    one.eval("box.space._bucket:insert{31, 'garbage'}")
    assert "1 of the buckets up to 31" in refusal(storages, db)


def test_another_shard_index_and_the_sharding_key_of_ddl(storages, db):
    """vshard puts the key 1 into the bucket 477 of 3,000 by its text, and into 1614 by its MessagePack."""
    for storage in storages:
        storage.eval("""
            box.space.users:drop()
            local orders = box.schema.space.create('orders', {format = {
                {'id', 'unsigned'}, {'shard', 'unsigned'}, {'bucket_id', 'unsigned'},
            }})
            orders:create_index('pk')
            orders:create_index('shard', {parts = {'shard'}, unique = false})
            orders:insert{7, 1614 % 30, 1}
            for name, value in pairs{key = {'bucket_id'}, func = 'vshard.router.bucket_id_mpcrc32'} do
                local space = box.schema.space.create('_ddl_sharding_' .. name)
                space:create_index('pk', {parts = {1, 'string'}})
                space:insert{'orders', value}
            end
        """)
    assert 'no space is sharded by an index "bucket_id"' in refusal(storages, db)
    assert 'no space is sharded by an index "shad"' in refusal(storages, db, "--shard-index", "shad")
    assert adopt(storages, db, "--shard-index", "1", "--dry-run")[0]["orders"]["source_rows"] == 1
    assert 'field "shard" is renamed to bucket_id' in adopt(storages, db, "--shard-index", "shard")[1]
    assert db.connection.call("crud.insert", "orders", [8, None, 1])[0]["rows"] == [[8, 24, 1]]
    assert db.sql("SELECT id, bucket_id, bucket_id_ FROM orders ORDER BY id") == [[7, 24, 1], [8, 24, 1]]


def test_a_bucket_id_inside_a_field_fails_its_space(storages, db):
    storages[0].eval("""
        local documents = box.schema.space.create('documents')
        documents:create_index('pk')
        documents:create_index('bucket_id', {parts = {{2, 'unsigned', path = 'bucket'}}, unique = false})
        documents:insert{1, {bucket = 1}}
    """)
    assert "not a field of its own" in adopt(storages, db, status=1)[1] and tables(db) == ["users"]


def test_a_field_named_bucket_id_does_not_shard_a_plain_space(plain, db):
    plain.eval("""
        for type, value in pairs{string = 'photos', unsigned = 5000} do
            local space = box.schema.space.create('of_' .. type, {format = {{'id', 'unsigned'}, {'bucket_id', type}}})
            space:create_index('pk')
            space:insert{1, value}
        end
    """)
    assert "only for vshard" in refusal([plain], db, "--shard-index", "bucket_id")
    assert 'field "bucket_id" is renamed to bucket_id_' in adopt([plain], db)[1]
    for name, value in [("of_string", "photos"), ("of_unsigned", 5000)]:
        assert db.connection.call("crud.get", name, 1)[0]["rows"] == [[1, value]]
    assert db.sql("INSERT INTO of_unsigned VALUES (1, 2) ON CONFLICT DO NOTHING") == 0


# Stops a process when this instance creates an index whose name has the given end.
STOP_AT_INDEX = """
local pid, signal, suffix = ...
local ffi = require('ffi')
pcall(ffi.cdef, 'int kill(int, int);')
local function stop(_, index)
    if index ~= nil and index[3]:endswith(suffix) and pid ~= nil then
        ffi.C.kill(pid, signal)
        pid = nil
    end
end
box.space._index:on_replace(stop)
"""
# The first is created with the table, and the second when its rows are loaded.
BEFORE_THE_COPY, AFTER_THE_COPY = "age", "email"


@contextlib.contextmanager
def stopped_command(storages, db, index):
    """Runs the command, and yields its process when it is stopped at the creation of an index."""
    words, env = command(storages, db)
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
    gated = ["sh", "-c", 'read _ && exec "$@"', "sh", cli.PROGRAM, *words]
    with subprocess.Popen(gated, env=env, text=True, **pipes) as process:
        try:
            db.eval(STOP_AT_INDEX, process.pid, int(signal.SIGSTOP), index)
            print(file=process.stdin, flush=True)
            state = os.waitid(os.P_PID, process.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)
            assert state.si_code == os.CLD_STOPPED, process.communicate()
            yield process
        finally:
            process.kill()


MOVE_OF_BUCKET_1 = "box.space._bucket:replace{1, 'sent'}", "box.space._bucket:insert{1, 'active'}"


@pytest.mark.parametrize(
    ("index", "changes", "message"),
    [
        (BEFORE_THE_COPY, ["box.space.users:delete(1)"], 'space "users" was written during the copy'),
        (AFTER_THE_COPY, ["box.space.users:update(1, {{'+', 'age', 1}})"], 'space "users" was written during the copy'),
        (AFTER_THE_COPY, MOVE_OF_BUCKET_1, "buckets have moved during the copy"),
        (AFTER_THE_COPY, ["box.schema.space.create('new')"], "the schema has changed during the copy"),
    ],
    ids=["delete", "update", "move", "schema"],
)
def test_a_change_of_the_source_during_the_copy_is_noticed(storages, db, index, changes, message):
    with stopped_command(storages, db, index) as process:
        for storage, change in zip(storages, changes, strict=False):
            storage.eval(change)
        process.send_signal(signal.SIGCONT)
        _, err = process.communicate(timeout=WAIT_S)
    assert process.returncode == 1 and message in err and tables(db) == []


def test_an_interrupted_run_leaves_no_table_and_can_be_repeated(storages, db):
    with stopped_command(storages, db, AFTER_THE_COPY):
        [temporary] = tables(db)
        assert temporary.startswith("users (adopting")
    storages[0].eval("box.space.users:delete(1)")
    assert adopt(storages, db)[0]["users"]["table_rows"] == 299
    assert tables(db) == ["users"] and db.sql("SELECT count(*) FROM users") == [[299]]
