"""Helpers for the tests of roles and tasks, which build roles from a few lines of Lua."""

import json

from harness import wait_until
from harness.waiting import WAIT_S

# `note` appends an event to a list outside the role's sandbox, which `notes` reads.
PRELUDE = """local fiber, role = require('fiber'), {functions = {}, tasks = {}}
local outside = getmetatable(_G).__index
local function note(what) rawset(outside, NAME, rawget(outside, NAME) or {}) table.insert(outside[NAME], what) end
local function me() return picodata.status().name end
"""
# Exits the process as a crash in C would.
CRASH = "require('ffi').cdef('void _exit(int);') require('ffi').C._exit(3)"


def files(name, code="", version="1", more=None, **manifest):
    """Returns the files of a role whose `init.lua` fills the table `role`. VERSION in the code becomes its
    version."""
    code = PRELUDE.replace("NAME", f"'notes_{name}'") + code.replace("VERSION", f"'{version}'") + "\nreturn role"
    return {"role.yaml": json.dumps({"name": name, "version": version, **manifest}), "init.lua": code, **(more or {})}


def deploy(instance, name, code="", version="1", options=None, **rest):
    return instance.call("role.deploy", files(name, code, version, **rest), {"settle": 0, **(options or {})})


def notes(instance, role):
    return instance.eval(f"return rawget(_G, 'notes_{role}') or {{}}")[0]


class Client:
    """A separate connection, with the same `call` and `sql` methods as an instance."""

    def __init__(self, instance, user="admin", password=None):
        self.connection = instance.connect(user, password)

    def call(self, function, *args):
        return self.connection.call(f"picodata.{function}", args)[0]

    def sql(self, text, *params, **options):
        result = self.call("sql", text, list(params), *([options] if options else []))
        return result.get("rows", result.get("row_count"))


def user(instance, name, *grants):
    instance.sql(f"CREATE USER {name} PASSWORD 'long enough'")
    for grant in grants:
        instance.sql(f"GRANT {grant} TO {name}")
    return Client(instance, name, "long enough")


def submit(instance, task, key=None, *args, table="t", **options):
    """Submits a task and returns its id."""
    return instance.call("task.submit", task_spec(task, key, *args, table=table, **options))["id"]


def run(instance, task, key=None, *args, table="t", **options):
    return instance.call("task.run", task_spec(task, key, *args, table=table, **options), {"timeout": 30})


def task_spec(task, key=None, *args, table="t", **options):
    return {"task": task, "args": args, **({} if key is None else {"table": table, "key": key}), **options}


def wait_finished(instance, task_id):
    """Waits until a task has finished and returns it, retrying through cluster faults."""
    return wait_until(lambda: instance.call("task.wait", task_id, {"timeout": 5}), "the end of a task")


def wait_for_state(instance, task_id, state):
    return wait_until(lambda: (task := instance.call("task.get", task_id))["state"] == state and task, state)


def wait_idle(instance, timeout_s=WAIT_S):
    text = "SELECT count(*) FROM _pico_task WHERE state IN ('waiting', 'running')"
    wait_until(lambda: instance.sql(text) == [[0]], "all tasks to end", timeout_s)


def keys_on(instance, replicaset, count, first=0):
    """Returns `count` keys of the table t that a replicaset owns."""
    ranges = instance.sql("SELECT first_bucket, last_bucket FROM _pico_bucket WHERE replicaset = ?", replicaset)
    buckets = ((key, instance.call("bucket_id", "t", key)) for key in range(first, first + 100 * count))
    keys = (key for key, bucket in buckets if any(low <= bucket <= high for low, high in ranges))
    return [next(keys) for _ in range(count)]
