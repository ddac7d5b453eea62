"""Usage: python -m gate PYTEST_ARGUMENT...

Runs pytest. If all failures are stalls, it runs their files once more in one process, with new clusters, and prints
each test that passes then as FLAKY. The last line counts each test once, by its last outcome.
"""

import pathlib
import signal
import subprocess
import sys
import tempfile

from gate.results import Outcome, Results, file_of

RERUN_FILES_MAX = 5
RERUN_TIMEOUT_S = 600
CLEANUP_TIMEOUT_S = 60


def run_pytest(arguments, timeout_s=None):
    with tempfile.TemporaryDirectory(prefix="picodata-gate-") as folder:
        path = pathlib.Path(folder) / "results.json"
        process = subprocess.Popen([sys.executable, "-m", "pytest", f"--results={path}", *arguments])
        try:
            status = process.wait(timeout_s)
        except subprocess.TimeoutExpired:
            # Unlike a kill, this lets fixtures remove their mounts and network namespaces.
            process.send_signal(signal.SIGINT)
            wait_or_kill(process)
            print(f"pytest did not end within {timeout_s} s")
            return Results()
        except KeyboardInterrupt:
            # The terminal has interrupted pytest too.
            wait_or_kill(process)
            sys.exit(128 + signal.SIGINT)
        results = Results.read(path)
    results.is_complete &= status == (1 if results.tests(Outcome.FAILED, Outcome.STALLED) else 0)
    return results


def wait_or_kill(process):
    try:
        process.wait(CLEANUP_TIMEOUT_S)
    except subprocess.TimeoutExpired:
        process.kill()
        process.wait()


def rerun(first, arguments):
    """Returns the results after the files that stalled have run again, or `first` if they may not."""
    stalled = first.tests(Outcome.STALLED)
    files = sorted({file_of(test) for test in stalled})
    if not files or not first.is_complete or first.tests(Outcome.FAILED):
        return first
    if len(files) > RERUN_FILES_MAX:
        print(f"{len(files)} files have stalled, and at most {RERUN_FILES_MAX} may run again")
        return first
    print(f"Running again after a stall: {' '.join(files)}", flush=True)
    second = run_pytest([*arguments, "-n", "0", *(f"--only-file={file}" for file in files)], RERUN_TIMEOUT_S)
    for test in set(stalled) & set(second.tests(Outcome.SKIPPED, Outcome.DEFERRED)):
        second.record(test, Outcome.STALLED, first.errors[test])
    return Results(first.outcomes | second.outcomes, first.errors | second.errors, second.is_complete)


def report(first, last):
    """Prints the verdict, and returns whether the gate is passed."""
    for test in first.tests(Outcome.STALLED):
        if last.outcomes[test] == Outcome.PASSED:
            print(f"FLAKY {test} - {first.errors[test]}")
    failed = last.tests(Outcome.STALLED, Outcome.FAILED)
    for test in failed:
        print(f"{'FATAL' if last.outcomes[test] == Outcome.FAILED else 'STALLED'} {test} - {last.errors[test]}")
    is_complete = last.is_complete and not last.tests(Outcome.DEFERRED)
    if not is_complete:
        print("The run is incomplete: see pytest's output above")
    passed, skipped = last.tests(Outcome.PASSED), last.tests(Outcome.SKIPPED, Outcome.DEFERRED)
    print(f"cluster: {len(passed)} passed, {len(failed)} failed, {len(skipped)} skipped")
    return is_complete and not failed


def main(arguments):
    first = run_pytest(arguments)
    return 0 if report(first, rerun(first, arguments)) else 1


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
