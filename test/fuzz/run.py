"""Runs libFuzzer on the decoders, one after the other, and logs the statistics of each run.

    python run.py --programs FOLDER --out FOLDER [--minutes N] [DECODER ...]

FOLDER/corpus keeps the inputs that reached new code, for the next run. FOLDER/found has the failing
inputs; replay one with `FUZZ_TARGET=DECODER fuzz_decoders INPUT`. FOLDER/log.md has a line for each run. Exits with 1
when a failure was found.
"""

import argparse
import os
import re
import resource
import subprocess
import sys
import tarfile
from datetime import datetime
from pathlib import Path

# The memory limit of a process, beyond the targets' own limits, and the time and size limits of one input.
RSS_MB_MAX = 2048
INPUT_SECONDS_MAX = 10
INPUT_BYTES_MAX = 16384
# Decoders that run on the tx thread get the stack size of a fiber.
STACK_BYTES = {"fuzz_decoders": 512 << 10, "fuzz_sql": 8 << 20}
COLUMNS = ["decoder", "began", "minutes", "CPU minutes", "inputs", "edges", "kept inputs", "largest MB", ""]
TESTS = Path(__file__).resolve().parent.parent
LOG_FILES = TESTS / "compat/data-f16df73.tar.gz"
# The reader of SQL scripts is written in Lua, and has its own fuzzer.
SCRIPTS = "scripts"


def with_resource_limits(program):
    def limit():
        resource.setrlimit(resource.RLIMIT_STACK, (STACK_BYTES[program.name], resource.RLIM_INFINITY))
        resource.setrlimit(resource.RLIMIT_CORE, (0, 0))

    return limit


def call(program, target, *arguments, **more):
    environment = {**os.environ, "FUZZ_TARGET": target, "RUST_BACKTRACE": "1", **more}
    return subprocess.run(
        [program, *arguments],
        env=environment,
        preexec_fn=with_resource_limits(program),
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        errors="replace",
    )


def real_log_files(folder):
    """Adds the beginnings of real Tarantool log files as seeds."""
    with tarfile.open(LOG_FILES) as archive:
        members = [member for member in archive.getmembers() if member.name.endswith(".xlog")]
        for number, member in enumerate(members):
            (folder / f"seed-host-{number}").write_bytes(archive.extractfile(member).read(INPUT_BYTES_MAX))


def libfuzzer(program, target, out, minutes):
    """Runs libFuzzer on a target."""
    corpus, found = out / "corpus" / target, out / "found"
    corpus.mkdir(parents=True, exist_ok=True)
    found.mkdir(exist_ok=True)
    seeded = call(program, target, FUZZ_SEEDS=str(corpus))
    if seeded.returncode:
        sys.exit(f"{target} has no seeds:\n{seeded.stdout}")
    words = (corpus / "words").rename(out / f"{target}.words")
    if target == "log_files":
        real_log_files(corpus)
    return call(
        program,
        target,
        f"-max_total_time={round(minutes * 60)}",
        f"-timeout={INPUT_SECONDS_MAX}",
        f"-rss_limit_mb={RSS_MB_MAX}",
        f"-max_len={INPUT_BYTES_MAX}",
        *([f"-dict={words}"] if words.stat().st_size else []),
        f"-artifact_prefix={found}/{target}-",
        "-print_final_stats=1",
        str(corpus),
    )


def scripts(out, minutes):
    command = ["tarantool", TESTS / "fuzz/scripts.lua", str(minutes * 60), out, *sorted((TESTS / "sql").glob("*.slt"))]
    environment = {**os.environ, "LUA_PATH": f"{TESTS.parent}/lua/?.lua;;"}
    return subprocess.run(command, env=environment, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)


def row(cells):
    return f"| {' | '.join(cells)} |\n"


def fuzz(program, target, out, minutes):
    """Runs a target; returns its line of the log, and whether it found nothing."""
    began, before = datetime.now(), resource.getrusage(resource.RUSAGE_CHILDREN)
    run = scripts(out, minutes) if target == SCRIPTS else libfuzzer(program, target, out, minutes)
    after, taken = resource.getrusage(resource.RUSAGE_CHILDREN), datetime.now() - began
    (out / f"{target}.log").write_text(run.stdout)

    def last(pattern):
        return (re.findall(pattern, run.stdout) or ["?"])[-1]

    processor = after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime
    inputs, largest = last(r"number_of_executed_units: (\d+)"), last(r"peak_rss_mb: +(\d+)")
    times = [f"{began:%Y-%m-%d %H:%M}", f"{taken.total_seconds() / 60:.1f}", f"{processor / 60:.1f}"]
    outcome = "" if run.returncode == 0 else f"**{last(r'SUMMARY: (.*)')}**"
    if run.returncode:
        print(run.stdout[-4000:])
    reach = [inputs, last(r"cov: (\d+)"), last(r"corp: (\d+)"), largest]
    return row([target, *times, *reach, outcome]), run.returncode == 0


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--programs", type=Path, required=True)
    parser.add_argument("--out", type=Path, required=True)
    parser.add_argument("--minutes", type=float, default=10, help="for each decoder")
    parser.add_argument("decoders", nargs="*")
    options = parser.parse_args()
    targets = {SCRIPTS: None}
    for name in STACK_BYTES:
        program = options.programs / name
        if program.exists():
            # The target names are mixed with libFuzzer's warnings.
            names = (line for line in call(program, "").stdout.splitlines() if line and " " not in line)
            targets |= dict.fromkeys(names, program)
    unknown = set(options.decoders) - set(targets)
    if unknown:
        sys.exit(f"there is no {', '.join(unknown)}; there are {', '.join(targets)}")
    options.out.mkdir(parents=True, exist_ok=True)
    log, all_passed = options.out / "log.md", True
    head = row(COLUMNS) + row(["---"] * len(COLUMNS))
    if not log.exists():
        log.write_text(head)
    print(head, end="")
    for target in options.decoders or targets:
        line, has_passed = fuzz(targets[target], target, options.out, options.minutes)
        print(line, end="", flush=True)
        with log.open("a") as file:
            file.write(line)
        all_passed &= has_passed
    sys.exit(0 if all_passed else 1)


if __name__ == "__main__":
    main()
