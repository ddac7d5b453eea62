"""Compares the processor time of the binder with that of the engine's passes: `python -m bench.binder --scale 0.3`.

Two clusters of two replicasets have the same TPC-H tables, and get each query through the PostgreSQL port in
alternating turns. The report has the 22 queries, and short statements, both repeated and new to the caches.
"""

import argparse
import contextlib
import itertools
import pathlib
import statistics
import tempfile

from bench.operations import table
from binding.servers import WITHOUT_BINDER
from harness import Cluster, pg, tpch

SHORT_RUNS = 200
# A new alias makes a text new to the caches.
SHORT = {
    "a row by key": "SELECT o_totalprice AS {alias}, o_orderdate FROM orders WHERE o_orderkey = 7",
    "a join": "SELECT c_name AS {alias}, o_orderkey FROM customer JOIN orders ON o_custkey = c_custkey"
    " WHERE c_custkey = 7 AND o_orderdate > '1995-01-01' ORDER BY o_orderdate DESC LIMIT 5",
    "an aggregate": "SELECT l_returnflag AS {alias}, sum(l_extendedprice * (1 - l_discount)), count(*) FROM lineitem"
    " WHERE l_orderkey = 7 GROUP BY 1 ORDER BY 1",
    "an UPDATE by key": "UPDATE customer AS {alias} SET c_comment = upper(c_comment) WHERE c_custkey = 8",
}


class Side:
    """A cluster with the tables, and a connection to it."""

    def __init__(self, stack, folder, data, scale, env):
        self.cluster = Cluster(str(folder), 2, memtx_memory=int((0.4 + 2.0 * scale) * (1 << 30)), env=env)
        stack.callback(self.cluster.kill)
        pg.start(self.cluster, tls=False).wait_balanced()
        self.cluster[0].call("set_setting", "sql_memory_max_mb", 4096)
        self.cluster[0].call("set_setting", "schema_timeout_s", tpch.INDEX_TIMEOUT_S)
        tpch.load(self.cluster, data)
        self.connection = stack.enter_context(pg.connect(self.cluster[0]))
        self.connection.execute("ANALYZE")

    def rows(self, text):
        cursor = self.connection.execute(text, prepare=False)
        return cursor.fetchall() if cursor.description else []

    def _processor_ns(self):
        folders = (pathlib.Path(f"/proc/{instance.process.pid}/task") for instance in self.cluster)
        return sum(int(path.read_text().split()[0]) for it in folders for path in it.glob("*/schedstat"))

    def processor_ms(self, texts):
        began = self._processor_ns()
        for text in texts:
            self.rows(text)
        return (self._processor_ns() - began) / 1e6 / len(texts)


def compare(sides, next_texts, turns):
    """Returns the median time of each side, after a run whose results must be equal."""
    first = next_texts()[0]
    if difference := tpch.difference(*(side.rows(first) for side in sides)):
        raise RuntimeError(f"{difference}: {first}")
    times = [[side.processor_ms(next_texts()) for side in sides] for _ in range(turns)]
    return [statistics.median(column) for column in zip(*times, strict=True)]


def measure(sides, queries, turns):
    times = {f"Q{number}": compare(sides, lambda it=text: [it], turns) for number, text in queries.items()}
    times["TPC-H"] = [sum(column) for column in zip(*times.values(), strict=True)]
    for state, numbers in {"repeated": itertools.repeat(0), "new": itertools.count(1)}.items():
        for name, text in SHORT.items():

            def next_texts(text=text, numbers=numbers):
                return [text.format(alias=f"a{next(numbers)}") for _ in range(SHORT_RUNS)]

            times[f"{name}, {state}"] = compare(sides, next_texts, turns)
    return times


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--scale", type=float, default=0.3)
    parser.add_argument("--turns", type=int, default=7)
    options = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="picodata-binder-") as name, contextlib.ExitStack() as stack:
        folder, scale = pathlib.Path(name), options.scale
        tpch.generate(str(folder / "data"), scale)
        environments = {"earlier": WITHOUT_BINDER, "binder": {}}
        sides = [Side(stack, folder / side, str(folder / "data"), scale, env) for side, env in environments.items()]
        times = measure(sides, tpch.queries(scale), options.turns)
    rows = [
        (name, f"{earlier:.3f}", f"{bound:.3f}", f"{bound / earlier:.2f}") for name, (earlier, bound) in times.items()
    ]
    print(table(["statement", "format 21 ms", "binder ms", "ratio"], rows))


if __name__ == "__main__":
    main()
