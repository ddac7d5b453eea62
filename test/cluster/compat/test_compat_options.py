"""Every option in the surface files is still accepted, results keep their fields, and every feature of roles still
works."""

import itertools
import re
import time

import pytest

from compat.surface import SURFACE, names
from harness import wait_until
from harness.errors import expect_error
from harness.programs import deploy, files

CRUD_VALUES = {
    "timeout": 5, "fields": ["id"], "noreturn": True, "bucket_id": 1, "mode": "read", "vshard_router": "x",
    "fetch_latest_metadata": True, "force_map_call": True, "fullscan": True, "batch_size": 10, "yield_every": 10,
    "request_timeout": 5, "prefer_replica": True, "balance": True, "skip_nullability_check_on_flatten": True,
    "first": 1, "after": [1, 0], "rollback_on_error": True, "stop_on_error": True, "return_errors": True,
}  # fmt: skip
ADD = [["+", "n", 1]]
TASK = {"task": "shop.echo", "table": "t", "key": 1, "args": [1]}
TASK_VALUES = {
    **TASK, "idempotency_key": "once", "remember": 60, "run_at": "2020-01-01 00:00:00+00", "delay": 0.01,
    "expires": 3600, "attempts": 2, "timeout": 5, "queue": "other", "priority": 1,
}  # fmt: skip
SHOP = """
function role.functions.echo(...) return {...} end
function role.tasks.echo(tx, ...) return {...} end
function role.tasks.refuse(tx) tx.give_up('no luck') end
role.tasks.outside = {queue = 'outside'}
"""
KEYS = itertools.count(100)


@pytest.fixture(scope="module")
def cluster(shared_factory):
    cluster = shared_factory.cluster(2, bucket_count=60).start().wait_balanced()
    cluster[0].sql("CREATE TABLE t (id INT PRIMARY KEY, n INT)")
    cluster[0].sql("CREATE PROCEDURE nothing() LANGUAGE sql AS 'DELETE FROM t WHERE id = 1'")
    deploy(cluster[0], "shop", SHOP)
    return cluster


@pytest.fixture(scope="module")
def one(cluster):
    return cluster[0]


@pytest.fixture
def resumes_balancing(one):
    yield
    one.call("balance", "on")


def options_of(function):
    return [option for name, option in SURFACE["function option"] if name == function]


def each_option(function, values, given=()):
    """Checks that all options of a function are covered, and returns an options map for each of `values`. The caller
    tests the options in `given` itself."""
    assert set(options_of(function)) == {*values, *given}, function
    return [value if " " in option else {option: value} for option, value in values.items()]


def test_every_function_with_options_is_covered():
    tried = """
        sql create_table drop_table create_index balance set_weight expel schedule.set role.deploy role.call
        role.configure role.rollback role.drop task.run task.submit task.claim task.fail task.finish task.get task.wait
        task.cancel task.retry task.set_queue recover
    """
    listed = {name for name, _ in SURFACE["function option"] if not name.startswith("picodata.crud.")}
    assert listed == {"a task", *(f"picodata.{name}" for name in tried.split())}


def crud_arguments(function):
    """Returns the arguments that go between the table name and the options."""
    key = next(KEYS)
    row = {"id": key, "n": 0} if "_object" in function else [key, 0]
    if function.startswith(("insert", "replace")):
        return [[row] if function.endswith("_many") else row]
    if function.startswith("upsert"):
        return [[[row, ADD]]] if function.endswith("_many") else [row, ADD]
    return {"get": [key], "delete": [key], "update": [key, ADD], "len": [], "truncate": []}.get(function, [None])


def test_every_crud_function_accepts_its_options(one):
    functions = {found[1] for name in names("function") if (found := re.match(r"picodata\.crud\.(\w+).*opts", name))}
    tried = set()
    for functions_with_it, option in SURFACE["function option"]:
        pattern = functions_with_it.split(",")[0].replace("*", r"\w+")
        for function in sorted(name for name in functions if re.fullmatch(pattern, f"picodata.crud.{name}")):
            one.call(f"crud.{function}", "t", *crud_arguments(function), {option: CRUD_VALUES[option]})
            tried.add(option)
    assert tried == set(CRUD_VALUES)


def test_sql_and_table_functions_accept_their_options(one):
    for options in each_option("picodata.sql", {"timeout": 5, "rows_max": 100, "memory_max_mb": 64}):
        one.call("sql", "SELECT 1", [], options)
    columns = [{"name": "a", "type": "integer"}, {"name": "b", "type": "text", "nullable": True}, ["c", "integer"]]
    table = {
        "name": "made", "columns": columns, "primary_key": ["a"], "distribution": "sharded", "sharding_key": ["a"],
        "tier": "default", "engine": "memtx", "durability": "local", "if_not_exists": True, "timeout": 10,
    }  # fmt: skip
    index = {"name": "made_b", "columns": ["a", "b"], "unique": True, "if_not_exists": True, "timeout": 10}
    dropping = {"if_exists": True, "timeout": 10}
    for function, *args in (("create_table", table), ("create_index", "made", index), ("drop_table", "made", dropping)):
        assert {option.split()[0] for option in options_of(f"picodata.{function}")} == set(args[-1])
        assert one.call(function, *args) is True
    formatted = [{"name": "a", "type": "integer", "is_nullable": False}]
    one.call("create_table", {"name": "made_too", "format": formatted, "primary_key": ["a"], "distribution": "global"})


@pytest.mark.usefixtures("resumes_balancing")
def test_placement_functions_accept_their_options(cluster, one):
    each_option("picodata.balance", {}, ["speed 'off'", "speed in MiB a second", "speed 'on'", "dry_run"])
    for speed in ("off", 10, "on"):
        one.call("balance", speed, {"dry_run": True})
        one.call("balance", speed)
    each_option("picodata.set_weight", {}, ["dry_run", "weight 'auto'"])
    one.call("set_weight", "default_1", "auto", {"dry_run": True})
    each_option("picodata.expel", {}, ["a list of names", "dry_run", "cancel"])
    other = cluster[1].name
    one.call("expel", [other], {"dry_run": True})
    one.call("balance", "off")
    one.call("expel", [other])
    one.call("expel", other, {"cancel": True})
    one.call("balance", "on")
    assert one.state_of(cluster[1]) == "Online"


def test_recover_accepts_its_options(one):
    """test_majority_lost.py runs a real recovery. Here the call fails for the unknown instance, not for an
    option."""
    each_option("picodata.recover", {}, ["lost", "confirm"])
    assert "nobody" in expect_error("NO_SUCH_INSTANCE", one.call, "recover", {"lost": ["nobody"], "confirm": "x"})


def test_role_functions_accept_their_options(one, tmp_path):
    folder = "a folder on the machine of the instance"
    values = {"config": {"size": 1}, "settle": 0, "timeout": 30, "draft": True}
    schema = {"size": {"type": "integer", "default": 0}}
    for version, options in enumerate(each_option("picodata.role.deploy", values, [folder])):
        deploy(one, "tried", version=str(version), options=options, config=schema)
    for path, text in files("tried", version="9", config=schema).items():
        (tmp_path / path).write_text(text)
    one.call("role.deploy", str(tmp_path), {"settle": 0})
    for options in each_option("picodata.role.configure", {"timeout": 30}):
        one.call("role.configure", "tried", {"size": 2}, options)
    for function, values in (
        ("rollback", {"down": True, "timeout": 30}),
        ("drop", {"force": True, "forget_migrations": True, "timeout": 30}),
    ):
        each_option(f"picodata.role.{function}", values)
        one.call(f"role.{function}", "tried", values)
    values = {"on = 'all'": {"on": "all"}, "on = an instance": {"on": one.name}, "timeout": 5}
    for options in each_option("picodata.role.call", values):
        assert one.call("role.call", "shop.echo", [1], options) in ([1], {"i1": [1], "i2": [1]})
    assert one.connection.call("shop.echo", [1])[0] == one.call("call", "t", 1, "read", "shop.echo", [1]) == [1]


def test_task_functions_accept_their_options(one):
    values = {
        **TASK_VALUES,
        "task = a procedure": {"task": "nothing", "args": []},
        "semantics = exactly_once or at_most_once": {"semantics": "at_most_once"},
        "run_at in seconds since 1970": {"run_at": time.time()},
    }
    for function in ("submit", "run", "get", "wait", "cancel", "retry"):
        each_option(f"picodata.task.{function}", {"timeout": 30})
    for options in each_option("a task", values):
        submitted = one.call("task.submit", {**TASK, **options}, {"timeout": 30})
        assert one.call("task.wait", submitted["id"], {"timeout": 30})["state"] == "done", options
        assert one.call("task.run", {**TASK, **options}, {"timeout": 30})["state"] == "done", options
    late = one.call("task.submit", {**TASK, "delay": 3600})["id"]
    for function in ("get", "cancel", "retry"):
        one.call(f"task.{function}", late, {"timeout": 30})
    settings = {"weight": 2, "running_max": 5, "waiting_max": 100, "ordered": True}
    for options in each_option("picodata.task.set_queue", settings):
        one.call("task.set_queue", "tried", options)


def claim_task(one):
    claim = {"queue": "outside", "max": 1, "wait": 30, "lease": 60, "worker": "w"}
    each_option("picodata.task.claim", claim)
    one.call("task.submit", {**TASK, "task": "shop.outside", "idempotency_key": str(next(KEYS))})
    [task] = one.call("task.claim", claim)
    return task


def test_external_worker_functions_accept_their_options(one):
    for options in each_option("picodata.task.fail", {"retry_after": 3600, "give_up": True}):
        one.call("task.fail", claim_task(one)["token"], "no luck", options)
    statements = {"sql": ["DELETE FROM t WHERE id = 1", ["DELETE FROM t WHERE id = ?", [1]]]}
    [options] = each_option("picodata.task.finish", {"sql = {text or {text,params},...}": statements})
    token = claim_task(one)["token"]
    one.call("task.extend", token, 60)
    assert one.call("task.finish", token, 1, options)["state"] == "done"


def test_schedules_accept_their_options(one):
    values = {name: TASK_VALUES[name] for name in (*TASK, "expires", "queue", "attempts", "timeout", "priority")}
    values |= {"semantics": "at_most_once", "cron": "0 0 1 1 *", "zone": "Asia/Tokyo", "overlap": True}
    given = ["every", "missed = last or all or none"]
    for options in each_option("picodata.schedule.set", values, given):
        one.call("schedule.set", "tried", {**TASK, "cron": "0 0 2 1 *", **options})
    for missed in ("last", "all", "none"):
        one.call("schedule.set", "tried", {**TASK, "every": 86400, "missed": missed})
    one.call("schedule.drop", "tried")


# Fields that are present only during a failure, a move or a wait. The tests of those states check them.
CONDITIONAL = """
    queries:instances[].error sql:warnings role.status:next_version role.status:migrating role.status:instances[].step
    role.status:instances[].error
"""


def lacks(value, path):
    """Whether a result lacks the field at `path`. An empty list counts as having every field."""
    for part in path.split("."):
        name = part.removesuffix("[]")
        if name and name not in value:
            return True
        value = value[name] if name else value
        if part.endswith("[]"):
            if not value:
                return False
            value = value[0]
    return False


@pytest.mark.usefixtures("resumes_balancing")
def test_results_keep_their_fields(one, tmp_path):
    deploy(one, "failing")
    deploy(one, "failing", version="2")
    expect_error("ROLE_FAILED", deploy, one, "failing", "function role.start() error('no') end", version="3")
    done = one.call("task.run", {**TASK, "idempotency_key": "fields"})
    late = one.call("task.submit", {**TASK, "delay": 3600})
    task = claim_task(one)
    running = one.call("task.get", task["id"])
    one.call("task.fail", task["token"], "no luck", {"give_up": True})
    ended = one.call("task.get", task["id"]) | one.call("task.get", done["id"])
    one.call("balance", "off")
    wait_until(lambda: not one.status()["moves"], "the end of all moves, which a backup needs")
    results = {
        "sql": one.call("sql", "SELECT 1 AS a") | one.call("sql", "BEGIN; DELETE FROM t WHERE id = 1; COMMIT"),
        "crud.*_many": one.call("crud.insert_many", "t", [[2, 0], [2, 0]], {"return_errors": True}),
        "role.status": one.call("role.status", "failing"),
        "task.submit": late,
        "task.claim": [task],
        "task.run": done | one.call("task.run", {**TASK, "task": "shop.refuse"}),
        "task.wait": one.call("task.wait", task["id"]) | one.call("task.wait", done["id"]),
        "task.get": one.call("task.get", late["id"]) | running | ended,
        "backup": one.call("backup", str(tmp_path / "copy")),
        **{function: one.call(function) for function in ("queries", "settings", "options", "status", "plan")},
    }
    fields = [(function.removeprefix("picodata."), path) for function, path in SURFACE["answer field"]]
    assert {function for function, _ in fields} - set(results) == {"recover"}
    missing = {f"{name}:{path}" for name, path in fields if name in results and lacks(results[name], path)}
    assert missing <= set(CONDITIONAL.split())


EVERYTHING = """
local library = require('lib.name')
for _, step in ipairs{'validate', 'start', 'configure'} do role[step] = function(config) assert(config.text) end end
function role.check() return true end
function role.stop() end
function role.functions.parts() return {library, role_file('note.txt'), role_config().text, type(picodata.sql)} end
function role.functions.refuse() return nil, 'refused' end
local function kinds(holder, names)
    local found = {}
    for _, name in ipairs(names) do found[name] = type(holder[name]) end
    return found
end
function role.tasks.plain(tx, names) return kinds(tx, names) end
role.tasks.with_defaults = {
    run = role.tasks.plain, queue = 'q', semantics = 'at_most_once', attempts = 2, timeout = 5, priority = 1,
}
role.tasks.computed = {
    compute = function(task) return kinds(task, task.args[1]) end,
    apply = function(tx, result) result.args_in_apply = type(tx.args) return result end,
}
role.tasks.outside = {}
role.tasks.applied = {apply = function() end}
"""
CONFIG = {
    "text": {"type": "string", "required": True, "secret": True},
    **{ty: {"type": ty, "default": value} for ty, value in (("integer", 1), ("number", 0.5), ("boolean", True))},
    **{ty: {"type": ty, "default": value} for ty, value in (("array", [1]), ("map", {"a": 1}))},
}
FILES = {
    "lib/name.lua": "return 'library'",
    "note.txt": "note",
    "migrations/1_a.sql": "CREATE TABLE a (id INT PRIMARY KEY);\n-- down\nDROP TABLE a;",
    "migrations/2_b.sql": "CREATE TABLE b (id INT PRIMARY KEY);",
    "migrations/2_b.down.sql": "DROP TABLE b;",
    "test/any.lua": "return {}",
}


def test_a_role_can_use_every_role_feature(one):
    manifest = {"description": "d", "needs": ["shop"], "timeout": 10, "config": CONFIG}
    manifest["schedules"] = {"yearly": {"task": "whole.plain", "args": [[]], "cron": "0 0 1 1 *"}}
    everywhere = {"copies": 1, "tier": "default", "failure_domain": {}, "labels": {}}
    for version, place in enumerate(["one", "masters", 1, everywhere, "all"]):
        options = {"config": {"text": "given"}}
        deploy(one, "whole", EVERYTHING, str(version), options, more=FILES, place=place, **manifest)
    one.call("role.configure", "whole", {"integer": 2})
    wait_until(lambda: one.call("role.status", "whole")["state"] == "healthy", "a healthy role")
    assert one.call("role.call", "whole.parts") == ["library", "note", "given", "function"]
    assert "refused" in expect_error("PROCEDURE", one.call, "role.call", "whole.refuse")
    for handler, holder in (("plain", "tx."), ("with_defaults", "tx."), ("computed", "task.")):
        members = [name for name, notes in SURFACE["tx"] if name.startswith(holder) and notes != "[in apply]"]
        is_function = {name.removeprefix(holder).split("(")[0]: "(" in name for name in members}
        task = {**TASK, "task": f"whole.{handler}", "args": [list(is_function)], "idempotency_key": handler}
        kinds = one.call("task.run", task)["result"]
        assert "nil" not in kinds.values(), kinds
        assert {name: kinds[name] == "function" for name in is_function} == is_function
