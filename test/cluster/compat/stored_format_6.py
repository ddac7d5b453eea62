"""The data folders of a two-tier cluster written by commit 684f1fe (stored format 6), and their expected contents.

`test/compat/data-684f1fe.tar.gz` has the folders of i1 to i4, with users and privileges, routines, comments,
converted columns, roles, tasks, queues, schedules and tiers. Most of the catalog is in the snapshot, and some
objects of each kind are in the log after it. The expected contents are computed here. Only values that the cluster
generated are read from the archive's `made.json`: the time, task ids, tokens and bucket counts.

Tasks were finished and claimed with the clock set to 2090, so none is deleted and no lease expires before then. The
instances' addresses are part of the data, so the ports are fixed, and a lock keeps two test processes from using
them at once.
"""

import contextlib
import fcntl
import itertools
import json
import pathlib
import tarfile
import tempfile
import uuid
from decimal import Decimal

import tarantool

from harness import ROOT, Cluster

ARCHIVE = ROOT / "test/compat/data-684f1fe.tar.gz"
FIRST_PORT = 5280
# The `admin_password` option, which is still configured although ALTER USER has replaced the password.
PASSWORD_OPTION = "keep"
PASSWORDS = {
    "admin": "kept by alter user",
    "ann": "ann's password",
    "app": "pässword of app 🦀",
    "worker": "second password",
    "reporter": "given as a verifier",
    "Renamed User": "before the rename",
    "operator": "operator's password",
}
INSTANCES = {
    "i1": {"failure_domain": {"region": "us", "zone": "a"}, "labels": {"kind": "compute"}},
    "i2": {"failure_domain": {"region": "us", "zone": "b"}, "labels": {"kind": "storage"}},
    "i3": {"tier": "eu", "failure_domain": {"region": "eu", "zone": "a"}},
    "i4": {"tier": "eu", "failure_domain": {"region": "eu", "zone": "b"}, "labels": {"disk": "hdd"}},
}
NAMES = list(INSTANCES)
ROWS = 200
COUNTRIES = ["DE", "AT", "FR", "US"]
AHEAD, FAR = "2090-01-01 00:00:00+00", "2999-01-01 00:00:00+00"
DAY_S = 86400

SETTINGS = {
    "password_length_min": 10,
    "lua_busy_max_ms": 5000,
    "lua_memory_max_mb": 512,
    "role_drain_s": 5,
    "task_compute_max": 16,
    "task_history_max": 5000,
    "task_memory_percent": 40,
    "replace_after_s": 7200,
    "offline_after_ms": 3000,
    "schema_timeout_s": 60,
    "move_mib_per_s": 50,
    "balance": False,
}
WEIGHTS = {"default_1": 1, "default_2": 3}

CONVERTED_TABLES = ["converted", "converted_vinyl", "converted_global"]

API_KEY = "sk-kept-0123456789"
CONFIG_SET = {
    "api_key": API_KEY,
    "percent": 7,
    "rate": 1.25,
    "open": False,
    "regions": ["eu", "us"],
    "limits": {"day": 5},
}
LOGO = bytes(range(256)) * 4

SHOP = """
local prices = require('lib.prices')
local shop = {functions = {}, tasks = {}}
local started_with

function shop.validate(config) assert(config.percent < 100, 'too many percent') end
function shop.start(config) started_with = config.percent end
function shop.configure(config) started_with = config.percent end
function shop.check() return true end

function shop.functions.version() return '%s' end
function shop.functions.started_with() return started_with or false end
function shop.functions.config() return role_config() end
function shop.functions.price(cents) return prices.raised(cents, role_config().percent) end
function shop.functions.logo() return require('digest').md5_hex(role_file('assets/logo.bin')) end
function shop.functions.leak() error('refused: ' .. role_config().api_key) end

function shop.tasks.count(tx, amount)
    tx.upsert('counters', {tx.key, amount}, {{'+', 'total', amount}})
    return {counted = amount}
end
function shop.tasks.invoice(tx, number, cents)
    tx.insert('invoices', {tx.key[1], tx.key[2], number, cents})
end
function shop.tasks.append(tx, word)
    local row = tx.get('diaries', tx.key).rows[1]
    tx.replace('diaries', {tx.key, (row and row[2] or '') .. word})
end
function shop.tasks.echo(tx, ...) return {...} end
function shop.tasks.refuse(tx) if role_config().open then return 'open now' end tx.give_up('the shop is closed') end
function shop.tasks.pass_on(tx, to)
    tx.submit{task = 'shop.count', table = 'counters', key = to, args = {1}, queue = 'narrow'}
end
shop.tasks.double = {
    compute = function(task) return task.args[1] * 2 end,
    apply = function(tx, twice) tx.upsert('counters', {tx.key, twice}, {{'+', 'total', twice}}) end,
    queue = 'slow', attempts = 3, timeout = 30, priority = 7,
}
shop.tasks.render = {
    apply = function(tx, frames) tx.upsert('counters', {tx.key, frames}, {{'+', 'total', frames}}) end,
    queue = 'video',
}
return shop
"""

SHOP_MANIFEST = """
name: shop
version: %s
description: What a shop stores
place: {copies: 2, tier: default, labels: {kind: compute}}
needs: [mailer]
timeout: 30
config:
  currency: {type: string, default: EUR}
  api_key: {type: string, required: true, secret: true}
  percent: {type: integer, default: 1}
  rate: {type: number, default: 1}
  open: {type: boolean, default: true}
  regions: {type: array, default: [eu]}
  limits: {type: map, default: {day: 1}}
"""
NIGHTLY = """schedules:
  nightly: {task: shop.count, table: counters, key: nightly, args: [1], cron: '0 3 * * *', zone: Europe/Berlin}
"""


def shop(version):
    files = {
        "role.yaml": SHOP_MANIFEST % version,
        "init.lua": SHOP % version,
        "assets/logo.bin": LOGO,
        "lib/prices.lua": "return {raised = function(cents, percent) return cents + cents * percent / 100 end}",
        "migrations/001_tables.sql": "CREATE TABLE counters (name TEXT PRIMARY KEY, total BIGINT NOT NULL);\n"
        "CREATE TABLE diaries (name TEXT PRIMARY KEY, words TEXT);\n"
        "CREATE TABLE goods (id INT PRIMARY KEY, cents INT);\n"
        "-- down\nDROP TABLE goods;\nDROP TABLE diaries;\nDROP TABLE counters;\n",
        "migrations/002_goods.sql": "INSERT INTO goods VALUES (1, 100), (2, 200), (3, 300);\n",
    }
    if version != "1.0.0":
        files["role.yaml"] += NIGHTLY
        files["migrations/003_colours.sql"] = "ALTER TABLE goods ADD COLUMN colour TEXT DEFAULT 'red';\n"
        files["migrations/003_colours.down.sql"] = "ALTER TABLE goods DROP COLUMN colour;\n"
        files["migrations/004_dearer.sql"] = (
            "UPDATE goods SET cents = cents + 1;\n-- down\nUPDATE goods SET cents = cents - 1;\n"
        )
    return files


RETIRED = {
    "role.yaml": "name: retired\nversion: 1.0.0\n",
    "init.lua": "return {}",
    "migrations/001_table.sql": "CREATE TABLE left_behind (id INT PRIMARY KEY);\n",
}

PAUSED = ["narrow", "diary", "held"]
MONTH = {"remember": 30 * DAY_S}
EVERY_VALUE = [
    None,
    True,
    -(2**63),
    2**64 - 1,
    0.1,
    "ü🦀",
    Decimal("1.10"),
    uuid.UUID(int=2**100 + 2**63),
    [1, [2]],
    {"a": {"b": 1}},
]


def counting(key, amount=1, **options):
    return {"task": "shop.count", "table": "counters", "key": key, "args": [amount], **options}


def rendering(name, **options):
    return {"task": "shop.render", "table": "counters", "key": name, "args": [name], "queue": name, **options}


# Tasks by name, which is also their idempotency key: the submitting user, the task, and its stored state.
TASKS = {
    "done": ("app", counting("done", 11, run_at=AHEAD, **MONTH), "done"),
    "computed": (
        "admin",
        {"task": "shop.double", "table": "counters", "key": "computed", "args": [21], "run_at": AHEAD, **MONTH},
        "done",
    ),
    "done in eu": (
        "admin",
        {"task": "shop.invoice", "table": "invoices", "key": ["DE", 0, 2], "args": [2, 777], "run_at": AHEAD, **MONTH},
        "done",
    ),
    "dead": ("admin", {"task": "shop.refuse", "run_at": AHEAD}, "dead"),
    "cancelled": ("app", counting("cancelled", run_at=FAR, **MONTH), "cancelled"),
    "expired": ("admin", counting("expired", run_at="2089-12-01 00:00:00+00", expires=60, **MONTH), "expired"),
    "lost": ("admin", rendering("lost", semantics="at_most_once", run_at=AHEAD), "lost"),
    "running": ("admin", rendering("running", run_at=AHEAD), "running"),
    "finished": ("admin", rendering("finished", run_at=AHEAD, **MONTH), "done"),
    "failed once": ("admin", rendering("failed once", run_at=AHEAD), "waiting"),
    "far": (
        "app",
        counting("far", 13, run_at=FAR, priority=-5, attempts=4, semantics="at_most_once", queue="slow"),
        "waiting",
    ),
    "far without a key": ("admin", {"task": "shop.echo", "args": EVERY_VALUE, "run_at": FAR}, "waiting"),
    "far in eu": (
        "admin",
        {"task": "shop.invoice", "table": "invoices", "key": ["AT", 1, 2], "args": [2, 888], "run_at": FAR},
        "waiting",
    ),
    "far on its way": (
        "admin",
        {"task": "shop.echo", "table": "on_its_way", "key": 5, "args": [5], "run_at": FAR},
        "waiting",
    ),
    "far procedure": (
        "app",
        {"task": "pay", "table": "accounts", "key": [3, 3], "args": [3, 3, 13, 1], "run_at": FAR},
        "waiting",
    ),
    "outside": (
        "admin",
        {"task": "shop.render", "table": "counters", "key": "outside", "args": ["film.mov"]},
        "waiting",
    ),
    "fills narrow": ("admin", counting("narrow", queue="narrow"), "waiting"),
    **{f"held {k}": ("admin", counting(f"held {k % 10}", queue="held"), "waiting") for k in range(40)},
    **{
        f"word {k}": (
            "admin",
            {
                "task": "shop.append",
                "table": "diaries",
                "key": "diary",
                "args": [word],
                "queue": "diary",
                "priority": k,
            },
            "waiting",
        )
        for k, word in enumerate("in order")
    },
}


def task_of(name):
    return {**TASKS[name][1], "idempotency_key": name}


def converted_row(k):
    token = uuid.UUID(int=k * 2**100 + 2**63 + k)
    return [k, k * 10, Decimal(k) / 4, k, f"n{k}", token if k % 10 else None]


def plain_rows():
    """Returns the expected rows of the plain tables."""
    numbered = [[k, f"value {k}"] for k in range(ROWS)]
    return {
        "accounts": [[k % 10, k, f"holder {k}", Decimal(100 + k)] for k in range(ROWS)],
        "customers": [[COUNTRIES[k % 4], k, f"customer {k}"] for k in range(ROWS)],
        # The last one was written by a task.
        "invoices": [*([COUNTRIES[k % 4], k, 1, 100 * k] for k in range(ROWS)), ["DE", 0, 2, 777]],
        "readings": [[2000 + k % 25, k, Decimal(k * k)] for k in range(ROWS)],
        "notices": [[1, "for all"]],
        "seats": [["bob", 1, "booked"]],
        "born_in_eu": numbered,
        "moved_to_eu": numbered,
        "on_its_way": numbered,
        "keyed_later": numbered,
    }


class Database:
    """The running cluster. Each request goes to the next instance, over a new connection."""

    def __init__(self, cluster, made, passwords=PASSWORDS):
        self.cluster, self.made, self.passwords = cluster, made, passwords
        self._instances = itertools.cycle(cluster)

    def call(self, function, *args, user="admin"):
        password = self.passwords[user]
        with contextlib.closing(next(self._instances).connect(user, password, timeout_s=120)) as connection:
            result = connection.call(function, args)
        return result[0] if len(result) else None

    def sql(self, text, *params, user="admin"):
        result = self.call("picodata.sql", text, params, user=user)
        return result.get("rows", result.get("row_count"))

    def task(self, function, *args, user="admin"):
        return self.call(f"picodata.task.{function}", *args, user=user)

    def logs_in(self, user, password):
        try:
            next(self._instances).connect(user, password).close()
        except tarantool.error.Error:
            return False
        return True

    def counter(self, name):
        return next((total for [total] in self.sql("SELECT total FROM counters WHERE name = ?", name)), 0)

    def rows_by_tier(self, table):
        """Returns the number of rows that the masters of the tiers `default` and `eu` store."""
        counts = {"default": 0, "eu": 0}
        for replicaset in self.call("picodata.status")["replicasets"]:
            count = "local space = box.space[...] return space and space:count() or 0"
            counts[replicaset["tier"]] += self.cluster.by_name(replicaset["master"]).eval(count, table)[0]
        return list(counts.values())


@contextlib.contextmanager
def database(folder):
    """Yields the four instances, started and in sync, on a copy of the archived folders."""
    with open(pathlib.Path(tempfile.gettempdir()) / "picodata-test-kept-format-6-ports", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        with tarfile.open(ARCHIVE) as archive:
            archive.extractall(folder, filter="data")
        cluster = Cluster(folder, 0, cluster="kept", bucket_count=600)
        del cluster.config["replication_factor"]
        addresses = [f"127.0.0.1:{FIRST_PORT + n}" for n in range(len(INSTANCES))]
        cluster.peers = addresses[:2]
        try:
            for (name, options), listen in zip(INSTANCES.items(), addresses, strict=True):
                files = {"data_dir": str(folder / name), "audit": str(folder / f"{name}.audit")}
                secrets = {"admin_password": PASSWORD_OPTION, "cluster_secret": "kept-secret"}
                instance = cluster.add(name=name, listen=listen, **files, **secrets, **options).start()
                # From here on the harness uses this option only to log in.
                instance.config["admin_password"] = PASSWORDS["admin"]
            cluster.wait_ready().wait_in_sync()
            yield Database(cluster, json.loads((folder / "made.json").read_text()))
        finally:
            cluster.kill()
