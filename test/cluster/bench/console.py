"""Measures the console's first view in headless Chromium: the time until the overview is drawn, and the bytes loaded.

Each run starts with an empty cache and a valid session.
"""

import argparse
import gzip
import json
import pathlib
import statistics
import tempfile

from console.large_cluster import status_of_100
from harness import ROOT, Cluster, browser
from harness.http import with_http
from harness.isolation import isolated_network

# Records the milliseconds from the start of the navigation to the frame after the topology appears.
WATCH = """new MutationObserver((_, observer) => {
    if (!document.querySelector('.replicaset')) return;
    observer.disconnect();
    requestAnimationFrame(() => setTimeout(() => { window.firstViewMs = performance.now(); }));
}).observe(document, {childList: true, subtree: true});"""
# Playwright's own interception would delay the requests for all files.
REPLACE_STATUS = """status => {
    const send = fetch;
    window.fetch = (url, init) => send(url, init).then(real => url.endsWith('/status') ? Response.json(status) : real);
}"""


def first_view_ms(chromium, instance, logged_in, status):
    console = browser.Console(chromium, storage_state=logged_in)
    if status:
        console.page.add_init_script(f"({REPLACE_STATUS})({json.dumps(status)})")
    console.page.add_init_script(WATCH)
    console.open(instance).page.get_by_role("heading", name="Tier default").wait_for()
    elapsed_ms = console.page.wait_for_function("() => window.firstViewMs").json_value()
    console.page.close()
    return elapsed_ms


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--runs", type=int, default=10)
    runs = parser.parse_args().runs
    files = [file.read_bytes() for file in (ROOT / "src/web/console").iterdir()]
    print(f"{len(files)} files: {sum(map(len, files))} bytes as sent, {sum(len(gzip.compress(f)) for f in files)} gzip")
    with isolated_network(), tempfile.TemporaryDirectory() as folder, browser.chromium() as chromium:
        cluster = with_http(Cluster(pathlib.Path(folder), 4, replication_factor=2))
        try:
            instance = cluster.start().wait_balanced()[0]
            login = browser.Console(chromium).log_in(instance).page
            logged_in = login.context.storage_state()
            login.close()
            for name, status in [("4 instances", None), ("100 instances, mocked", status_of_100(instance.status()))]:
                times = [first_view_ms(chromium, instance, logged_in, status) for _ in range(runs)]
                print(f"first view, {name}: median {statistics.median(times):.0f} ms, maximum {max(times):.0f} ms")
        finally:
            cluster.kill()


if __name__ == "__main__":
    main()
