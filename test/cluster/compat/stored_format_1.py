"""The data folders of a 2x2 cluster written by commit f16df73 (stored format 1), and the rows expected in them.

`test/compat/data-f16df73.tar.gz` has the folders of i1 to i4. The expected rows are computed here. The instances'
addresses are part of the data, so the four ports are fixed, and a lock keeps two test processes from using them at
once.
"""

import contextlib
import datetime
import fcntl
import json
import pathlib
import tarfile
import tempfile
import uuid
from decimal import Decimal

from harness import ROOT, Cluster

ARCHIVE = ROOT / "test/compat/data-f16df73.tar.gz"
FIRST_PORT = 5270
NAMES = ["i1", "i2", "i3", "i4"]
ROWS = 300
TABLES = ["every_type", "every_type_vinyl", "every_type_global"]
LONG_TEXT = "\U0001f980 'quoted' \"twice\" \\ \n\t" * 50


def row(k):
    """Returns row k of the `every_type` tables: row 0 is all NULL, rows 1 and 2 hold each type's minimum and
    maximum."""
    if k == 0:
        return [0] + [None] * 19
    if k == 1:
        numbers = [-(2**15), -(2**31), -(2**63), 0, -3.4e38, -1.7e308]
        decimals = [Decimal("-9999999999999999.9999"), Decimal("-9999999999999999999999999999.9999999999")]
        texts = ["", "", "", b"", uuid.UUID(int=0)]
        times = ["0001-01-01", "00:00:00", "0001-01-01 00:00:00", "0001-01-01 00:00:00+00"]
        return [-(2**63), False, *numbers, *decimals, *texts, *times, "null"]
    if k == 2:
        numbers = [2**15 - 1, 2**31 - 1, 2**63 - 1, 2**63 - 1, 3.4e38, 1.7e308]
        decimals = [Decimal("9999999999999999.9999"), Decimal("9999999999999999999999999999.9999999999")]
        texts = ["zzzzzz", "ü" * 20, LONG_TEXT, bytes(range(256)), uuid.UUID(int=2**128 - 1)]
        times = ["9999-12-31", "23:59:59.999999", "9999-12-31 23:59:59.999999", "9999-12-31 23:59:59.999999+00"]
        return [2**63 - 1, True, *numbers, *decimals, *texts, *times, '{"a": [1, 2.5, "ß", null]}']
    day = datetime.date(2000, 1, 1) + datetime.timedelta(days=k * 31)
    clock = f"{k % 24:02}:{k % 60:02}:{k * 7 % 60:02}"
    numbers = [k - 150, k * 1000003 % 2**31, k * 10**15 + 7, k * 10**16, k * 0.25, k / 7]
    decimals = [Decimal(k * 12345).scaleb(-4), Decimal(k * 10**12 + k).scaleb(-10)]
    text = f"text {k} äöü €" if k % 10 else None
    texts = [f"c{k % 1000}", f"varchar {k}", text, k.to_bytes(4, "big") * 3, uuid.UUID(int=k * 2**100 + k)]
    times = [str(day), clock, f"{day} {clock}.5", f"{day} {clock}+00"]
    return [k, k % 2 == 0, *numbers, *decimals, *texts, *times, json.dumps({"k": k})]


def is_same(got, wanted):
    """Whether a value read equals the one written, allowing for REAL precision, CHAR padding and trailing zeros."""
    if isinstance(got, float) and isinstance(wanted, float):
        return got == wanted or abs(got - wanted) <= 1e-6 * abs(wanted)
    if isinstance(got, str) and isinstance(wanted, str):
        return got.rstrip(" ") == wanted.rstrip(" ") or (wanted.endswith(".5") and got.rstrip("0") == wanted)
    return got == wanted


@contextlib.contextmanager
def cluster(folder, **config):
    """Yields the four instances, not started, on a copy of the archived folders."""
    folder = pathlib.Path(folder)
    with open(pathlib.Path(tempfile.gettempdir()) / "picodata-test-kept-ports", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        with tarfile.open(ARCHIVE) as archive:
            archive.extractall(folder, filter="data")
        kept = Cluster(folder, 0, replication_factor=2, cluster="kept")
        kept.peers = [f"127.0.0.1:{FIRST_PORT + n}" for n in range(len(NAMES))]
        secrets = {"admin_password": "keep", "cluster_secret": "kept-secret"}
        for name, listen in zip(NAMES, kept.peers, strict=True):
            kept.add(name=name, listen=listen, data_dir=str(folder / name), **secrets, **config)
        try:
            yield kept
        finally:
            kept.kill()
