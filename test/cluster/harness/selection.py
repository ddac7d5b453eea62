"""A pytest plugin that marks each test with its topic, selects and orders the tests, and reports time by topic.

A topic is a folder of test/cluster that contains tests. Of a test with the marker `sampled(every=N)`, the first case
and each Nth after it are ordinary tests, and the others get the marker `slow`.
"""

import collections
import gc

import pytest

# These files start first, so that no worker is still running one of them long after the others have finished.
SLOWEST_FILES = {
    "test_chaos.py",
    "test_failpoints.py",
    "test_atomicity.py",
    "test_sizes.py",
    "test_compat_data_format_16.py",
    "test_tiers.py",
    "test_sql_files.py",
    "test_failover.py",
    "test_program_faults.py",
    "test_cli.py",
    "test_binding.py",
}
# The number of cases so far of each test in a file or class.
COLLECTED_CASES = pytest.StashKey[collections.Counter]()


def topic_of(node_id):
    return node_id.split("/")[0]


def pytest_configure(config):
    for topic in sorted({path.parent.name for path in config.rootpath.glob("*/test_*.py")}):
        config.addinivalue_line("markers", f"{topic}: the tests in {topic}/")


def pytest_itemcollected(item):
    item.add_marker(topic_of(item.nodeid))
    if sampled := item.get_closest_marker("sampled"):
        cases = item.parent.stash.setdefault(COLLECTED_CASES, collections.Counter())
        if cases[item.originalname] % sampled.kwargs["every"]:
            item.add_marker("slow")
        cases[item.originalname] += 1


def pytest_collection_modifyitems(config, items):
    # A default of `-m "not soak"` would not do: `-m sql` would replace it, and select the long tests of that topic.
    if "soak" not in config.option.markexpr:
        config.hook.pytest_deselected(items=[item for item in items if item.get_closest_marker("soak")])
        items[:] = [item for item in items if not item.get_closest_marker("soak")]
    items.sort(key=lambda item: item.path.name not in SLOWEST_FILES)


def pytest_collection_finish():
    # The thousands of collected tests live until the end, and each full garbage collection would visit them again.
    gc.freeze()


def pytest_terminal_summary(terminalreporter):
    seconds = collections.Counter()
    for reports in terminalreporter.stats.values():
        for report in reports:
            if isinstance(report, pytest.TestReport):
                seconds[topic_of(report.nodeid)] += report.duration
    if len(seconds) > 1:
        terminalreporter.section("time by topic, summed over all workers")
        for topic, total in seconds.most_common():
            terminalreporter.line(f"{total:7.1f}s {topic}")
