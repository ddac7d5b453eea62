"""Compares the binder and its functions with PostgreSQL. The status is 1 if anything differs.

table: the signatures and their flags. singles: each signature with edge values. nested: random expressions.
file: the lines of a file. record: the same, and writes PostgreSQL's answers into it. fuzz: mutated lines.
writes: the writes and locking queries of test/sql, or of one file.
"""

import argparse
import contextlib
import pathlib
import re
import sys

from binding import entries, fuzz, writes
from binding.comparison import Comparison
from binding.servers import PROGRAM, Binder, add_server_option, reference_server


def parse_options():
    parser = argparse.ArgumentParser(prog="python -m binding", description=__doc__)
    add = parser.add_argument
    add("mode", choices=["table", "singles", "nested", "file", "record", "fuzz", "writes"])
    add("path", nargs="?", type=pathlib.Path)
    add("--match", default="", metavar="REGEX", help="the signatures of `table` and `singles`")
    add("--rows", type=int, default=100, help="the calls of each signature in `singles`")
    add("--cases", type=int, default=10_000, help="the expressions of `nested`; each gets three sets of values")
    add("--minutes", type=float, default=1, help="the duration of `fuzz`")
    add("--seed", type=int, default=1)
    add("--examples", type=int, default=40, help="how many differences of each kind to print")
    add("--program", default=PROGRAM, help="the example `bind` of the crate")
    add_server_option(parser)
    return parser.parse_args()


def run(comparison, options):
    if options.mode == "fuzz":
        return fuzz.run(comparison.binder, options.seed, 60 * options.minutes)
    if options.mode == "table":
        found = [
            it for it in entries.differences(comparison.binder, comparison.reference) if re.search(options.match, it)
        ]
        print(*sorted(found), f"{len(found)} differences", sep="\n")
        return not found
    if options.mode == "singles":
        comparison.singles(options.seed, options.match, options.rows)
    elif options.mode == "nested":
        comparison.nested(options.seed, options.cases)
    elif options.mode == "writes":
        for path in [options.path] if options.path else sorted(writes.FILES.glob("*.slt")):
            writes.compare_file(comparison, path)
    else:
        answered = comparison.file(options.path)
        if options.mode == "record":
            options.path.write_text(answered)
    comparison.print(options.examples)
    return not comparison.differences


def main():
    options = parse_options()
    with reference_server(options.postgres) as reference, contextlib.closing(Binder(options.program)) as binder:
        return 0 if run(Comparison(binder, reference), options) else 1


if __name__ == "__main__":
    sys.exit(main())
