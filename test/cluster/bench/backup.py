"""Benchmarks backup and restore beside pg_dump and pg_restore: `python -m bench.backup [--rows N]`.

Both write uncompressed files and sync them; their times are medians of several turns.
A writer replaces rows 1,000 times a second, at rest and during a backup.
"""

import argparse
import os
import pathlib
import statistics
import subprocess
import tempfile
import time

from bench.operations import machine, table
from harness import Cluster, backups, cli, postgres
from harness.placement import wait_settled

SCHEMA = "CREATE TABLE t (id BIGINT PRIMARY KEY, account INT NOT NULL, balance BIGINT NOT NULL, note TEXT NOT NULL)"
ROW = "n, n % 1000, n * 7, 'the note of row number ' || n"
FILL = """local first, last = ...
for from = first, last, 5000 do
    local rows = {}
    for n = from, math.min(from + 4999, last) do
        table.insert(rows, {n, n % 1000, n * 7, 'the note of row number ' .. n})
    end
    local answer = require('picodata').crud.insert_many('t', rows, {noreturn = true, timeout = 60})
    assert(answer == nil or answer.errors == nil)
end"""
FILL_ROWS = 100_000
# Runs in a process of its own until its standard input is closed, and prints the 99th percentile in milliseconds.
WRITER = """local clock, fiber = require('clock'), require('fiber')
local connection, rows, times, is_over = require('net.box').connect(arg[1]), tonumber(arg[2]), {}, false
fiber.create(function() require('socket').iowait(0, 'R') is_over = true end)
print('connected') io.stdout:flush()
while not is_over do
    local n, began = math.random(rows), clock.monotonic()
    connection:call('picodata.crud.replace', {'t', {n, n % 1000, n * 7, 'changed'}, {noreturn = true}})
    table.insert(times, clock.monotonic() - began)
    fiber.sleep(0.001)
end
table.sort(times)
print(times[math.ceil(#times * 0.99)] * 1000)
os.exit(0)"""
REST_S = 3
TURNS = 5
ROW_MEMORY_BYTES = 160


def timed(process):
    """Waits for a process that has just started. Returns its seconds, and its peak memory in MB."""
    began = time.monotonic()
    _, status, usage = os.wait4(process.pid, 0)
    assert status == 0, process.stderr.read()
    return time.monotonic() - began, usage.ru_maxrss / 1000


def p99_ms_during(db, folder, rows, action):
    script = folder / "writer.lua"
    script.write_text(WRITER)
    words = ["tarantool", script, cli.address(db), str(rows)]
    with subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as writer:
        writer.stdout.readline()
        action()
        return float(writer.communicate()[0])


def start(folder, options):
    memory = max(128 << 20, options.rows * ROW_MEMORY_BYTES * 3 // 2 // options.replicasets)
    cluster = Cluster(folder, options.replicasets * options.copies, options.copies, memtx_memory=memory)
    cluster.start().wait_balanced().wait_in_sync()
    wait_settled(cluster[0])
    return cluster


def measure_picodata(folder, options):
    cluster = start(folder / "old", options)
    try:
        db = cluster[0]
        db.sql(SCHEMA)
        for first in range(1, options.rows + 1, FILL_ROWS):
            db.eval(FILL, first, min(first + FILL_ROWS - 1, options.rows))
        wait_settled(db)

        def back_up(name):
            return timed(backups.start("backup", "--cluster", folder / name, cli.address(db)))

        backup = statistics.median_low(back_up(f"backup{turn}") for turn in range(TURNS))
        at_rest = p99_ms_during(db, folder, options.rows, lambda: time.sleep(REST_S))
        beside = p99_ms_during(db, folder, options.rows, lambda: back_up("beside"))
    finally:
        cluster.kill()
    cluster = start(folder / "new", options)
    try:
        restore = timed(backups.start("restore", folder / "backup0", cli.address(cluster[0])))
    finally:
        cluster.kill()
    return backup, restore, (at_rest, beside)


def measure_postgres(folder, rows):
    server = postgres.Server(shared_buffers="1GB", max_wal_size="8GB", maintenance_work_mem="512MB")
    try:
        connection = server.start().connect()
        connection.execute(SCHEMA)
        connection.execute(f"INSERT INTO t SELECT {ROW} FROM generate_series(1, {rows}::bigint) AS n")
        connection.execute("VACUUM t")
        connection.execute("CREATE DATABASE restored")

        def run(program, *words):
            login = ["-h", server.folder, "-p", str(server.port), "-U", postgres.USER, "-j", "2"]
            return timed(subprocess.Popen([program, *login, *words], stderr=subprocess.PIPE))

        dumps = [run("pg_dump", "-Fd", "-Z0", "-f", folder / f"dump{turn}", "postgres") for turn in range(TURNS)]
        return statistics.median_low(dumps), run("pg_restore", "-d", "restored", folder / "dump0")
    finally:
        server.stop()


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rows", type=int, default=10_000_000)
    parser.add_argument("--replicasets", type=int, default=2)
    parser.add_argument("--copies", type=int, default=1, help="the replication factor")
    options = parser.parse_args()
    where = machine()
    with tempfile.TemporaryDirectory(prefix="picodata-backup-") as name:
        backup, restore, (at_rest, beside) = measure_picodata(pathlib.Path(name), options)
        dump, pg_restore = measure_postgres(pathlib.Path(name), options.rows)
    rows = [
        (title, f"{ours[0]:.2f}", f"{theirs[0]:.2f}", f"{ours[1]:.0f}")
        for title, ours, theirs in [("backup", backup, dump), ("restore", restore, pg_restore)]
    ]
    print(f"## Backup and restore of {options.rows:,} rows\n\n{where}\n")
    print(table(["", "picodata, s", "PostgreSQL, s", "memory of the command, MB"], rows))
    print(f"\nThe p99 of a write is {at_rest:.2f} ms at rest, and {beside:.2f} ms during a backup.")


if __name__ == "__main__":
    main()
