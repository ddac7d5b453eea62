"""The data folders and a backup of a cluster of commit e15746bc (stored format 10), and their expected contents.

`test/compat/data-e15746bc.tar.gz` has two replicasets of two, with foreign keys, global unique indexes, expressions as
SQL text, procedures that write on several replicasets, a rotated secret, a table of `compat` and a restored table.
The key of an import was stored with the clock set to 2090. After the backup, the instances were killed during two
commits: that of the table `decided` was decided, and that of `undecided` only prepared.

Only the ids of tasks are read from the archive's `made.json`. The instances' addresses are part of the data, so the
ports are fixed, and a lock keeps two test processes from using them at once.
"""

import contextlib
import fcntl
import json
import pathlib
import tarfile
import tempfile
from decimal import Decimal

from compat.stored_format_6 import Database
from harness import ROOT, TARANTOOL, Cluster, backups
from harness.http import with_http

ARCHIVE = ROOT / "test/compat/data-e15746bc.tar.gz"
FIRST_PORT = 5290
BUCKETS = 600
ROWS = 60
FAR = "2999-01-01 00:00:00+00"
FIRST_SECRET, SECRET = "secret before the rotation", "secret after the rotation"
PASSWORDS = {
    "admin": "kept password",
    "app": "password of app",
    "analyst": "password of analyst",
    "monitor": "password of monitor",
    "outsider": "password of outsider",
}
OPTIONS = {
    "bucket_count": BUCKETS,
    "admin_password": PASSWORDS["admin"],
    "cluster_secret": SECRET,
    "compat": ["crud", "vshard"],
}
SETTINGS = {
    "sql_slow_ms": 45000,
    "sql_statistics": False,
    "sql_memory_max_mb": 1024,
    "offline_after_ms": 20000,
    "lease_ms": 8000,
    "schema_timeout_s": 120,
    "ack_timeout_ms": 60000,
    "lua_busy_max_ms": 10000,
    "sql_timeout_s": 180,
}

# A row of `checked`, and for each CHECK a change that only it refuses.
GOOD_CHECKED = {
    "id": 1,
    "code": "AB-12",
    "day": "2026-01-30",
    "price": Decimal("1.15"),
    "body": '{"kind": "a"}',
    "zip": 12345,
    "at": "2026-01-30 03:00:00+00",
    "bottom": 0,
    "hi": 1,
    "kept": False,
}
BAD_CHECKS = {
    "is_code": {"code": "ab-12"},
    "on_a_workday": {"day": "2026-01-31"},
    "in_steps": {"price": Decimal("1.16")},
    "has_kind": {"body": '{"kind": "c"}'},
    "five_digits": {"zip": 1234},
    "by_day": {"at": "2026-01-30 12:00:00+00"},
    "in_order": {"bottom": -1},
    "by_precedence": {"id": -1, "kept": True},
}

IMPORTED = [[f"line {k}"] for k in range(20)]
NOT_JSON = {1: "a map with", 2.5: "other keys than strings"}


def vshard_bucket(key):
    """vshard.router.bucket_id_strcrc32: CRC-32C of the key's text, without the last inversion."""
    crc = 0xFFFFFFFF
    for byte in str(key).encode():
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ 0x82F63B78 * (crc & 1)
    return crc % BUCKETS + 1


def person(k):
    return [k, vshard_bucket(k), f"person {k}", 20 + k % 7, NOT_JSON if k == 3 else {"k": [k]}]


def inserted_rows():
    """The rows of plain tables as they were first inserted."""
    return {
        "countries": [[code] for code in ("AT", "DE", "FR", "XX")],
        "customers": [
            [
                k,
                f"c{k}@example.org" if k % 10 else None,
                f"given {k % 6}",
                f"family {k // 6}",
                ("AT", "DE", "FR")[k % 3],
                k - 1 if k % 5 else None,
            ]
            for k in range(ROWS)
        ],
        "orders": [[k % 30, k, 100 * k] for k in range(ROWS)],
        "parcels": [[k, k % 30, k, f"P{k}"] for k in range(ROWS)],
        "notes": [[k, k % 30, k] for k in range(ROWS)],
        "letters": [[k, f"c{k}@example.org"] for k in (1, 2, 3)],
        "featured": [[1, 41]],
        "pairs": [[k, k ^ 1] for k in range(20)],
        "legacy": [[1, 42], [2, 9999]],
        "badges": [[k, k, 2 * k] for k in range(20)],
        "checked": [list(GOOD_CHECKED.values())],
        "global_checked": [[1, "Ann Lee"]],
        "converted": [[k, f"{k + 1:02}.03.2026", 1000 + k, 190] for k in range(20)],
        "accounts": [[k, 100 + k] for k in range(20)],
        "decided": [[k, 0] for k in range(20)],
        "undecided": [[k, 0] for k in range(20)],
    }


def unpack(folder):
    """Returns the contents of `made.json`."""
    with tarfile.open(ARCHIVE) as archive:
        archive.extractall(folder, filter="data")
    return json.loads((folder / "made.json").read_text())


@contextlib.contextmanager
def opened(folder):
    """Yields the four instances, started and in sync, on a copy of the archived folders."""
    with open(pathlib.Path(tempfile.gettempdir()) / "picodata-test-kept-format-10-ports", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        made, cluster = unpack(folder), Cluster(folder, 0, cluster="kept", replication_factor=2, **OPTIONS)
        cluster.peers = [f"127.0.0.1:{FIRST_PORT + n}" for n in range(4)]
        for number, listen in enumerate(cluster.peers, 1):
            cluster.add(listen=listen, data_dir=str(folder / f"i{number}"))
        try:
            with_http(cluster).start().wait_in_sync()
            if TARANTOOL >= (2, 11):
                # Tarantool's system spaces have the schema of 2.6.0, on which later versions refuse DDL.
                for replicaset in cluster[0].status()["replicasets"]:
                    cluster.by_name(replicaset["master"]).eval("return box.schema.upgrade()")
            yield Database(cluster, made, PASSWORDS)
        finally:
            cluster.kill()


def restored(factory):
    """Returns a new cluster of one instance, into which the archived backup is restored."""
    made, cluster = unpack(factory.folder), factory.cluster(1, **OPTIONS)
    # They would take precedence over the settings of the backup.
    cluster.first_settings = {}
    address = f"admin:{PASSWORDS['admin']}@{cluster.start()[0].address}"
    backups.succeed("restore", factory.folder / "backup", address)
    return Database(cluster, made, PASSWORDS)
