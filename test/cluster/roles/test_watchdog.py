"""Protections shared by roles and Lua procedures: the watchdog, private globals, and the memory limit."""

import json
import signal
from concurrent.futures import ThreadPoolExecutor

import pytest

from harness import wait_until
from harness.errors import expect_error
from harness.instance import START
from harness.programs import Client, deploy, notes
from harness.waiting import LATE_TIMEOUT_S

OUTSIDE = "local fiber, outside = require('fiber'), getmetatable(_G).__index "


@pytest.fixture(scope="module")
def db(shared_factory):
    db = shared_factory.cluster(1).start()[0]
    db.sql("CREATE TABLE t (id INT PRIMARY KEY)")
    return db


def procedure(db, name, body, head="()"):
    db.sql(f"CREATE OR REPLACE PROCEDURE {name}{head} LANGUAGE lua AS $$ {OUTSIDE} {body} $$")


def is_dead(db, name):
    return db.eval(f"return {name}:status() == 'dead'")[0]


def test_a_procedure_has_its_own_globals(db):
    procedure(db, "careless", "type, string.format = 'gold', nil count = (count or 0) + 1 return count")
    procedure(db, "other", "return {type(count), type(string.format)}")
    assert [db.sql("CALL careless()") for _ in range(2)] == [[["1"]], [["2"]]]
    assert db.sql("CALL other()") == [['["nil","function"]']]
    assert Client(db).sql("SELECT 1") == [[1]]
    procedure(db, "leaving", "os.exit(0)")
    assert "a procedure cannot stop its instance" in expect_error("PROCEDURE", db.sql, "CALL leaving()")


def test_procedures_share_what_they_write_through_the_table_of_globals(db):
    body = "_G.rate = 5 rawset(_G, 'fee', 6) mine = 1 _G.mine = _G.mine + 1 return {rate, mine, rawget(_G, 'mine')}"
    procedure(db, "writer", body)
    procedure(db, "reader", "return {_G.rate, fee, rawget(_G, 'rate'), type(_G.mine)}")
    assert db.sql("CALL writer()") == [["[5,2,2]"]]
    assert db.sql("CALL reader()") == [['[5,6,5,"nil"]']]
    assert db.eval("return rate, fee") == [5, 6]


def test_a_fiber_of_a_procedure_is_interrupted(db):
    procedure(db, "starter", "outside.spinner = fiber.new(function() while true do end end)")
    db.sql("CALL starter()")
    wait_until(lambda: is_dead(db, "spinner"), "the fiber's end")


@pytest.mark.parametrize("end", ["DROP PROCEDURE keeper", "CREATE OR REPLACE PROCEDURE keeper() LANGUAGE lua AS ''"])
def test_a_procedures_fibers_stop_when_it_is_dropped_but_only_after_its_running_calls(db, end):
    body = """outside.gate = fiber.channel()
    outside.kept = fiber.new(function() while true do pcall(fiber.sleep, 100) end end)
    return outside.gate:get()"""
    db.eval("rawset(_G, 'gate', nil)")
    procedure(db, "keeper", body)
    with ThreadPoolExecutor() as pool:
        call = pool.submit(Client(db).sql, "CALL keeper()")
        wait_until(lambda: db.eval("return gate ~= nil")[0], "the call")
        db.sql(end)
        assert not is_dead(db, "kept")
        db.eval("gate:put(7)")
        assert call.result() == [["7"]]
    wait_until(lambda: is_dead(db, "kept"), "the fiber's end")


@pytest.mark.parametrize("wait", ["fiber.yield()", "picodata.crud.replace('t', {1})"])
def test_procedures_that_wake_together_run_in_separate_event_loop_turns(db, wait):
    # Together they need 2 s after each wait. Had they run in one turn of the loop, they would have been interrupted.
    body = f"""local now = require('clock').monotonic
    outside.waiting = (outside.waiting or 0) + 1
    while outside.waiting % 100 ~= 0 do fiber.sleep(0.01) end
    {wait}
    local stop = now() + 0.02 while now() < stop do end"""
    procedure(db, "busy", body)
    calls = """local fiber, results = require('fiber'), {}
    local over = fiber.channel(100)
    for _ = 1, 100 do
        fiber.create(function()
            local is_good, failure = pcall(require('picodata').call, nil, nil, nil, 'busy', {}, {timeout = 60})
            over:put(is_good or tostring(failure))
        end)
    end
    for at = 1, 100 do results[at] = over:get() end
    return results"""
    assert Client(db).connection.eval(calls)[0] == [True] * 100


@pytest.mark.parametrize("handler", ["function() fiber.sleep(1000) end", "function() while true do end end"])
def test_an_xpcall_handler_cannot_evade_the_watchdog(db, handler):
    body = f"xpcall(function() while true do end end, {handler})"
    deploy(db, "handled", f"function role.functions.f() {body} end", options={"draft": True})
    procedure(db, "handled", body)
    for _ in range(2):
        expect_error("LIMIT_EXCEEDED", db.call, "role.call", "handled.f")
        expect_error("LIMIT_EXCEEDED", db.sql, "CALL handled()")


def test_internal_lua_code_cleans_up_when_its_caller_is_interrupted(db, tmp_path):
    deploy(db, "saver", "function role.functions.save(to) picodata.backup(to) end")
    # The backup has already pinned the files when it calls box.snapshot, where it waits until it is cancelled.
    db.eval("""rawset(_G, 'snapshot', box.snapshot)
        rawset(box, 'snapshot', function()
            rawset(_G, 'saving', require('fiber').self()) require('fiber').sleep(1000)
        end)""")
    try:
        options = {"timeout": LATE_TIMEOUT_S}
        expect_error("UNKNOWN", db.call, "role.call", "saver.save", [str(tmp_path / "copy")], options)
        wait_until(lambda: is_dead(db, "saving"), "the call's end")
    finally:
        db.eval("rawset(box, 'snapshot', snapshot)")
    assert not any(checkpoint["references"] for checkpoint in db.eval("return box.info.gc().checkpoints")[0])


def test_encoding_a_result_is_time_limited_and_yields_to_other_fibers(db):
    procedure(db, "endless", "return setmetatable({}, {__serialize = function() while true do end end})")
    expect_error("LIMIT_EXCEEDED", db.sql, "CALL endless()")
    body = """local rows = {}
    for n = 1, 30000 do rows[n] = {n, 'a'} if n % 1000 == 0 then fiber.yield() end end
    outside.switches = 0
    local call = fiber.self()
    fiber.new(function() while call:status() ~= 'dead' do outside.switches = switches + 1 fiber.sleep(0) end end)
    return rows"""
    rows = [[n, "a"] for n in range(1, 30001)]
    procedure(db, "as_json", body)
    assert json.loads(db.sql("CALL as_json()")[0][0]) == rows and db.eval("return switches")[0] > 5
    procedure(db, "as_rows", body, "() RETURNS TABLE (n INT, a TEXT)")
    assert db.sql("CALL as_rows()") == rows and db.eval("return switches")[0] > 5


@pytest.fixture
def small(factory):
    """An instance with a low Lua memory limit, and a role that uses almost none of it."""
    db = factory.cluster(1).start()[0]
    db.call("set_setting", "lua_memory_max_mb", 48)
    db.call("set_setting", "lua_busy_max_ms", 10_000)
    deploy(db, "innocent", "function role.start() note('start') end")
    return db


def test_a_procedure_above_the_memory_limit_is_reset_without_reloading_roles(small):
    grow = "local kept = {} for n = 1, 1000 do kept[n] = ('x'):rep(2e6) .. n outside.held = n fiber.yield() end"
    procedure(small, "growing", grow)
    assert "lua_memory_max_mb" in expect_error("LIMIT_EXCEEDED", small.sql, "CALL growing()")
    assert small.eval("return held")[0] < 50
    procedure(small, "hoarding", "kept = kept or {} table.insert(kept, ('y'):rep(4e6) .. #kept) return #kept")
    assert max(int(small.sql("CALL hoarding()")[0][0]) for _ in range(40)) < 20
    assert "procedure hoarding: reset" in small.log() and notes(small, "innocent") == ["start"]


def test_only_the_role_that_holds_the_memory_is_reloaded_and_freed(small):
    code = """local cache = {}
    function role.functions.add(n, bytes)
        for _ = 1, 100 do require('json') end
        cache[n] = ('x'):rep(bytes) .. n
        return #cache
    end"""
    deploy(small, "leaking", code)
    for n in range(1, 20):
        small.call("role.call", "leaking.add", [n, 10])
    small.call("role.call", "leaking.add", [20, 50_000_000])
    wait_until(lambda: small.call("role.call", "leaking.add", [1, 10]) == 1, "a call after the reload")
    assert notes(small, "innocent") == ["start"]


def test_signals_and_limits_of_newer_tarantools_are_respected(factory, monkeypatch):
    # Those versions limit a fiber's slice and have a SIGURG handler. This one exits with the signal's number.
    before = """local ffi, fiber = require('ffi'), require('fiber')
    ffi.cdef('void *signal(int, void *); void _exit(int);')
    ffi.C.signal(23, ffi.cast('void *', ffi.C._exit))
    local set_max_slice = fiber.set_max_slice or tostring
    fiber.set_max_slice = function(seconds) rawset(_G, 'slice', seconds) set_max_slice(seconds) end
    """
    monkeypatch.setattr("harness.instance.START", before + START)
    db = factory.cluster(1).start()[0]
    assert db.eval("return slice")[0] > 86400
    procedure(db, "spin", "while true do end")
    expect_error("LIMIT_EXCEEDED", db.sql, "CALL spin()")
    db.process.send_signal(signal.SIGURG)
    assert db.exit_code() == signal.SIGURG
