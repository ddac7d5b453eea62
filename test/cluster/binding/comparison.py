"""Asks both sides generated or written lines, and collects the differences."""

import collections
import itertools
import random
import re

from expressions.cases import ROWS, Generator
from expressions.values import DECLARATIONS, VALUES, constant

ARROW = "  ==>  "
SAME, REFUSED, OTHER_ERROR = "same", "refused", "other error"
ACCEPTED, OTHER_VALUE, INTERNAL = "accepted only here", "other value or type", "internal error"


def classify(ours, theirs):
    if ours.text == theirs.text:
        return SAME
    if ours.text == "error XX000":
        return INTERNAL
    if ours.is_error:
        return OTHER_ERROR if theirs.is_error else REFUSED
    return ACCEPTED if theirs.is_error else OTHER_VALUE


class Tally:
    def __init__(self):
        self.counts = collections.Counter()
        # By the verdict, and then by the name of the case.
        self.differences = {}

    def add(self, line, ours, theirs, name=None):
        verdict = classify(ours, theirs)
        self.counts[verdict] += bool(ours.text or theirs.text)
        if verdict != SAME:
            found = self.differences.setdefault(verdict, {}).setdefault(name or line, [])
            found.append(f"{line}\n    got      {ours}\n    expected {theirs}")

    def report(self, verdicts, examples=40):
        """Shows the shortest difference of each name, the most frequent names first."""
        lines = []
        for verdict in (verdict for verdict in verdicts if verdict in self.differences):
            kinds = sorted(self.differences[verdict].values(), key=lambda found: (-len(found), len(found[0])))
            lines += [f"== {verdict}", *(f"{len(found)} x {min(found, key=len)}" for found in kinds[:examples])]
        return "\n".join(lines)

    def print(self, examples):
        print(self.report(sorted(self.differences), examples), dict(self.counts), sep="\n")


class Comparison(Tally):
    def __init__(self, binder, reference):
        super().__init__()
        self.binder, self.reference = binder, reference

    def ask(self, line, name=None):
        """Returns PostgreSQL's answer."""
        ours, theirs = self.binder.answer(line), self.reference.answer(line)
        self.add(line, ours, theirs, name)
        return theirs

    def singles(self, seed, pattern, rows):
        """Each signature alone, with up to `rows` combinations of edge values."""
        rng = random.Random(seed)
        self.ask("SET TimeZone = 'America/New_York'")
        for signature in Generator(self.reference, seed).signatures:
            if re.search(pattern, str(signature)):
                choices = [_arguments(signature, position) for position in range(len(signature.arguments))]
                for arguments in sorted({tuple(map(rng.choice, choices)) for _ in range(rows)}):
                    self.ask(signature.template.format(*arguments), str(signature))

    def nested(self, seed, count):
        for case in itertools.islice(Generator(self.reference, seed).mixed(), count):
            self.ask(f"SET TimeZone = '{case.zone}'")
            for line in sorted({case.with_constants(row) for row in range(ROWS)}):
                self.ask(line, case.name.partition("#")[0])

    def file(self, path):
        """Returns the text of the file with PostgreSQL's answers."""
        lines = []
        for line in path.read_text().removesuffix("\n").split("\n"):
            question = line.partition(ARROW)[0]
            answer = self.ask(question).text if question and not question.startswith("--") else ""
            lines.append(f"{question}{ARROW}{answer}\n" if answer else f"{question}\n")
        return "".join(lines)


def _arguments(signature, position):
    type_ = signature.arguments[position]
    values = signature.special_values(position) or VALUES[type_]
    declared = DECLARATIONS.get(type_, [type_])[0]
    return values if signature.takes_word(position) else [constant(value, declared) for value in [*values, None]]
