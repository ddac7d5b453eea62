"""Ordinary Lua in the sandbox of roles: modules, FFI types, fibers, errors, log lines, callers and bytes."""

import itertools
import subprocess

import msgpack
import pytest
import tarantool

from harness import wait_until
from harness.errors import CODES, expect_error
from harness.programs import deploy, notes, run, submit, user, wait_finished

NUMBERS = itertools.count(1)


@pytest.fixture(scope="module")
def cluster(shared_factory):
    cluster = shared_factory.cluster(2).start().wait_balanced()
    cluster[0].sql("CREATE TABLE t (id INT PRIMARY KEY, v INT, b VARBINARY)")
    return cluster


@pytest.fixture
def db(cluster):
    return cluster[0]


def evaluate(db, body, more=None):
    """Deploys a function with this body as the next version of the role `lab`, and calls it."""
    deploy(db, "lab", f"function role.functions.f() {body} end", str(next(NUMBERS)), more=more)
    return db.call("role.call", "lab.f")


NAME = "return ..."
ROCKS = ".rocks/share/tarantool/"
MODULES = {
    "a folder named like the role": ("return require('lab.util')", {"lab/util.lua": NAME}, "lab.util"),
    "the role's name as a prefix": ("return require('lab.util')", {"util.lua": "return 1"}, 1),
    "a package": ("return require('a')", {"a/init.lua": "return require((...) .. '.b')", "a/b.lua": NAME}, "a.b"),
    "a relative path": ("package.path = './v/?.lua' return require('a.b')", {"v/a/b.lua": NAME}, "a.b"),
    "a path from the source": (
        "package.path = debug.sourcedir() .. '/x/../v/?/init.lua;' .. package.path return require('a')",
        {"v/a/init.lua": NAME},
        "a",
    ),
    "a path from the search root": (
        "package.path = package.searchroot() .. '/v/?.lua' return require('a')",
        {"v/a.lua": NAME},
        "a",
    ),
    "another search root": ("package.setsearchroot('v') return require('a')", {"v/a.lua": NAME}, "a"),
    "a rock": ("return require('a')", {ROCKS + "a/init.lua": NAME, ROCKS + "template.lua": "{{name}} = "}, "a"),
    "a rock named like the role": ("return require('lab')", {ROCKS + "lab.lua": NAME}, "lab"),
    "a rock named like a built-in module": ("return require('json').encode(1)", {ROCKS + "json.lua": NAME}, "1"),
    "a wrapper of a built-in module": (
        "return require('json').twice(1)",
        {"json.lua": "local json = require('json') return {twice = function(v) return json.encode({v, v}) end}"},
        "[1,1]",
    ),
    "module()": (
        "return {require('a.old').name(), a.old._NAME, rawget(outside, 'a') == nil}",
        {"a/old.lua": "module(..., package.seeall) function name() return tostring(_PACKAGE) end"},
        ["a.", "a.old", True],
    ),
    "preload": ("package.preload.a = function(name) return name .. '!' end return require('a')", {}, "a!"),
    "a loader": ("table.insert(package.loaders, function() return tostring end) return require('zz')", {}, "zz"),
    "a module that is loaded again": (
        "require('a') package.loaded.a = nil return require('a')",
        {"a.lua": "count = (count or 0) + 1 return count"},
        2,
    ),
    "a second try after an error": (
        "pcall(require, 'a') ready = true return require('a')",
        {"a.lua": "return assert(ready)"},
        True,
    ),
    "an optional file for Lua 5.3": ("return (pcall(require, 'a'))", {"a.lua": "return 1 << 2 & 4"}, False),
    "dofile": ("word = 'own' return dofile('data/a.conf')", {"data/a.conf": "return word"}, "own"),
    "a string method": ("function string.twice(s) return s .. s end return ('a'):twice()", {}, "aa"),
    "table.new": ("require('table.new') return #table.new(4, 0)", {}, 0),
}


@pytest.mark.parametrize("case", MODULES)
def test_modules_load_as_in_plain_tarantool(db, case):
    body, more, expected = MODULES[case]
    assert evaluate(db, body, more) == expected


def test_a_circular_require_is_reported(db):
    more = {"a.lua": "return require('b')", "b.lua": "local a = require('a') return a"}
    assert "loop in require: module 'a'" in expect_error("PROCEDURE", evaluate, db, "require('a')", more)


def test_a_string_method_added_by_a_role_is_private_to_it(db):
    assert evaluate(db, "function string.mine() return 1 end return ('a'):mine()") == 1
    assert evaluate(db, "return ('a').mine == nil") is True
    assert db.eval("return ('a').mine == nil, string.mine == nil") == [True, True]


def test_modules_load_from_an_absolute_path_and_from_a_c_rock(db, tmp_path):
    (tmp_path / "on_disk.lua").write_text("leaked = 1 return 'disk'")
    source = """void lua_pushnumber(void *, double);
        int luaopen_fast_sum(void *l) { lua_pushnumber(l, 42); return 1; }"""
    subprocess.run(["cc", "-shared", "-fPIC", "-xc", "-o", tmp_path / "c.so", "-"], input=source.encode(), check=True)
    body = f"package.path = '{tmp_path}/?.lua' return {{require('on_disk'), require('fast.sum'), outside.leaked}}"
    assert evaluate(db, body, {".rocks/lib/tarantool/fast/sum.so": (tmp_path / "c.so").read_bytes()}) == ["disk", 42]


def test_compiling_a_large_file_does_not_block_other_fibers(db):
    data = "return {" + "".join(f'{{{n},"name {n:040}"}},\n' for n in range(60_000)) + "}"
    db.eval("""rawset(_G, 'turns', 0)
        rawset(_G, 'counter', require('fiber').create(function()
            while true do require('fiber').sleep(0) turns = turns + 1 end
        end))""")
    try:
        assert evaluate(db, "return #require('data')", {"data.lua": data}) == 60_000
    finally:
        assert db.eval("counter:cancel() return turns")[0] > 200


def test_each_role_version_has_its_own_ffi_metatype(db):
    code = """local ffi = require('ffi')
    ffi.cdef[[
        /* A point; with a semicolon. */
        #pragma pack(push, 1)
        typedef struct { char tag; int x; } spot; // packed
        #pragma pack(pop)
        struct line { char tag; int x; }; enum { SIDES = 4 }; MORE
    ]]
    local Spot = ffi.metatype('spot', {
        __index = {version = function() return VERSION end},
        __add = function(a, b) return a.x + b.x end,
        __tostring = function() return 'spot ' .. VERSION end,
    })
    function role.functions.f()
        local one = Spot(0, 2)
        return {one:version(), one + one, tostring(one), ffi.sizeof('spot'), ffi.sizeof('struct line')}
    end"""
    deploy(db, "typed", code.replace("MORE", ""))
    assert db.call("role.call", "typed.f") == ["1", 4, "spot 1", 5, 8]
    expect_error(
        "CONFIG", deploy, db, "typed", code.replace("MORE", "") + " function role.validate() return false end", "2"
    )
    assert db.call("role.call", "typed.f")[0] == "1"
    deploy(db, "typed", code.replace("MORE", "int getpid(void);"), "3")
    assert db.call("role.call", "typed.f") == ["3", 4, "spot 3", 5, 8]


@pytest.mark.parametrize(
    ("before", "after"),
    [
        ("typedef struct { int x; } rec;", "typedef struct { float x; } rec;"),
        ("struct tagged { int x; };", "struct tagged { int x, y; };"),
        ("typedef int (*callback)(int);", "typedef int (*callback)(double);"),
        ("static const int LIMIT = 1;", "static const int LIMIT = 2;"),
    ],
)
def test_a_changed_c_type_is_refused(db, before, after):
    def declare(text):
        return deploy(db, "changed", f"require('ffi').cdef('{text}')", str(next(NUMBERS)))

    declare(before)
    declare(before.replace(" ", "  "))
    assert "give it a new name" in expect_error("ROLE_FAILED", declare, after)


def test_two_roles_may_spell_one_typedef_differently(db):
    deploy(db, "spelled", "require('ffi').cdef('typedef struct { long a; } shared_t;')")
    assert evaluate(db, "require('ffi').cdef('typedef struct { int64_t a; } shared_t;') return 1") == 1
    assert "role spelled" in expect_error("PROCEDURE", evaluate, db, "require('ffi').cdef('typedef char shared_t;')")


def test_fiber_join_returns_results_cancellation_and_errors(db):
    body = """local function joined(body, is_cancelled)
        local one = fiber.new(body)
        one:set_joinable(true)
        fiber.yield()
        if is_cancelled then one:cancel() end
        return one:join()
    end
    return {
        select('#', joined(function() return nil, nil, 3, nil end)),
        (joined(function() fiber.sleep(100) end, true)),
        select(2, joined(function() box.error({code = 404, reason = 'gone'}) end)).code,
    }"""
    assert evaluate(db, body) == [5, False, 404]


@pytest.mark.parametrize(
    "recursion",
    [
        "return (('a'):gsub('a', again))",
        "table.sort({1, 2}, again)",
        "return coroutine.wrap(again)() + 1",
    ],
)
def test_a_recursion_through_c_is_an_error(db, recursion):
    # On a busy machine the watchdog could interrupt the thousands of coroutines first, with a different error.
    db.call("set_setting", "lua_busy_max_ms", 2000)
    try:
        with pytest.raises(tarantool.error.DatabaseError, match="stack overflow"):
            evaluate(db, f"local function again() {recursion} end again()")
    finally:
        db.call("set_setting", "lua_busy_max_ms", None)


def test_failed_sorts_do_not_count_toward_the_nesting_limit(db):
    body = """for _ = 1, 200 do assert(select(2, pcall(table.sort, {1, 2}, function() error('no', 0) end)) == 'no') end
    local list = {1, 3, 2} table.sort(list, function(a, b) return a > b end) return list"""
    assert evaluate(db, body) == [3, 2, 1]


def test_a_finalizer_that_raises_is_logged(db):
    body = """local ffi = require('ffi') ffi.cdef('struct handle { int fd; };')
    ffi.gc(ffi.new('int[1]'), function() error('closed twice') end)
    ffi.metatype('struct handle', {__gc = function() error('closed thrice') end})()"""
    evaluate(db, body)
    db.eval("collectgarbage() collectgarbage()")
    failures = [line for line in db.log().splitlines() if "role lab: a finalizer failed" in line]
    assert sorted(line.split()[-1] for line in failures) == ["thrice", "twice"]


def test_errors_have_tracebacks(db):
    store = "local store = {}\nfunction store.save()\n picodata.crud.insert('t', {'x'})\nend\nreturn store"
    code = """local store = require('store')
    function role.functions.plain() store.save() end
    function role.functions.atomic() picodata.atomic(function() store.save() end) end
    function role.functions.tail() return picodata.crud.get('nothing', 1) end
    function role.functions.spin() while true do end end
    function role.tasks.a(tx) tx.insert('t', {tx.key, 'x'}) end
    function role.functions.later() fiber.new(function() store.save() end) end"""
    deploy(db, "traced", code, more={"store.lua": store})

    def failure(name, function):
        return expect_error(name, db.call, "role.call", f"traced.{function}")

    assert "(traceback: traced/store.lua:3 in save, traced/init.lua:6)" in failure("WRONG_TYPE", "plain")
    assert "(traceback: traced/store.lua:3 in save, traced/init.lua:7)" in failure("WRONG_TYPE", "atomic")
    assert "tail call of the function at traced/init.lua:8" in failure("NO_SUCH_TABLE", "tail")
    assert "(traceback: traced/init.lua:9)" in failure("LIMIT_EXCEEDED", "spin")
    assert "(traceback: traced/init.lua:10)" in run(db, "traced.a", 1, attempts=1)["error"]
    db.call("role.call", "traced.later")
    wait_until(lambda: "traced/store.lua:3 in save, traced/init.lua:11" in db.log(), "the fiber's error")


def test_log_lines_name_the_role_and_the_task(cluster, db):
    code = """local log = require('log')
    function role.functions.f() log.info('%d%% done', 50) log.warn('100% sure') log.info({rows = 3}) end
    function role.tasks.a() log.info('handled') end
    role.tasks.b = {compute = function() log.info('computed') end}"""
    deploy(db, "chatty", code)
    db.call("role.call", "chatty.f")
    a, b = (run(db, f"chatty.{name}")["id"] for name in "ab")
    log = "".join(instance.log() for instance in cluster)
    assert "I> role chatty: 50% done" in log and "init.lua:6 W> role chatty: 100% sure" in log
    assert '"role":"chatty"' in log
    assert f"role chatty, task chatty.a {a}: handled" in log and f"role chatty, task chatty.b {b}: computed" in log


def test_a_role_function_knows_its_caller_and_submits_tasks_as_that_user(cluster, db):
    code = """role.tasks.a = {}
    function role.functions.who() return role_caller() end
    function role.functions.through() return picodata.role.call('asked.who') end
    function role.functions.submit() return picodata.task.submit{task = 'asked.a', args = {'mine'}}.id end
    function role.functions.insert()
        picodata.sql([[INSERT INTO _pico_task (task, args) VALUES ('asked.a', '["by sql"]')]])
    end
    function role.tasks.b() return role_caller() == nil end"""
    deploy(db, "asked", code)
    grants = [f"EXECUTE ON FUNCTION asked.{name}" for name in ("who", "through", "submit", "insert")]
    ann, bob = user(db, "ann", *grants), user(db, "bob")
    assert ann.connection.call("asked.who")[0] == ann.call("role.call", "asked.through") == "ann"
    assert set(ann.call("role.call", "asked.who", [], {"on": "all"}).values()) == {"ann"}
    assert {ann.call("call", "t", key, "read", "asked.who") for key in range(10)} == {"ann"}
    assert db.call("role.call", "asked.who") == "admin" and run(db, "asked.b")["result"] is True
    task = ann.call("role.call", "asked.submit", [], {"on": cluster[1].name})
    assert ann.call("task.get", task)["args"] == ["mine"] and "args" not in bob.call("task.get", task)
    expect_error("ACCESS_DENIED", bob.call, "task.cancel", task)
    assert ann.call("task.cancel", task)["state"] == "cancelled"
    ann.call("role.call", "asked.insert")
    assert ann.sql("SELECT args FROM _pico_task WHERE task = 'asked.a' AND state = 'waiting'") == [['["by sql"]']]
    db.call("role.drop", "asked", {"force": True})


def test_roles_and_procedures_can_raise_their_own_error_codes(cluster, db):
    raises = "box.error({code = code, reason = 'no such order'})"
    deploy(db, "coded", f"function role.functions.f(code) {raises} end")
    db.sql(f"CREATE PROCEDURE coded(code INT) LANGUAGE lua ON TABLE t (code) AS $$ {raises} $$")
    calls = [lambda code: db.connection.call("coded.f", [code])]
    calls += [lambda code, i=instance: db.call("role.call", "coded.f", [code], {"on": i.name}) for instance in cluster]
    calls += [lambda code, i=instance: i.sql("CALL coded(?)", code) for instance in cluster]
    for call in calls:
        with pytest.raises(tarantool.error.DatabaseError) as raised:
            call(404)
        assert raised.value.args[:2] == (404, "no such order")
        # Small codes are reserved for Tarantool.
        expect_error("PROCEDURE", call, 3)


def test_binary_values_stay_binary_through_functions_and_tasks(cluster, db):
    code = """role.tasks.outside = {queue = 'bytes'}
    function role.functions.echo(value) return value end
    function role.functions.row(id) return picodata.crud.get('t', id).rows[1] end
    function role.tasks.relay(tx, image) tx.submit{task = 'raw.outside', args = {{image = image}}} return image end"""
    deploy(db, "raw", code)
    image = b"\x89PNG\x00\xff" * 10
    db.call("crud.replace", "t", [7, None, image])
    for value in (image, [image, "я"], {"image": image}, "я"):
        assert db.connection.call("raw.echo", [value])[0] == value
        assert db.call("role.call", "raw.echo", [value], {"on": cluster[1].name}) == value
    assert db.connection.call("raw.row", [7])[0] == db.call("call", "t", 7, "read", "raw.row", [7]) == [7, None, image]
    assert run(db, "raw.relay", None, image)["result"] == image
    claimed = db.call("task.claim", {"queue": "bytes", "wait": 60})
    assert [task["args"] for task in claimed] == [[{"image": image}]]
    db.eval("require('picodata').task.submit{task = 'raw.outside', args = {'\\255'}}")
    assert db.call("task.claim", {"queue": "bytes", "wait": 60})[0]["args"] == [b"\xff"]
    table_as_key = "require('picodata').task.submit{task = 'raw.outside', args = {{[{1}] = 2}}}"
    assert "the key of a map" in expect_error("ARGUMENT", db.eval, table_as_key)


def raw_call(instance, function, args):
    """Returns the error code of a call with raw MessagePack arguments, which Python could not pack."""
    connection = instance.connect()
    request = msgpack.packb({0: 10, 1: 1}) + b"\x82\x22" + msgpack.packb(function) + b"\x21" + args
    connection._socket.sendall(b"\xce" + len(request).to_bytes(4, "big") + request)
    result = msgpack.Unpacker(strict_map_key=False)
    result.feed(connection._read_response())
    return next(result)[0] & 0x7FFF


@pytest.mark.parametrize("level", [b"\x91", b"\x81\x01"])
def test_deeply_nested_arguments_are_refused(db, level):
    deploy(db, "deep", "function role.functions.f() end")
    db.eval("rawset(_G, 'deep_global', function() end)")
    at_key = b"\x95" + b"".join(map(msgpack.packb, ["t", 1, "read"]))
    for depth, code in ((100, 0), (100_000, CODES["LIMIT_EXCEEDED"])):
        args = b"\x91" + level * depth + b"\x01"
        assert raw_call(db, "deep.f", args) == code
        assert raw_call(db, "picodata.role.call", b"\x92" + msgpack.packb("deep.f") + args) == code
        for function in ("deep.f", "deep_global"):
            assert raw_call(db, "picodata.call", at_key + msgpack.packb(function) + args) == code
        assert raw_call(db, "picodata.help", args) == code


@pytest.mark.parametrize("text", ["[" * 100_000, "- " * 100_000, "&a [*a]"], ids=["flow", "block", "alias"])
def test_a_deeply_nested_manifest_is_refused(db, text):
    assert "role.yaml" in expect_error("CONFIG", db.call, "role.deploy", {"role.yaml": text, "init.lua": "return {}"})


def test_a_deeply_nested_result_is_an_error(db):
    body = "local value = {} for _ = 1, 1e5 do value = {value} end return value"
    assert "cannot be encoded" in expect_error("PROCEDURE", evaluate, db, body)


def test_methods_of_a_task_can_be_called_with_a_colon(db):
    code = """function role.tasks.write(tx) tx:replace('t', {tx.key, 5}) return tx:get('t', tx.key).rows[1][2] end
    function role.tasks.later(tx) tx:retry(1000, 'not yet') end
    role.tasks.never = {compute = function(task) task:give_up('no') end}"""
    deploy(db, "colon", code)
    assert run(db, "colon.write", 20)["result"] == 5
    given_up = wait_finished(db, submit(db, "colon.never"))
    assert (given_up["state"], given_up["attempt"]) == ("dead", 1) and given_up["error"].endswith("no")
    later = submit(db, "colon.later")
    assert wait_until(lambda: db.call("task.get", later).get("error"), "the first attempt").endswith("not yet")


def test_a_handler_fails_by_returning_false_and_a_reason(db):
    deploy(db, "denied", "function role.tasks.a(tx, reason) tx.replace('t', {tx.key}) return false, reason end")
    failed, done = run(db, "denied.a", 30, "why", attempts=1), run(db, "denied.a", 31)
    assert (failed["state"], done["state"], done["result"]) == ("dead", "done", False) and "why" in failed["error"]
    assert db.sql("SELECT id FROM t WHERE id IN (30, 31)") == [[31]]


@pytest.mark.parametrize("hook", ["init", "apply_config", "apply"])
def test_a_role_written_for_cartridge_or_tarantool_3_is_refused(db, hook):
    code = f"function role.{hook}() note('{hook}') end "
    assert f'"{hook}" is never called' in expect_error("CONFIG", deploy, db, "foreign", code, hook)
    deploy(db, "foreign", code + f"function role.functions.f() role.{hook}() end", hook + "1")
    deploy(db, "foreign", code + f"role.start = role.{hook}", hook + "2")
    assert notes(db, "foreign")[-1] == hook
