"""Compares generated expressions with PostgreSQL, in each place where an expression can stand.

The status is 1 after a panic or a refused update. Differences alone do not change it.
"""

import argparse
import itertools
import sys

from expressions import baseline
from expressions.cases import Generator
from expressions.comparison import on_new_servers
from expressions.places import PLACES
from expressions.report import Report, recording
from harness import crashes


def parse_options():
    parser = argparse.ArgumentParser(prog="python -m expressions", description=__doc__)
    add = parser.add_argument
    add("--seed", type=int, default=baseline.SEED)
    add("--cases", type=int, default=baseline.MIXED_CASES, help="a larger run begins with the cases of a smaller one")
    add("--places", nargs="+", choices=PLACES, default=list(PLACES), metavar="PLACE", help=", ".join(PLACES))
    add("--singles", action="store_true", help="instead of --cases, run each signature once and alone")
    add("--match", default="", metavar="TEXT", help="run only those of the cases whose names contain this")
    add("--examples", type=int, default=10, help="how many expressions to print for each class")
    add("--output", type=argparse.FileType("w", encoding="utf-8"), help="write all of picodata's results, for diff")
    add("--update", action="store_true", help="run CI's sample, and rewrite the lists of known differences")
    add("--allow-new", action="store_true", help="let --update add differences")
    return parser.parse_args()


def compare(comparison, options):
    generator, report = Generator(comparison.theirs, options.seed), Report()
    cases = generator.singles() if options.singles else itertools.islice(generator.mixed(), options.cases)
    has_crashed = False
    try:
        for case in (case for case in cases if options.match in case.name):
            results = comparison.run(case, options.places)
            report.add(results)
            if options.output:
                options.output.writelines(recording(case, results, comparison.over_iproto(case)))
            has_crashed |= print_crashes(f"{case.name}, {case.with_parameters()}")
    finally:
        has_crashed |= print_crashes("the last case")
        report.print(options.examples)
    return not has_crashed


def update(comparison, options):
    lists = baseline.measure(comparison)
    new = [text for differences in lists for text in differences.new()]
    if new and not options.allow_new:
        print(*new, "Nothing was written. Fix these new differences, or pass --allow-new.", sep="\n")
        return False
    for differences in lists:
        differences.write()
        print(f"{differences.path.name}: {len(differences.known)} lines before, {len(differences.found)} now")
    return not print_crashes("the sample")


def print_crashes(where):
    found = crashes.take()
    for crash in found:
        print(f"CRASH in {where}: {crash}", flush=True)
    return bool(found)


def main():
    options = parse_options()
    with on_new_servers() as comparison:
        return 0 if (update if options.update else compare)(comparison, options) else 1


if __name__ == "__main__":
    sys.exit(main())
