"""Measures requests that must end promptly: refusals, interruptions and very long texts. Tests check their results."""

import argparse
import os
import pathlib
import statistics
import tempfile
import time

from harness import PASSWORD, pg
from harness.disk import SmallDisk
from harness.errors import error_of, expect_error
from harness.factory import ClusterFactory
from pg.long_commands import LONG_COMMANDS


def ordinary_cases(factory):
    db = pg.start(factory.cluster(2), tls=False).wait_balanced()[0]

    def log_in():
        with pg.RawClient(db) as client:
            client.log_in("admin", PASSWORD)

    yield "a login through the PostgreSQL port", log_in

    with pg.RawClient.logged_in(db) as client:
        for name, text in LONG_COMMANDS.items():
            yield f"refusing a command with {name}", lambda text=text: client.query(text)

    db.sql("CREATE PROCEDURE sleeps() LANGUAGE lua AS $$ require('fiber').sleep(5) $$")
    yield "a sleeping procedure with a timeout of 200 ms", lambda: error_of(db.sql, "CALL sleeps()", timeout=0.2)

    db.sql("CREATE TABLE t (id INT PRIMARY KEY)")
    db.sql("INSERT INTO t SELECT * FROM generate_series(1, 100)")
    keys = ", ".join(map(str, range(60_000)))
    yield "a query with a list of 60,000 keys", lambda: db.sql(f"SELECT count(*) FROM t WHERE id IN ({keys})")


def full_disk_cases(factory):
    with SmallDisk(factory.folder / "disk") as disk:
        db = factory.cluster(1, data_dir=str(disk.path / "data")).start()[0]
        db.sql("CREATE TABLE g (id INT PRIMARY KEY, v TEXT) DISTRIBUTED GLOBALLY")
        disk.fill(db)
        calls = {
            "a write to a global table": ("crud.replace", "g", [1, "x" * 100]),
            "a schema change": ("sql", "CREATE TABLE more (id INT PRIMARY KEY)"),
            "a setting": ("set_setting", "sql_rows_max", 1000),
        }
        # The first requests wait until Raft has noticed the full disk.
        for _ in range(2):
            error_of(db.call, *calls["a write to a global table"])
        for name, call in calls.items():
            yield f"refusing {name} on a full disk", lambda call=call: expect_error("STORAGE", db.call, *call)


def duration_ms(action):
    began = time.monotonic()
    action()
    return (time.monotonic() - began) * 1000


def measure(cases, runs):
    with tempfile.TemporaryDirectory() as folder:
        factory = ClusterFactory(pathlib.Path(folder))
        try:
            for name, action in cases(factory):
                times = [duration_ms(action) for _ in range(runs)]
                print(f"| {name} | {statistics.median(times):.1f} ms | {max(times):.1f} ms |", flush=True)
        finally:
            factory.close()


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--runs", type=int, default=5)
    runs = parser.parse_args().runs
    print("\n## Response times\n\n| request | median | maximum |\n|---|---|---|")
    measure(ordinary_cases, runs)
    if os.geteuid() == 0:
        measure(full_disk_cases, runs)
    else:
        print("\nA full disk was not measured: only root can make a small file system to fill.")


if __name__ == "__main__":
    main()
