"""The public interface of earlier commits, as listed in the surface files in `test/compat`.

A line has a kind, a name and notes, separated by two spaces. A later file lists only additions.
"""

import collections

from harness import ROOT

FOLDER = ROOT / "test/compat"
FILES = ["surface.txt", "surface-684f1fe.txt"]


def lines_of(*files):
    """Returns the (name, notes) pairs of the files, grouped by kind."""
    lines = collections.defaultdict(list)
    for file in files:
        for line in (FOLDER / file).read_text().splitlines():
            kind, name, *notes = line.split("  ")
            lines[kind].append((name, "  ".join(notes)))
    return lines


SURFACE = lines_of(*FILES)


def names(kind):
    return [name for name, _ in SURFACE[kind]]
