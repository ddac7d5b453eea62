"""An index built concurrently with writes that roll back contains exactly the rows of its table."""

import pytest
import tarantool

from harness import wait_until

pytestmark = pytest.mark.long_timers

ROWS = 100_000
# Runs a statement that builds an index of t, and runs a write in every event loop turn during the build.
WRITE_DURING_BUILD = """
    local text, write = ...
    local picodata, fiber, is_over, turns = require('picodata'), require('fiber'), false, 0
    write = loadstring('local picodata, row = ... ' .. write)
    fiber.create(function()
        while not is_over do
            local t = box.space.t
            if box.space._index:get{t.id, 1} ~= nil and t.index[1] == nil then
                turns = turns + 1
                fiber.create(pcall, write, picodata, t.index[0]:min())
            end
            fiber.yield()
        end
    end)
    local is_done, failure = pcall(picodata.sql, text)
    is_over = true
    assert(turns > 0, 'no write met the build')
    assert(is_done, tostring(failure))
"""
YIELD = "require('fiber').yield()"
ONCE = "if rawget(_G, 'has_written') then return end rawset(_G, 'has_written', true)"
KEY = "{row[1], row.id, 1}"


@pytest.fixture
def instance(factory):
    instance = factory.cluster(1).start()[0]
    instance.sql("CREATE TABLE t (id INT, part INT, v INT CHECK (v > 0), PRIMARY KEY (id, part)) DISTRIBUTED BY (id)")
    instance.sql(f"INSERT INTO t SELECT n, 1, n FROM generate_series(1, {ROWS}) g (n)")
    return instance


@pytest.mark.parametrize(
    "write",
    [
        "picodata.crud.update('t', {row.id, 1}, {{'=', 'v', -1}})",
        "picodata.crud.insert_many('t', {{row.id, 0, 5}, {row.id, 1, 5}}, {rollback_on_error = true})",
        "picodata.atomic(function() picodata.crud.delete('t', {row.id, 1}) error('no') end)",
        f"picodata.atomic(function() picodata.crud.update('t', {{row.id, 1}}, {{{{'+', 'v', {ROWS}}}}}) {YIELD} end)",
        f"picodata.atomic(function() picodata.crud.delete('t', {{row.id, 1}}) {YIELD} end)",
        f"{ONCE} box.begin() box.space.t:update({KEY}, {{{{'=', 'v', -1}}}}) box.rollback()",
        f"{ONCE} box.begin() local s = box.savepoint() box.space.t:delete({KEY})"
        " box.rollback_to_savepoint(s) box.commit()",
    ],
    ids=["update", "insert", "delete", "update that yields", "delete that yields", "box.rollback", "savepoint"],
)
def test_rolled_back_writes_leave_no_entries_in_the_new_index(instance, write):
    instance.eval(WRITE_DURING_BUILD, "CREATE INDEX by_v ON t (v)", write)
    in_order = "return box.space.t.index.by_v:pairs():enumerate():all(function(n, row) return row.v == n end)"
    assert instance.eval(f"{in_order}, box.space.t.index.by_v:len(), box.space.t:len()") == [True, ROWS, ROWS]


def test_a_duplicate_written_during_the_build_fails_a_unique_index(instance):
    write = "if row.part == 1 then picodata.crud.insert_many('t', {{row.id, 0, row.v}, {row.id, -1, row.v + 1}}) end"
    with pytest.raises(tarantool.error.DatabaseError, match="undone"):
        instance.eval(WRITE_DURING_BUILD, "CREATE UNIQUE INDEX once ON t (id, v)", write)


def test_committed_writes_do_not_restart_the_build(instance):
    instance.eval(
        WRITE_DURING_BUILD, "CREATE INDEX by_v ON t (v)", "picodata.crud.update('t', {row.id, 1}, {{'+', 'v', 1}})"
    )
    assert "was rolled back" not in instance.log()
    assert instance.eval("return box.space.t.index.by_v:len()") == [ROWS]
    wait_until(lambda: instance.trigger_count("t") == 0, "the triggers to be removed")


def test_a_trigger_whose_last_use_ends_during_the_build_is_removed(instance):
    # The transaction that has filled the table leaves its trigger for 2 s, and this makes the build take longer.
    delay = "local clock = require('clock') local now = clock.monotonic() while clock.monotonic() < now + 0.03 do end"
    instance.call("set_setting", "schema_timeout_s", 100)
    instance.eval(WRITE_DURING_BUILD, "CREATE INDEX by_v ON t (v)", delay)
    wait_until(lambda: instance.trigger_count("t") == 0, "the triggers to be removed")


def test_constant_updates_of_a_global_table_do_not_prevent_an_index(factory):
    """Each update of a global table is first tried locally and rolled back."""
    instance = factory.cluster(1).start()[0]
    instance.sql("CREATE TABLE t (id INT PRIMARY KEY, v INT) DISTRIBUTED GLOBALLY")
    instance.sql("INSERT INTO t SELECT n, n FROM generate_series(1, 10000) g (n)")
    instance.eval(
        WRITE_DURING_BUILD, "CREATE INDEX by_v ON t (v)", "picodata.crud.update('t', row.id, {{'+', 'v', 1}})"
    )
    assert "was rolled back" not in instance.log()
    assert instance.eval("return box.space.t.index.by_v:len()") == [10000]


def test_a_write_that_fails_in_the_wal_leaves_no_entry_in_the_new_index(factory):
    cluster = factory.cluster(1)
    cluster[0].prefix = ["env", "--ignore-signal=XFSZ"]
    instance = cluster.start()[0]
    instance.sql("CREATE TABLE t (id INT PRIMARY KEY, v INT)")
    instance.sql(f"INSERT INTO t SELECT n, n FROM generate_series(1, {ROWS}) g (n)")
    # No file may grow while this one write is committed.
    write = f"""{ONCE}
        local ffi, FILE_SIZE = require('ffi'), 1
        ffi.cdef('int setrlimit(int resource, const int64_t *limits);')
        ffi.C.setrlimit(FILE_SIZE, ffi.new('int64_t[2]', 1, -1))
        rawset(_G, 'is_written', pcall(picodata.crud.update, 't', row.id, {{{{'=', 'v', -1}}}}))
        ffi.C.setrlimit(FILE_SIZE, ffi.new('int64_t[2]', -1, -1))"""
    instance.eval(WRITE_DURING_BUILD, "CREATE INDEX by_v ON t (v)", write)
    in_order = "box.space.t.index.by_v:pairs():enumerate():all(function(n, row) return row.v == n end)"
    assert instance.eval(f"return is_written, {in_order}, box.space.t.index.by_v:len()") == [False, True, ROWS]
