"""Measures the cost of metrics on put and get, the duration of a scrape, and its series: `python -m bench.metrics`.

Two standalone instances, one with the option `http` and one without, take the same load in turns. A local operation is
the cheapest request there is, so the share of the metrics is largest there. The first is scraped once a second.
"""

import argparse
import contextlib
import pathlib
import statistics
import tempfile
import threading
import time

from bench.operations import KEY, load_calls
from harness import Cluster
from harness.http import ADMIN, get, scrape, wait_health, with_http
from harness.programs import deploy

SCRAPES = 200
LOADS = {"put": ("crud.replace", "t", [KEY, "x" * 100]), "get": ("crud.get", "t", KEY)}
MANY_SERIES = """local counter = role_metrics.counter('many_total', 'Many series.')
for id = 1, 500 do counter:inc(1, {id = id}) end"""


def cpu_ns(instance):
    """The processor time of all threads, more precisely than /proc/PID/stat has it."""
    threads = pathlib.Path(f"/proc/{instance.process.pid}/task").glob("*/schedstat")
    return sum(int(thread.read_text().split()[0]) for thread in threads)


@contextlib.contextmanager
def scraped_each_second(instance):
    stopped = threading.Event()

    def run():
        while not stopped.wait(1):
            get(instance, "/metrics", ADMIN)

    scraper = threading.Thread(target=run)
    scraper.start()
    try:
        yield
    finally:
        stopped.set()
        scraper.join()


def measure_cost(instances, name, turns, milliseconds):
    costs = {instance: [] for instance in instances}
    for turn in range(turns):
        for instance in instances[:: 1 if turn % 2 else -1]:
            began = cpu_ns(instance)
            done = load_calls(instance, *LOADS[name], login=":".join(ADMIN), in_flight=128, milliseconds=milliseconds)
            costs[instance].append((cpu_ns(instance) - began) / done["operations"])
    on, off = costs.values()
    low, median, high = (
        100 * (ratio - 1) for ratio in statistics.quantiles(a / b for a, b in zip(on, off, strict=True))
    )
    shown = f"{statistics.median(on):.0f} ns with metrics, {statistics.median(off):.0f} ns without"
    print(f"{name}: {shown}; {median:+.1f}%, quartiles {low:+.1f}% and {high:+.1f}%", flush=True)


def measure_scrapes(instance):
    times_ms = []
    for _ in range(SCRAPES):
        began = time.monotonic()
        assert get(instance, "/metrics", ADMIN).status == 200
        times_ms.append((time.monotonic() - began) * 1000)
    median, p99 = statistics.median(times_ms), statistics.quantiles(times_ms, n=100)[-1]
    print(f"a scrape of {len(scrape(instance))} series: {median:.1f} ms, 99th percentile {p99:.1f} ms", flush=True)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--turns", type=int, default=40)
    parser.add_argument("--milliseconds", type=int, default=500, help="the duration of one turn")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder, contextlib.ExitStack() as stack:
        clusters = [Cluster(f"{folder}/{name}", 1, memtx_memory=1 << 30) for name in ("on", "off")]
        [measured] = with_http(clusters[0])
        for cluster in clusters:
            stack.callback(cluster.kill)
            cluster.start()[0].sql("CREATE TABLE t (id BIGINT PRIMARY KEY, v TEXT)")
        wait_health(measured, "ok")
        with scraped_each_second(measured):
            for name in LOADS:
                measure_cost([cluster[0] for cluster in clusters], name, options.turns, options.milliseconds)
        measure_scrapes(measured)
        for number in range(4):
            deploy(measured, f"large{number}", MANY_SERIES)
        measure_scrapes(measured)


if __name__ == "__main__":
    main()
