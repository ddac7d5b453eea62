"""Tables whose joins need shuffles, and checks of what queries leave behind."""

import pathlib
import re

from harness import wait_until
from harness.waiting import WAIT_S

JOIN = "SELECT count(*), sum(a.id + b.id) FROM a JOIN b ON a.k = b.k"
# Each row of `a` meets a tenth of `b`, for minutes.
ENDLESS = "SELECT max(md5(a.s || b.s)) FROM a JOIN b ON a.k % 10 = b.k % 10"


def load(instance, rows):
    """Creates two tables that are sharded by `id`. Their columns `k` have the same values, in different orders."""
    for table, factor in ("a", 7), ("b", 11):
        instance.sql(f"CREATE TABLE {table} (id INT PRIMARY KEY, k INT, s TEXT, maybe INT)")
        values = f"i, i * {factor} % {rows}, 'a longer text ' || i % 1000, nullif(i % {factor * 100}, 0)"
        instance.sql(f"INSERT INTO {table} SELECT {values} FROM generate_series(0, {rows - 1}) i")


def join_result(rows):
    """Returns the row of JOIN, unless 7 or 11 divides the number of rows."""
    return rows, rows * (rows - 1)


def plan(connection, text, analyze=False):
    return [line for (line,) in connection.execute(f"EXPLAIN {'ANALYZE' * analyze} {text}")]


def shuffle_count(lines):
    return sum(bool(re.match(r" *Shuffle \d+: by", line)) for line in lines)


def readers(lines):
    """Returns the instances that have run some stage, by the lines of EXPLAIN ANALYZE."""
    return set(re.findall(r"instance=(\S+)", "\n".join(lines)))


def temporary_files(instance):
    return list((pathlib.Path(instance.config["data_dir"]) / "picodata.spill").glob("*"))


def in_use(instance):
    """Returns what queries hold on an instance, by kind."""
    [own] = [it for it in instance.call("queries")["instances"] if it["name"] == instance.name]
    counts = {kind: own[kind] for kind in ("fragments", "scans", "moments", "memory_bytes")}
    return {kind: count for kind, count in (counts | {"files": len(temporary_files(instance))}).items() if count}


def wait_until_released(instances, timeout_s=WAIT_S):
    def is_released():
        if held := {instance.name: used for instance in instances if (used := in_use(instance))}:
            raise KeyError(held)
        return True

    wait_until(is_released, "all fragments, scans, read views, memory and files to be released", timeout_s)
