"""Compares `picodata import` of a CSV file with psql's \\copy, and times `picodata export`.

Both servers have the same table with a primary key, and write their logs without fsync. Each turn begins with an empty
table, and the times include starting the command.
"""

import argparse
import pathlib
import random
import statistics
import subprocess
import tempfile
import time

from harness import postgres
from harness.cli import PROGRAM
from harness.factory import ClusterFactory
from harness.imports import Files

TABLE = """CREATE TABLE orders (
    id BIGINT PRIMARY KEY, customer INT NOT NULL, item TEXT, total DECIMAL(12,2), is_paid BOOLEAN, at TIMESTAMP)"""


def write_file(path, rows):
    numbers = random.Random(1)
    with open(path, "w") as file:
        file.write("id,customer,item,total,is_paid,at\n")
        for id in range(rows):
            at = time.strftime("%Y-%m-%d %H:%M:%S", time.gmtime(1_700_000_000 + numbers.randrange(10**8)))
            item, total = f'"item {numbers.randrange(10**6)}, boxed"', numbers.randrange(10**6) / 100
            file.write(f"{id},{numbers.randrange(10**5)},{item},{total:.2f},{str(id % 3 > 0).lower()},{at}\n")


def seconds(words, **options):
    started = time.monotonic()
    subprocess.run(words, check=True, capture_output=True, **options)
    return time.monotonic() - started


def measure(arguments, folder, factory, server):
    cluster = factory.cluster(arguments.replicasets, memtx_memory=(256 << 20) + arguments.rows * 400)
    db = cluster.start().wait_balanced()[0]
    files, reference = Files(folder, db), server.connect()
    write_file(folder / "orders.csv", arguments.rows)
    psql = ["psql", "-X", "-h", server.folder, "-p", str(server.port), "-U", postgres.USER, "-c"]
    commands = {
        "psql \\copy": [*psql, "\\copy orders FROM orders.csv CSV HEADER"],
        "picodata import": [PROGRAM, "import", "orders", "orders.csv", files.address],
        "picodata export": [PROGRAM, "export", "orders", "exported.csv", files.address],
    }
    times = {name: [] for name in commands}
    for _ in range(arguments.turns):
        for execute in (db.sql, reference.execute):
            execute(f"DROP TABLE IF EXISTS orders; {TABLE}")
        for name, words in commands.items():
            times[name].append(seconds(words, env=files.env, cwd=folder))
        assert db.call("crud.len", "orders") == arguments.rows
        assert len((folder / "exported.csv").read_bytes().splitlines()) == arguments.rows + 1
    return times


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rows", type=int, default=1_000_000)
    parser.add_argument("--replicasets", type=int, default=1, help="each has one instance")
    parser.add_argument("--turns", type=int, default=5)
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory() as name:
        folder = pathlib.Path(name)
        factory, server = ClusterFactory(folder), postgres.Server()
        try:
            times = measure(arguments, folder, factory, server.start())
        finally:
            factory.close()
            server.stop()
    reference_s = statistics.median(times["psql \\copy"])
    print("| command | median, s | range, s | rows a second | of the rate of \\copy |\n|---|---|---|---|---|")
    for name, turns in times.items():
        median_s = statistics.median(turns)
        cells = (
            f"{min(turns):.2f} to {max(turns):.2f} | {arguments.rows / median_s:,.0f} | {reference_s / median_s:.2f}"
        )
        print(f"| {name} | {median_s:.2f} | {cells} |")


if __name__ == "__main__":
    main()
