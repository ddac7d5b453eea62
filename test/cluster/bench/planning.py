"""Measures the time that planning takes: `python -m bench.planning [--old-build FOLDER]`.

Each text is new to the plan cache, and reads so few rows that its time is that of planning it. A figure is the median
of the elapsed times on two replicasets. An older build, if one is given, takes its turn with each text.
"""

import argparse
import pathlib
import statistics
import time

from bench.operations import machine, table
from bench.transactions.servers import Servers
from harness import ROOT, Instance

TABLES = 12
SIZES = {"small": 100, "large": 5_000}


def star(prefix: str, count: int) -> str:
    """Joins the first table with each of the others, from a condition on the last."""
    joins = "".join(f" JOIN {prefix}{at} t{at} ON t{at}.parent = t0.id" for at in range(1, count))
    return f"SELECT t0.v AS {{alias}} FROM {prefix}0 t0{joins} WHERE t{count - 1}.id = 7"


# Each has a text and an executor.
STATEMENTS = {
    "by key, small table": ("SELECT v AS {alias} FROM small0 WHERE id = 7", "auto"),
    "a page, small table": ("SELECT v AS {alias} FROM small0 WHERE parent > 7 ORDER BY parent LIMIT 5", "auto"),
    "join of 3 small tables": (star("small", 3), "auto"),
    f"join of {TABLES} large tables": (star("large", TABLES), "auto"),
    "the same on DataFusion": (star("large", TABLES), "datafusion"),
}


def load(db: Instance) -> None:
    for prefix, rows in SIZES.items():
        for name in (f"{prefix}{at}" for at in range(TABLES)):
            db.sql(f"CREATE TABLE {name} (id INT PRIMARY KEY, parent INT, v INT); CREATE INDEX ON {name} (parent)")
            db.sql(f"INSERT INTO {name} SELECT n, n, n FROM generate_series(1, {rows}) AS s(n)")


def elapsed_ms(db: Instance, text: str, executor: str) -> float:
    # DataFusion's fragments would take longer to run than to plan.
    text = f"EXPLAIN {text}" if executor == "datafusion" else text
    started = time.monotonic()
    db.sql(text, executor=executor)
    return (time.monotonic() - started) * 1000


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m bench.planning", description=__doc__)
    parser.add_argument("--old-build", type=pathlib.Path, metavar="FOLDER", help="a folder with picodata.so")
    parser.add_argument("--texts", type=int, default=100, help="the number of texts of each kind")
    args, where, rows = parser.parse_args(), machine(), []
    with Servers(ROOT / "build", None) as servers:
        builds = [
            servers.picodata(2, build=build).masters[0] for build in filter(None, [servers.build, args.old_build])
        ]
        for db in builds:
            load(db)
        for name, (text, executor) in STATEMENTS.items():
            texts = (text.format(alias=f"c{number}") for number in range(args.texts))
            turns = [[elapsed_ms(db, each, executor) for db in builds] for each in texts]
            new, *old = map(statistics.median, zip(*turns, strict=True))
            rows.append((name, f"{new:.2f}", *((f"{old[0]:.2f}", f"{new / old[0]:.2f}") if old else ("", ""))))
    print(f"\n## Planning\n\n{where}\n\n{table(['a new text', 'ms', 'the old build', 'ratio'], rows)}")


if __name__ == "__main__":
    main()
