"""A small suite with planted faults, for the tests of the gate. It has the real suite's configuration and fixtures."""

import os
import shutil
import subprocess
import sys
import textwrap

from harness import ROOT

TESTS = ROOT / "test" / "cluster"
HEADER = """
import concurrent.futures, os, pathlib, signal, socket, threading
import psycopg, pytest, tarantool
from harness import connect, wait_until
from harness.errors import CODES, expect_error
from harness.transactions import run_together
from harness.workers import Worker

def is_first_run():
    with open(__file__ + ".runs", "a") as runs:
        runs.write(".")
        return runs.tell() == 1

def fail_with(code):
    raise tarantool.error.DatabaseError(CODES[code], "planted")
"""


class PlantedSuite:
    def __init__(self, folder):
        self.folder = folder
        (folder / "planted").mkdir()
        for name in ("pytest.ini", "conftest.py"):
            shutil.copy(TESTS / name, folder)

    def add(self, name, code):
        (self.folder / "planted" / f"test_{name}.py").write_text(HEADER + textwrap.dedent(code))

    def add_once(self, name, code, decorator=""):
        """Adds a file with one test, which runs the code only the first time, and so would pass a rerun."""
        body = textwrap.indent(textwrap.dedent(code), " " * 8)
        self.add(name, f"{decorator}\ndef test_it(factory, request):\n    if is_first_run():\n{body}\n")

    def runs(self, name):
        """How often a file has called `is_first_run`."""
        path = self.folder / "planted" / f"test_{name}.py.runs"
        return len(path.read_text()) if path.exists() else 0

    def run(self, module, *arguments):
        """Returns the exit status and the lines of the output."""
        env = {name: value for name, value in os.environ.items() if not name.startswith("PYTEST_")}
        env |= {"PYTHONPATH": str(TESTS), "PYTEST_ADDOPTS": f"--basetemp={self.folder / '.tmp'}"}
        command = [sys.executable, "-m", module, *arguments]
        done = subprocess.run(command, cwd=self.folder, env=env, capture_output=True, text=True)
        # Indented, so that `.ci/run` does not take these verdicts for those of the real suite.
        print(textwrap.indent(done.stdout + done.stderr, "  "))
        return done.returncode, (done.stdout + done.stderr).splitlines()
