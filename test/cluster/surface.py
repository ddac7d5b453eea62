"""What earlier commits offered to programs, as the surface files in `test/compat` list it.

A line has a kind, a name and notes, with two spaces between them. A later file has only what is new.
"""

import collections

from harness import ROOT

FOLDER = ROOT / "test/compat"
FILES = ["surface.txt", "surface-684f1fe.txt"]


def lines_of(*files):
    """The names and notes by their kind."""
    lines = collections.defaultdict(list)
    for file in files:
        for line in (FOLDER / file).read_text().splitlines():
            kind, name, *notes = line.split("  ")
            lines[kind].append((name, "  ".join(notes)))
    return lines


SURFACE = lines_of(*FILES)


def names(kind):
    return [name for name, _ in SURFACE[kind]]
