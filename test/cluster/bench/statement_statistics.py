"""Benchmarks the cost of statement statistics: `python -m bench.statement_statistics`.

Runs a query by key on one instance, with `sql_statistics` off and on in turns, and compares the CPU time.
"""

import argparse
import pathlib
import tempfile

from bench.access import ADMIN, calls, paired
from bench.operations import KEY
from harness import Cluster

QUERY = "SELECT id, v FROM t WHERE id = ?"


def measure(cluster, rows, milliseconds):
    db = cluster[0]
    db.sql("CREATE TABLE t (id BIGINT PRIMARY KEY, v BIGINT)")
    db.sql(f"INSERT INTO t SELECT n, n FROM generate_series(0, {rows}) AS s(n)")
    load = calls(db, ADMIN, "sql", QUERY, [KEY], keys=rows, milliseconds=milliseconds)

    def run(is_counting):
        db.call("set_setting", "sql_statistics", is_counting)
        return load()

    print(paired(cluster, {"without statistics": lambda: run(False), "with": lambda: run(True)}))


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rows", type=int, default=10_000)
    parser.add_argument("--milliseconds", type=int, default=2_000, help="the length of each run")
    args = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="picodata-bench-") as folder:
        cluster = Cluster(pathlib.Path(folder), 1)
        try:
            measure(cluster.start(), args.rows, args.milliseconds)
        finally:
            cluster.kill()


if __name__ == "__main__":
    main()
