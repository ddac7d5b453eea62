"""Roles on a cluster without faults: functions, life cycle, configuration, upgrades, migrations, bad input."""

import os
import re
from concurrent.futures import ThreadPoolExecutor

import pytest
import tarantool

from harness import wait_until
from harness.errors import expect_error
from harness.programs import Client, deploy, files, notes, user
from harness.settings import changed_settings
from harness.waiting import LATE_TIMEOUT_S
from harness.workers import Worker

pytestmark = pytest.mark.long_timers

WHO = "function role.functions.who() return {me(), VERSION} end\n"
LIFE = """
function role.start(config) note('start ' .. VERSION .. (config.word or '')) end
function role.stop() note('stop ' .. VERSION) end
"""


@pytest.fixture(scope="module")
def cluster(shared_factory):
    return shared_factory.pairs(memtx_memory=512 << 20)


@pytest.fixture
def db(cluster):
    return cluster[0]


def versions(db, role):
    return {version for _, version in db.call("role.call", f"{role}.who", [], {"on": "all"}).values()}


def tables(db, prefix):
    return [name for (name,) in db.sql("SELECT name FROM _pico_table WHERE starts_with(name, ?) ORDER BY 1", prefix)]


def test_functions_are_callable_on_every_instance_when_deploy_returns(cluster, db):
    status = deploy(db, "shop", WHO + "function role.functions.echo(a, b, c) return {a, b == nil, c} end")
    assert (status["state"], status["functions"]) == ("healthy", ["shop.echo", "shop.who"])
    for instance in cluster:
        assert instance.connection.call("shop.who")[0] == [instance.name, "1"]
        assert instance.connection.call("shop.echo", ({"a": 1}, None, "я"))[0] == [{"a": 1}, True, "я"]
        assert db.call("role.call", "shop.who", [], {"on": instance.name})[0] == instance.name
    assert set(db.call("role.call", "shop.who", [], {"on": "all"})) == {i.name for i in cluster}
    masters = {db.call("call", "t", key, "read", "shop.who")[0] for key in range(30)}
    assert masters == {replicaset["master"] for replicaset in db.status()["replicasets"]}
    assert db.sql("SELECT version, state FROM _pico_role WHERE name = 'shop'") == [["1", "healthy"]]
    assert "shop.who" in expect_error("NO_SUCH_FUNCTION", db.call, "role.call", "shop.woh")
    assert "i1" in expect_error("NO_SUCH_INSTANCE", db.call, "role.call", "shop.who", [], {"on": "i11"})
    expect_error("ARGUMENT", db.call, "role.call", "shop.who", 5)
    cluster.wait_one_schema()


def test_the_execute_privilege_survives_upgrades_and_is_dropped_with_the_role(db):
    code = "function role.functions.count() return picodata.sql('SELECT count(*) FROM t').rows[1][1] end"
    deploy(db, "paid", code)
    app = user(db, "app")
    calls = [
        lambda: app.connection.call("paid.count")[0],
        lambda: app.call("role.call", "paid.count"),
        lambda: app.call("call", "t", 1, "read", "paid.count"),
    ]
    for call in calls:
        assert "GRANT EXECUTE ON FUNCTION paid.count TO app" in expect_error("ACCESS_DENIED", call)
    db.sql("GRANT EXECUTE ON FUNCTION paid.count TO app")
    deploy(db, "paid", code, "2")
    assert [call() for call in calls] == [0, 0, 0]
    assert "config" not in app.call("role.status", "paid")
    db.call("role.drop", "paid")
    deploy(db, "paid", code)
    expect_error("ACCESS_DENIED", calls[0])


def test_roles_have_their_own_globals_and_modules(db):
    code = """shared = require('lib.word') string.own = shared
    function role.functions.get() return {shared, string.own, require('lib/word'), role_file('a.txt')} end"""
    for name in ("left", "right"):
        deploy(db, name, code, more={"lib/word.lua": f"return '{name}'", "a.txt": name})
    assert [db.call("role.call", f"{name}.get") for name in ("left", "right")] == [["left"] * 4, ["right"] * 4]
    assert db.eval("return rawget(_G, 'shared'), string.own, package.loaded['lib.word']") == [None] * 3


def test_the_life_cycle_follows_configuration_upgrade_rollback_and_drop(cluster, db):
    config = {"word": {"default": "a"}}
    deploy(db, "life", LIFE, config=config)
    deploy(db, "life", LIFE, config=config)
    db.call("role.configure", "life", {"word": "b"})
    deploy(db, "life", LIFE + "function role.configure(config) note('now ' .. config.word) end", "2", config=config)
    assert db.call("role.configure", "life", {"word": None})["config"] == {"word": "a"}
    assert db.call("role.rollback", "life")["version"] == "1"
    expect_error("NO_SUCH_ROLE", db.call, "role.rollback", "life")
    db.call("role.drop", "life")
    steps = "start 1a, stop 1, start 1b, start 2b, stop 1, now a, start 1b, stop 2, stop 1"
    assert {", ".join(notes(instance, "life")) for instance in cluster} == {steps}


def test_configuration_is_checked_before_anything_changes_and_secrets_stay_hidden(cluster, db):
    code = """local key
    function role.validate(config) if config.size > 9 then return nil, 'too large for ' .. config.key end end
    function role.start(config) key = config.key note(config.size) assert(config.size ~= 7, 'not with ' .. key) end
    function role.functions.fail() error('no luck with ' .. key) end"""
    config = {"size": {"type": "integer", "default": 1}, "key": {"secret": True, "required": True}}
    assert "key" in expect_error("CONFIG", deploy, db, "conf", code, config=config)
    status = deploy(db, "conf", code, config=config, options={"config": {"key": "s3cr3t"}})
    assert status["config"] == {"size": 1, "key": "***"}
    assert "integer" in expect_error("CONFIG", db.call, "role.configure", "conf", {"size": "1"})
    assert '"size"' in expect_error("CONFIG", db.call, "role.configure", "conf", {"sise": 1})
    assert "too large for ***" in expect_error(
        "CONFIG", db.call, "role.configure", "conf", {"size": 10, "key": "s3cr3t2"}
    )
    assert "with ***" in expect_error("PROCEDURE", db.call, "role.call", "conf.fail")
    assert notes(db, "conf") == [1]
    assert "not with ***" in expect_error("ROLE_FAILED", db.call, "role.configure", "conf", {"size": 7})
    restored = db.call("role.status", "conf")
    assert (restored["state"], restored["config"]["size"], notes(db, "conf")[-1]) == ("healthy", 1, 1)
    assert db.call("role.configure", "conf", {"size": 2})["state"] == "healthy"
    assert not any("s3cr3t" in instance.log() for instance in cluster)


def test_a_secret_stays_hidden_in_json_and_in_a_version_that_forgets_to_mark_it(db):
    code, secret = "function role.functions.fail() error(role_config()) end", {"key": 'ab/c"d\\e\nf'}
    deploy(db, "coded", code, config={"key": {"secret": True}}, options={"config": secret})
    assert '{"key":"***"}' in expect_error("PROCEDURE", db.call, "role.call", "coded.fail")
    assert deploy(db, "coded", code, "2", config={"key": {"type": "string"}})["config"] == {"key": "***"}


def broken(code="", **rest):
    return files("bad", code, "2", **rest)


BAD = {
    "no manifest": ({"init.lua": "return {}"}, "CONFIG", "role.yaml"),
    "no code": ({"role.yaml": "name: bad"}, "CONFIG", "init.lua"),
    "no folder": ("/nonexistent", "CONFIG", "not a folder"),
    "no yaml": ({**broken(), "role.yaml": "name: [bad"}, "CONFIG", "role.yaml"),
    "a wrong name": (files("my-shop"), "CONFIG", "my-shop"),
    "an unknown option": (broken(plase="all"), "CONFIG", '"place"'),
    "a version that exists": (files("bad", "local other"), "ALREADY_EXISTS", "other files"),
    "syntax": (broken(more={"lib/a.lua": "\n\nlocal = 1"}), "SYNTAX", "bad/lib/a.lua:3"),
    "no table": ({**broken(), "init.lua": "local a"}, "CONFIG", "returns no table"),
    "a misspelt part": (broken("function role.Start() end"), "CONFIG", '"start"'),
    "a part in the singular": (broken("role.task, role.tasks = role.tasks"), "CONFIG", '"tasks"'),
    "code that raises": (broken("error('boom')"), "ROLE_FAILED", "bad/init.lua:5: boom"),
    "code that spins": (broken("while true do end"), "ROLE_FAILED", "without yielding"),
    "start raises": (broken("function role.start() error('boom') end"), "ROLE_FAILED", "on i1 in start"),
    "start hangs": (
        broken("function role.start() fiber.sleep(1e9) end", timeout=1),
        "ROLE_FAILED",
        "timed out waiting",
    ),
    "start exits": (broken("function role.start() os.exit(0) end"), "ROLE_FAILED", "cannot stop its instance"),
    "a third fails": (broken("function role.check() return me() ~= 'i3' end"), "ROLE_FAILED", "on i3 in check"),
    "a wrong task": (broken("role.tasks.a = {compte = print}"), "CONFIG", '"compute"'),
    "a lacking need": (broken(needs=["nothing"]), "NO_SUCH_ROLE", "deploy nothing first"),
    "a circle": (broken(needs=["user"]), "CONFIG", "bad needs user needs bad"),
    "too many copies": (broken(place={"copies": 5}), "CONFIG", "4 instances"),
    "no such label": (broken(place={"labels": {"a": "b"}}), "CONFIG", "0 instances"),
    "a wrong cron": (broken(schedules={"a": {"task": "bad.a", "cron": "61 * * * *"}}), "CONFIG", "valid minute"),
    "an unknown task": (broken(schedules={"a": {"task": "bad.a", "every": 1}}), "NO_SUCH_FUNCTION", "bad.a"),
    "wrong SQL": (broken(more={"migrations/1.sql": "SELECT 1; CREAT x"}), "SYNTAX", "1.sql: statement 2"),
    "a call": (broken(more={"migrations/1.sql": "CALL p()"}), "UNSUPPORTED", "cannot contain CALL"),
    "too much": (broken(more={"a": "x" * (16 << 20)}), "LIMIT_EXCEEDED", "16 MiB"),
}


@pytest.mark.parametrize("case", BAD)
def test_an_invalid_deploy_reports_the_reason_and_keeps_the_old_version(db, case):
    deploy(db, "bad", WHO)
    deploy(db, "user", needs=["bad"])
    given, code, words = BAD[case]
    assert words in expect_error(code, db.call, "role.deploy", given, {"settle": 0})
    assert versions(db, "bad") == {"1"} and db.call("role.status", "bad")["state"] == "healthy"
    assert "user" in expect_error("IN_USE", db.call, "role.drop", "bad")


@pytest.mark.slow
def test_a_role_of_the_maximum_size_is_deployed_intact(cluster, db):
    data = os.urandom(8 << 20).hex()[:-2000]
    deploy(db, "large", "function role.functions.tail() return role_file('a'):sub(-20) end", more={"a": data})
    assert {instance.call("role.call", "large.tail") for instance in cluster} == {data[-20:]}
    db.call("role.drop", "large")


def test_a_version_that_fails_during_the_settle_time_never_serves(db):
    deploy(db, "sick", WHO)
    fails_later = WHO + "function role.start() fiber.create(function() fiber.sleep(0.2) error('later') end) end"
    expect_error("ROLE_FAILED", deploy, db, "sick", fails_later, "2", {"settle": 20})
    failure = db.call("role.status", "sick")["failure"]
    assert (failure["version"], failure["instance"], failure["step"]) == ("2", "i1", "a fiber")
    assert "later" in failure["error"] and versions(db, "sick") == {"1"}


def test_a_concurrent_deploy_is_refused_and_rollback_aborts_the_running_one(db):
    deploy(db, "twice", WHO)
    with ThreadPoolExecutor() as pool:
        first = pool.submit(deploy, Client(db), "twice", WHO + LIFE, "2", {"settle": 60})
        wait_until(lambda: notes(db, "twice") == ["start 2"], "the new version to start")
        assert versions(db, "twice") == {"1"}
        assert "version 2" in expect_error("CONFLICT", deploy, db, "twice", WHO, "3")
        db.call("role.rollback", "twice")
        assert "on request" in expect_error("ROLE_FAILED", first.result)
    assert notes(db, "twice") == ["start 2", "stop 2"]


def test_running_calls_finish_on_their_version_or_are_interrupted(db):
    code = """function role.functions.slow(flag)
        note('called') while not rawget(outside, flag) do pcall(fiber.sleep, 0.01) end return VERSION
    end"""
    with changed_settings(db, role_drain_s=5):
        deploy(db, "drain", WHO + code)
        with ThreadPoolExecutor() as pool:
            ends, hangs = (pool.submit(Client(db).call, "role.call", "drain.slow", [f], {"timeout": 60}) for f in "ab")
            wait_until(lambda: len(notes(db, "drain")) == 2, "both calls")
            deploy(db, "drain", WHO + code, "2")
            assert versions(db, "drain") == {"2"}
            db.eval("rawset(_G, 'a', true)")
            assert ends.result() == "1"
            assert "interrupted" in expect_error("CANCELLED", hangs.result)


@pytest.mark.no_errors
def test_upgrades_under_load_fail_no_call(cluster, db):
    code = "local is_up function role.start() fiber.sleep(0.01) is_up = true end function role.stop() is_up = false end"
    code += " function role.functions.f() fiber.sleep(0.001) return assert(is_up) end"
    deploy(db, "busy", code)
    callers = [Worker(lambda _, c=client: c.connection.call("busy.f")) for client in map(Client, cluster)]
    for caller in callers:
        caller.start()
    for version in "2345":
        deploy(db, "busy", code, version)
    expect_error("ROLE_FAILED", deploy, db, "busy", code + " function role.check() return me() ~= 'i4' end", "6")
    db.call("role.rollback", "busy")
    for caller in callers:
        caller.finish()
        assert caller.rounds > 0


@pytest.mark.parametrize(
    "loop",
    [
        "while true do end",
        "while true do pcall(function() while true do end end) end",
        "loadstring('while true do end')()",
        "coroutine.wrap(function() while true do end end)()",
        "table.sort({1, 2, 3}, function() while true do end end)",
    ],
)
def test_lua_that_never_yields_is_interrupted_without_a_failover(db, loop):
    deploy(db, "spin", f"function role.functions.f() {loop} end", options={"draft": True})
    before = [(one["master"], one["in_sync"]) for one in db.status()["replicasets"]]
    with ThreadPoolExecutor() as pool:
        for call in [pool.submit(Client(db).call, "call", "t", 1, "write", "spin.f") for _ in range(5)]:
            assert "lua_busy_max_ms" in expect_error("LIMIT_EXCEEDED", call.result)
    assert [(one["master"], one["in_sync"]) for one in db.status()["replicasets"]] == before


def test_fibers_stop_with_their_role_even_if_they_catch_errors(db):
    code = """local function forever(wait, ...)
        fiber.name('stubborn') while true do pcall(wait, ...) end
    end
    function role.start()
        local channel, cond = fiber.channel(), fiber.cond()
        fiber.create(forever, channel.get, channel)
        fiber.new(forever, cond.wait, cond)
        fiber.create(function() fiber.create(forever, fiber.sleep, 100) end)
    end"""
    count = """return require('fun').iter(require('fiber').info())
        :grep(function(_, f) return f.name == 'stubborn' end):length()"""
    deploy(db, "fibers", code)
    assert db.eval(count) == [3]
    db.call("role.drop", "fibers")
    wait_until(lambda: db.eval(count) == [0], "the fibers to end")


def test_a_role_that_fails_is_restarted_and_shown_as_unhealthy(db):
    deploy(db, "frail", LIFE + "function role.check() if rawget(outside, 'is_ill') then return nil, 'ill' end end")
    db.eval("rawset(_G, 'is_ill', true)")
    wait_until(lambda: notes(db, "frail").count("start 1") > 2, "restarts")
    status = db.call("role.status", "frail")
    assert status["state"] == "unhealthy"
    assert status["instances"][0] == {
        "name": "i1",
        "version": "1",
        "state": "unhealthy",
        "step": "check",
        "error": "ill",
    }
    db.eval("rawset(_G, 'is_ill', nil)")
    wait_until(lambda: db.call("role.status", "frail")["state"] == "healthy", "its recovery")


def test_a_role_that_leaks_is_reloaded_before_memory_runs_out(factory):
    db = factory.cluster(1).start()[0]
    db.call("set_setting", "lua_memory_max_mb", 64)
    deploy(
        db,
        "leak",
        "local kept = {} function role.functions.f(n) table.insert(kept, ('x'):rep(4e6) .. n) return #kept end",
    )
    counts = [db.call("role.call", "leak.f", [n]) for n in range(100)]
    assert max(counts) < 20 and "role leak: reloaded" in db.log()


def test_migrations_run_once_and_down_only_on_request(db):
    more = {
        "migrations/2_a.sql": "CREATE TABLE m_a (id INT PRIMARY KEY, v TEXT); -- a; note\n"
        "INSERT INTO m_a VALUES (1, ';'), (2, '')",
        "migrations/10_b.sql": "UPDATE m_a SET v = v || 'x';",
    }
    deploy(db, "m", "function role.start() assert(picodata.crud.len('m_a') == 2) end", more=more)
    more["migrations/11_c.sql"] = "CREATE TABLE m_c (id INT PRIMARY KEY);\r\n-- +goose Down\r\nDROP TABLE m_c;"
    more["migrations/12_d.up.sql"] = "CREATE TABLE m_d (id INT PRIMARY KEY)"
    more["migrations/12_d.down.sql"] = "DROP TABLE m_d"
    for down, left in ((False, ["m_a", "m_c", "m_d"]), (True, ["m_a"])):
        deploy(db, "m", version="2", more=more)
        assert len(db.call("role.rollback", "m", {"down": down})["migrations"]) == len(left) + 1
        assert tables(db, "m_") == left
    db.call("role.drop", "m")
    deploy(db, "m", version="3", more=more)
    assert db.sql("SELECT v FROM m_a ORDER BY id") == [[";x"], ["x"]]
    changed = {**more, "migrations/10_b.sql": "DELETE FROM m_a"}
    assert "10_b.sql" in expect_error("ALREADY_EXISTS", deploy, db, "m", version="4", more=changed)


def test_a_migration_that_fails_undoes_this_deploy_and_nothing_older(db):
    db.sql("CREATE TABLE u_old (id INT PRIMARY KEY, kept INT)")
    more = {
        "migrations/1.sql": "CREATE TABLE u_a (id INT PRIMARY KEY);\n-- down\nDROP TABLE u_a;",
        "migrations/2.sql": """CREATE TABLE u_b (id INT PRIMARY KEY); ALTER TABLE u_old ADD COLUMN new INT;
            INSERT INTO u_b VALUES (1); CREATE TABLE u_old (id INT PRIMARY KEY); CREATE TABLE u_c (id INT PRIMARY KEY);
            -- down
            DROP TABLE u_c; ALTER TABLE u_old DROP COLUMN kept; ALTER TABLE u_old DROP COLUMN new; DROP TABLE u_old;
            DROP TABLE u_b;""",
    }
    assert "migrations/2.sql" in expect_error("ROLE_FAILED", deploy, db, "u", WHO, more=more)
    assert tables(db, "u_") == ["u_old"] and db.call("role.status", "u")["migrations"] == []
    assert [column["name"] for column in db.call("sql", "SELECT * FROM u_old")["metadata"]] == ["id", "kept"]
    with pytest.raises(tarantool.error.DatabaseError):
        db.connection.call("u.who")


def test_a_migration_can_change_more_rows_than_fit_in_one_write(db):
    text = "CREATE TABLE many (id INT PRIMARY KEY); INSERT INTO many SELECT * FROM generate_series(1, 60000)"
    deploy(db, "many", more={"migrations/1.sql": text})
    assert db.call("crud.len", "many") == 60000


@pytest.mark.parametrize("engine", ["memtx", "vinyl"])
def test_each_statement_of_a_migration_is_atomic_and_may_generate_keys(db, engine):
    db.sql(f"CREATE TABLE drawn_{engine} (id SERIAL PRIMARY KEY, v INT CHECK (v < 100)) USING {engine}")

    def filling(last):
        return {"migrations/1.sql": f"INSERT INTO drawn_{engine} (v) SELECT * FROM generate_series(1, {last})"}

    assert "may stay so" not in expect_error("ROLE_FAILED", deploy, db, f"draw_{engine}", more=filling(100))
    assert db.sql(f"SELECT count(*) FROM drawn_{engine}") == [[0]]
    deploy(db, f"draw_{engine}", version="2", more=filling(99))
    assert db.sql(f"SELECT count(*) FROM drawn_{engine}") == [[99]]


@pytest.mark.parametrize("up", ["SELECT 1; {fail}; {change}", "{change}; {fail}"])
def test_a_partly_applied_migration_is_undone_only_as_far_as_it_ran(db, up):
    db.sql(
        "DROP TABLE IF EXISTS prices; CREATE TABLE prices (id INT PRIMARY KEY, v INT); CREATE INDEX by_v ON prices (v)"
    )
    db.sql("INSERT INTO prices VALUES (1, 500)")
    up = up.format(fail="CREATE INDEX by_v ON prices (v)", change="UPDATE prices SET v = v * 100")
    text = up + ";\n-- Down Migration\nUPDATE prices SET v = v / 100; DROP INDEX by_v"
    expect_error("ROLE_FAILED", deploy, db, "half", more={"migrations/1.sql": text})
    assert db.sql("SELECT v FROM prices") == [[500]]
    db.sql("DROP INDEX by_v")


@pytest.mark.parametrize(
    ("file", "text", "code", "words"),
    [
        ("1_down.sql", "SELECT 1", "CONFIG", "NAME.down.sql"),
        ("1.sql", "SELECT 1;\n-- down: undo it\nSELECT 2", "CONFIG", "`-- down` alone"),
        ("1.sql", "DELETE FROM t WHERE id = -1; INSERT INTO t VALUES (-1, 1), (-1, 1)", "ROLE_FAILED", "may stay so"),
    ],
)
def test_a_risky_migration_fails_with_an_explanation(db, file, text, code, words):
    assert words in expect_error(code, deploy, db, "risky", more={f"migrations/{file}": text})


def test_a_partly_undone_migration_is_not_treated_as_applied(db):
    more = {"migrations/1.sql": "CREATE TABLE torn (id INT PRIMARY KEY);\n-- down\nDROP TABLE torn; DELETE FROM torn"}
    deploy(db, "torn")
    deploy(db, "torn", version="2", more=more)
    expect_error("ROLE_FAILED", db.call, "role.rollback", "torn", {"down": True})
    assert "only in part" in expect_error("ALREADY_EXISTS", deploy, db, "torn", version="2", more=more)


def test_global_lua_functions_keep_working_when_a_role_has_the_same_name(cluster, db):
    for instance in cluster:
        instance.eval("rawset(_G, 'legacy', {one = function() return 1 end})")
    deploy(db, "legacy", WHO)
    assert db.call("call", "t", 1, "read", "legacy.one") == 1


def test_a_rollback_does_not_repeat_schedule_periods(db):
    code, schedule = "function role.tasks.a() end", {"task": "back.a", "every": 0.05, "missed": "all", "overlap": True}
    text = "SELECT count(*), count(DISTINCT idempotency_key) FROM _pico_task WHERE task = 'back.a'"
    deploy(db, "back", code, schedules={"s": schedule})
    wait_until(lambda: db.sql(text)[0][0] > 2, "some periods")
    deploy(db, "back", code, "2")
    before = db.sql(text)[0][0]
    db.call("role.rollback", "back")
    wait_until(lambda: db.sql(text)[0][0] > before, "more periods")
    db.call("role.drop", "back", {"force": True})
    ((tasks, periods),) = db.sql(text)
    assert tasks == periods


def test_busy_fibers_that_wake_together_share_one_time_limit(db):
    code = """function role.functions.spin()
        local go = fiber.cond()
        for _ = 1, 30 do fiber.create(function() go:wait() note(1) while true do end end) end
        go:broadcast()
    end"""
    deploy(db, "crowd", code)
    db.call("role.call", "crowd.spin", [], {"on": db.name})
    assert len(wait_until(lambda: notes(db, "crowd"), "the first one")) <= 3


def test_a_busy_tcp_server_handler_is_interrupted(db):
    code = """function role.functions.serve()
        local socket = require('socket')
        local server = socket.tcp_server('127.0.0.1', 0, function(peer) peer:write('hi') while true do end end)
        return socket.tcp_connect('127.0.0.1', server:name().port):read(3), server:close()
    end"""
    deploy(db, "server", code)
    assert db.call("role.call", "server.serve") == "hi"


def test_a_missing_module_is_reported_with_the_line_of_its_require(db):
    assert "init.lua:5: the role has no lib/x.lua" in expect_error(
        "ROLE_FAILED", deploy, db, "lacking", "require('lib.x')"
    )


def test_lua_code_that_applies_the_catalog_is_not_jit_compiled(factory):
    # The JIT sometimes miscompiles certain loops once they are hot, after which no deploy would ever finish.
    db = factory.cluster(1).start()[0]
    db.eval("""rawset(_G, 'compiled', {})
        jit.opt.start('hotloop=1')
        jit.attach(function(event, _, func)
            if event == 'stop' then compiled[debug.getinfo(func).source] = true end
        end, 'trace')""")
    for number in range(10):
        deploy(db, f"r{number}", WHO + "role.tasks.a = {compute = 'checksum.adler32'}")
    compiled = db.eval("return compiled")[0]
    assert compiled
    assert not [source for source in compiled if source.startswith("=picodata.internal")]


def test_luafun_chain_stays_correct_when_jit_compiled(factory):
    db = factory.cluster(1).start()[0]
    code = """function role.functions.count()
        local count = 0
        for round = 1, 7000 do
            if round % 40 == 0 then jit.flush() fiber.yield() end
            for _ in require('fun').chain({unpack({1, 2, 3, 4, 5, 6}, 1, round * 3 % 7)}, {0}) do count = count + 1 end
        end
        return count
    end"""
    deploy(db, "chained", code)
    assert db.call("role.call", "chained.count") == 28000


def test_a_stuck_deploy_names_the_instance_and_the_reason(factory):
    db, other = factory.cluster(2).start()
    deploy(db, "first", WHO)
    logins = "debug.getregistry()['=picodata.internal.logins']"
    other.eval(f"{logins}.has_users = function() error('out of order') end")
    with ThreadPoolExecutor() as pool:
        waiting = pool.submit(deploy, Client(db), "second", WHO)
        wait_until(lambda: re.search("has not reached i2 yet: .*out of order", db.log()), "a warning")
        # This deploy comes last, because it lasts long enough to log the same warning.
        message = expect_error("UNKNOWN", deploy, db, "third", WHO, options={"timeout": LATE_TIMEOUT_S})
        other.eval(f"{logins} = nil")
        assert waiting.result()["state"] == "healthy"
    assert "has not reached i2 in time" in message
