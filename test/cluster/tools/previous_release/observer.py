"""A pytest plugin for the tests of the previous release. It writes what ran and what failed to a JSON file.

It is loaded in that release's tree, so `harness` here is the old one.
"""

import json
import pathlib

import pytest

import harness

SLT_TEST = "sql/test_sql_files.py::test_file["

observed = {"failures": [], "ran": [], "skipped": []}


def pytest_addoption(parser):
    parser.addoption("--observed", type=pathlib.Path, help="the file to write")
    parser.addoption("--newest-format", type=int, help="the cluster format of the build under test")


def pytest_configure(config):
    # This constant describes the build under test: tests wait until their cluster has reached it.
    harness.FORMAT = config.option.newest_format


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_call(item):
    """Reports the records of an `.slt` file one by one, so that a known difference hides no other in its file."""
    if not item.nodeid.startswith(SLT_TEST):
        return
    run, properties = item.funcargs["run"], item.user_properties
    properties.append(("ran", item.funcargs["path"].name))

    def run_and_report(record, *arguments):
        if mismatch := run(record, *arguments):
            properties.append(("failures", [str(record), f"{record.sql}\n{mismatch}"]))

    item.funcargs["run"] = run_and_report


def pytest_runtest_logreport(report):
    if report.failed:
        crash = getattr(report.longrepr, "reprcrash", None)
        observed["failures"].append([report.nodeid, crash.message if crash else report.longreprtext])
    if report.skipped:
        observed["skipped"].append(report.nodeid)
    elif report.when == "call":
        observed["ran"].append(report.nodeid)
        for kind, value in report.user_properties:
            observed[kind].append(value)


def pytest_collectreport(report):
    if report.failed:
        observed["failures"].append([report.nodeid, report.longreprtext])


def pytest_sessionfinish(session):
    option = session.config.option
    if not hasattr(session.config, "workerinput"):
        is_whole = not (option.file_or_dir or option.keyword or option.markexpr)
        option.observed.write_text(json.dumps({**observed, "is_whole": is_whole}))
