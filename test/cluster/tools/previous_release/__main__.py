"""Runs the previous release's `.slt` files and cluster tests, unchanged, against this build.

    python -m tools.previous_release [PYTEST_ARGUMENT ...]

The tests come from `git archive`, into a temporary tree whose other entries are links to this checkout. The run fails
unless their failures are exactly those of `test/compat/differences-RELEASE.toml`.
"""

import json
import os
import pathlib
import subprocess
import sys
import tempfile

import pytest

from harness import FORMAT, ROOT
from tools.previous_release.differences import RELEASE, compare, read_hanging, read_listed

ARCHIVED = ["test/cluster", "test/differential", "test/sql"]
# These are copied, because `make dist` would put the links themselves into the packages.
PACKAGED = ["CHANGELOG.md", "README.md", "docs"]


def make_tree(tree):
    archive = subprocess.run(["git", "archive", RELEASE, *ARCHIVED], cwd=ROOT, stdout=subprocess.PIPE)
    if archive.returncode != 0:
        sys.exit(f"Cannot read commit {RELEASE}. In a shallow clone, run git fetch --unshallow.")
    subprocess.run(["tar", "x", "-C", tree], input=archive.stdout, check=True)
    subprocess.run(["cp", "-a", *PACKAGED, tree], cwd=ROOT, check=True)
    for entry in [*ROOT.iterdir(), *(ROOT / "test").iterdir()]:
        link = tree / entry.relative_to(ROOT)
        if not link.exists():
            link.symlink_to(entry)


def run_tests(tree, arguments):
    """Returns the report of `observer`."""
    report = tree / "report.json"
    words = [sys.executable, "-m", "pytest", "-p", "observer", f"--observed={report}", f"--newest-format={FORMAT}"]
    words += [f"--deselect={name}" for name in read_hanging()]
    # The tests of installation then take the module that `make build-tests` has built.
    env = {"OPTIMIZATION": "incremental", **os.environ, "PYTHONPATH": str(pathlib.Path(__file__).parent)}
    status = subprocess.run([*words, *arguments], cwd=tree / "test/cluster", env=env).returncode
    if status not in (pytest.ExitCode.OK, pytest.ExitCode.TESTS_FAILED):
        sys.exit(f"The tests did not run to their end: pytest has exited with {status}.")
    return json.loads(report.read_text())


def main():
    listed = read_listed()
    with tempfile.TemporaryDirectory(prefix="picodata-previous-") as folder:
        make_tree(pathlib.Path(folder))
        report = run_tests(pathlib.Path(folder), sys.argv[1:])
    report["is_whole"] &= not any(word.startswith("--deselect") for word in sys.argv)
    problems = compare(listed, **report)
    for problem in problems:
        print(problem)
    print(f"{RELEASE}: {len(dict(report['failures']))} differences observed, {len(problems)} unlisted or stale")
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main())
