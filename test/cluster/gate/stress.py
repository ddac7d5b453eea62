"""Runs the new and changed test files several times beside busy loops. Any failure counts, even a stall."""

import argparse
import contextlib
import os
import subprocess
import sys

from harness.instance import die_with_parent

BUSY_LOOPS = 2
TEST_FILES = ":(glob)*/test_*.py"


def git(*words):
    done = subprocess.run(["git", *words], stdout=subprocess.PIPE, text=True)
    if done.returncode:
        sys.exit("The changed files are unknown: set SINCE to a commit of this clone, or select tests with TEST.")
    return done.stdout.split("\0")[:-1]


def changed_files(since):
    """Returns the test files below the working folder that have changed since the branch left `since`."""
    changed = git("diff", "-z", "--name-only", "--relative", "--diff-filter=d", "--merge-base", since, "--", TEST_FILES)
    return sorted(changed + git("ls-files", "-z", "--others", "--exclude-standard", "--", TEST_FILES))


@contextlib.contextmanager
def busy_loop():
    with subprocess.Popen([sys.executable, "-c", "while True: pass"], preexec_fn=die_with_parent) as process:
        try:
            yield
        finally:
            process.kill()


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--since", default="main", help="the commit or branch to compare the working tree with")
    parser.add_argument("--runs", type=int, default=5, help="run N has the seed N")
    parser.add_argument("--jobs", default="3", help="the number of files that run in parallel")
    parser.add_argument("tests", nargs="*", help="after --, arguments for pytest instead of the changed files")
    options = parser.parse_args()
    if options.runs < 1:
        parser.error("--runs must be at least 1")
    tests = options.tests or changed_files(options.since)
    if not tests:
        sys.exit(
            f"No test file differs from {options.since}: set SINCE to an earlier commit, or select tests with TEST."
        )
    with contextlib.ExitStack() as stack:
        for _ in range(BUSY_LOOPS):
            stack.enter_context(busy_loop())
        for run in range(1, options.runs + 1):
            print(f"Run {run} of {options.runs}: {' '.join(tests)}", flush=True)
            env = {**os.environ, "PICODATA_TEST_SEED": str(run), "PYTHONHASHSEED": str(run)}
            if subprocess.run([sys.executable, "-m", "pytest", "-n", options.jobs, *tests], env=env).returncode:
                sys.exit(f"Run {run} failed. `make test-cluster TEST_SEED={run}` has the same random inputs.")
    print(f"All {options.runs} runs passed.")


if __name__ == "__main__":
    main()
