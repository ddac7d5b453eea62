"""Measures how large joins and groups divide their work among replicasets: `python -m bench.shuffles`.

Two processors cannot show a speed-up from more instances, so this reports each instance's CPU time and memory, on 1, 2,
4 and 8 replicasets. `--tpch SCALE` instead compares TPC-H with its usual sharding keys, and with keys that no join
uses.
"""

import argparse
import collections
import contextlib
import pathlib
import re
import statistics
import tempfile
import time

from bench import tpch as tpch_bench
from bench.operations import machine, table
from harness import Cluster, tpch

MIB = 1 << 20
OPTIONS = {"timeout": 600}
RUNS = 5
# The values of `k` are spread widely, or a join would use them as positions in an array instead of hashing them.
FILL = """local name, first, last, rows, factor = ...
local batch = {}
for id = first, last do
    table.insert(batch, {id, id * factor % rows * 1009, id % 1000})
    if #batch == 4000 or id == last then
        assert(require('picodata').crud.insert_many(name, batch, {noreturn = true, timeout = 60}) == nil)
        batch = {}
    end
end"""
QUERIES = {
    "join": "SELECT count(*), sum(a.v + b.v) FROM a JOIN b ON a.k = b.k",
    "groups": "SELECT count(*), max(total) FROM (SELECT k / 2018 AS g, sum(v) AS total FROM a GROUP BY g) q",
}
Usage = collections.namedtuple("Usage", "result elapsed_s cpu_s busiest_share reserved_mib resident_mib")


@contextlib.contextmanager
def loaded(folder, replicasets, rows):
    cluster = Cluster(folder, replicasets, memtx_memory=256 * MIB + rows * 300 // replicasets).start().wait_balanced()
    try:
        for name, factor in ("a", 7), ("b", 11):
            cluster[0].sql(f"CREATE TABLE {name} (id INT PRIMARY KEY, k BIGINT, v INT)")
            for first in range(0, rows, 200_000):
                cluster[0].eval(FILL, name, first, min(first + 200_000, rows) - 1, rows, factor)
        cluster[0].sql("ANALYZE")
        yield cluster
    finally:
        cluster.kill()


def peak_resident_bytes(instance):
    """Returns the largest size of a process since the last call."""
    folder = pathlib.Path(f"/proc/{instance.process.pid}")
    peak = int(re.search(r"VmHWM:\s+(\d+)", (folder / "status").read_text())[1]) << 10
    (folder / "clear_refs").write_text("5")
    return peak


def reserved_bytes(lines):
    """Returns the most that an instance has reserved, as the sum of the peaks of its stages."""
    text, by_instance = "\n".join(line for (line,) in lines), collections.Counter()
    for memory, instance in re.findall(r"memory=(\d+), instance=(\S+)", text):
        by_instance[instance] += int(memory)
    return max(int(re.search(r"Query: .*memory=(\d+)", text)[1]), *by_instance.values())


def measure(cluster, text, **options):
    connection = cluster[0].connect(timeout_s=OPTIONS["timeout"])

    def run(text):
        return connection.call("picodata.sql", (text, [], OPTIONS | options))[0]["rows"]

    # The second scan of a table makes its columnar copy. A scan that keeps nothing leaves no memory to be used again.
    for _ in range(3):
        run("SELECT sum(k + v) FROM a UNION ALL SELECT sum(k + v) FROM b")
    before = [instance.resident_bytes() for instance in cluster]
    for instance in cluster:
        peak_resident_bytes(instance)
    result = run(text)
    resident = max(peak_resident_bytes(instance) - size for instance, size in zip(cluster, before, strict=True))
    times, cpu_before = [], [instance.cpu_s() for instance in cluster]
    for _ in range(RUNS):
        began = time.monotonic()
        assert run(text) == result
        times.append(time.monotonic() - began)
    cpu = [instance.cpu_s() - used for instance, used in zip(cluster, cpu_before, strict=True)]
    reserved = reserved_bytes(run(f"EXPLAIN ANALYZE {text}"))
    return Usage(result, statistics.median(times), sum(cpu) / RUNS, max(cpu) / sum(cpu), reserved / MIB, resident / MIB)


def compare_sizes(folder, rows, sizes):
    lines, results = [], collections.defaultdict(set)
    for replicasets in sizes:
        with loaded(folder / str(replicasets), replicasets, rows) as cluster:
            usages = {name: measure(cluster, text) for name, text in QUERIES.items()}
            tenth = max(round(usages["join"].reserved_mib / 10), 1)
            usages[f"join in {tenth} MiB"] = measure(cluster, QUERIES["join"], memory_max_mb=tenth)
        for name, (result, elapsed_s, cpu_s, share, reserved, resident) in usages.items():
            results[name.split()[0]].add(str(result))
            figures = (
                f"{elapsed_s * 1000:.0f}",
                f"{cpu_s * 1000:.0f}",
                f"{share:.0%}",
                f"{reserved:.0f}",
                f"{resident:.0f}",
            )
            lines.append((name, replicasets, *figures))
    assert all(len(found) == 1 for found in results.values()), results
    header = ["query", "replicasets", "elapsed ms", "CPU ms", "busiest", "reserved MiB", "process growth MiB"]
    return table(header, sorted(lines, key=lambda line: (line[0][:6], line[1])))


def compare_sharding(folder, scale):
    data = folder / "data"
    tpch.generate(data, scale)
    with (
        tpch_bench.picodata(folder / "usual", data, scale) as usual,
        tpch_bench.picodata(folder / "unrelated", data, scale, is_resharded=True) as unrelated,
    ):
        results = tpch_bench.measure({"usual": usual, "unrelated": unrelated}, tpch.queries(scale), tpch_bench.RUNS)
    times = {}
    for number, (rows, ms, _) in results["usual"].items():
        other_rows, other_ms, _ = results["unrelated"][number]
        assert (difference := tpch.difference(other_rows, rows)) is None, f"query {number}: {difference}"
        times[f"Q{number}"] = ms, other_ms
    times["all"] = tuple(map(sum, zip(*times.values(), strict=True)))
    lines = [(name, f"{ms:.0f}", f"{other:.0f}", f"{other / ms:.2f}") for name, (ms, other) in times.items()]
    return table(["query", "usual keys, ms", "unrelated keys, ms", "ratio"], lines)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rows", type=int, default=4_000_000, help="of each table")
    parser.add_argument("--replicasets", type=int, nargs="+", default=[1, 2, 4, 8])
    parser.add_argument("--tpch", type=float, metavar="SCALE")
    args, where = parser.parse_args(), machine()
    with tempfile.TemporaryDirectory(prefix="picodata-shuffles-") as name:
        folder = pathlib.Path(name)
        report = (
            compare_sharding(folder, args.tpch) if args.tpch else compare_sizes(folder, args.rows, args.replicasets)
        )
    print(f"# Shuffles\n\n{where}\n\n{report}\n")


if __name__ == "__main__":
    main()
