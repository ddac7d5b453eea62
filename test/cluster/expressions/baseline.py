"""The fixed sample that CI runs, and the lists of its known differences in `known/`.

`signatures.txt` has the signatures that picodata refuses for all rows, or gives another result type. `singles.txt` has
the differences of the accepted ones, each alone in a query with parameters. `mixed.txt` has those of random cases in
all places. A line of these two is a case, and then patterns with their places:

    abs(int4)#2 UTC: .v. *; rrr check index

A pattern has the letter of a verdict for each row. `*` stands for the places that the line does not name.
"""

import collections
import itertools
import pathlib

from expressions.cases import ROWS, Generator
from expressions.places import PLACES
from expressions.report import describe
from expressions.verdicts import Verdict, rejects_expression

SEED = 1
MIXED_CASES = 35
FOLDER = pathlib.Path(__file__).parent / "known"
HEADER = "-- Written by `python -m expressions --update`. baseline.py explains the format.\n"
SAME = Verdict.SAME.letter


class Differences:
    """The differences that a run has found, beside those of a file. A line is a key, a colon and a text."""

    def __init__(self, path):
        self.path = path
        self.known = dict(line.split(": ", 1) for line in path.read_text().splitlines()[1:])
        self.found = {}

    def new(self):
        """Describes the differences that the file lacks."""
        return self._describe(self._entries(self.found) - self._entries(self.known))

    def gone(self):
        """Describes the file's differences that did not occur."""
        return self._describe(self._entries(self.known) - self._entries(self.found))

    def write(self):
        self.path.write_text(HEADER + "".join(f"{key}: {text}\n" for key, text in sorted(self.found.items())))

    def _entries(self, lines):
        return set(lines.items())

    def _describe(self, entries):
        return [self._change(key) for key in sorted({key for key, *_ in entries})]

    def _change(self, key):
        return f"{self.path.name}: {key}\n  listed: {self.known.get(key)}\n  found:  {self.found.get(key)}"


class CaseDifferences(Differences):
    """Each row in each place is an entry, so that a listed case cannot get worse unnoticed."""

    def __init__(self, path, places):
        super().__init__(path)
        self.places = places
        self.results = {}

    def add(self, case, results):
        key = f"{case.name} {case.zone}"
        self.results[key] = results
        letters = {(result.place, result.row): result.verdict.letter for result in results}
        groups = collections.defaultdict(list)
        for place in self.places:
            groups["".join(letters.get((place, row), SAME) for row in range(ROWS))].append(place)
        if set(groups) != {SAME * ROWS}:
            usual, *others = sorted(groups, key=lambda pattern: -len(groups[pattern]))
            self.found[key] = "; ".join([f"{usual} *", *(" ".join([it, *groups[it]]) for it in others)])

    def _entries(self, lines):
        entries = set()
        for key, text in lines.items():
            patterns = {place: pattern for pattern, *places in map(str.split, text.split("; ")) for place in places}
            for place in self.places:
                letters = enumerate(patterns.get(place, patterns["*"]))
                entries |= {(key, place, row, letter) for row, letter in letters if letter != SAME}
        return entries

    def _change(self, key):
        rows = itertools.groupby(self.results.get(key, []), lambda result: result.row)
        return "\n  ".join([super()._change(key), *(describe(list(results)) for _, results in rows)])


def measure(comparison):
    """Runs the sample, and returns the `Differences` of each file."""
    generator = Generator(comparison.theirs, SEED)
    signatures = Differences(FOLDER / "signatures.txt")
    singles = CaseDifferences(FOLDER / "singles.txt", ["parameters"])
    mixed = CaseDifferences(FOLDER / "mixed.txt", list(PLACES))
    for case in generator.singles():
        signature, results = case.name.removesuffix("#0"), comparison.run(case, singles.places)
        if all(rejects_expression(it.ours) for it in results) and any(it.theirs.type for it in results):
            signatures.found[signature] = "missing"
            continue
        singles.add(case, results)
        if others := {result.ours.type for result in results} - {case.type, None}:
            signatures.found[signature] = f"{min(others)} instead of {case.type}"
    for case in itertools.islice(generator.mixed(), MIXED_CASES):
        mixed.add(case, comparison.run(case, mixed.places))
    return signatures, singles, mixed
