"""Writes docs/conformance.md from test/sql/*.slt: one line for each section that begins with `# ID title`.

python -m tools.conformance           writes the page
python -m tools.conformance --check   checks that it is up to date
"""

import argparse
import re
import sys

from harness import ROOT, slt

PAGE = ROOT / "docs" / "conformance.md"
REFUSALS = {"UNSUPPORTED", "NO_SUCH_FUNCTION"}
SECTION = re.compile(r"# ((?:[A-Z]{1,2}\d{3}(?:-\d\d)?)|PG-\w+) (.+)")
HEAD = """# Conformance

This page lists the supported features of SQL:2016 by the standard's feature ids. Ids that begin with `PG-` are
extensions from PostgreSQL's dialect.

`make conformance` generates the page from the statements in `test/sql`. Each statement runs on clusters of one, two and
three replicasets, with and without the light executor, and on real processes. Most also run on PostgreSQL; files and
statements that are specific to picodata do not.

- **State** is `partly` if picodata refuses some of the feature's statements, and `yes` otherwise.
- **Statements** is the number of test statements, not counting the unsupported ones.
- **Same in PostgreSQL** is the number that also run on PostgreSQL, with the same result.

| id | feature | state | statements | same in PostgreSQL |
|---|---|---|---|---|
"""


def sections():
    """Yields (id, title, picodata's records, lines that PostgreSQL runs too, records that only PostgreSQL runs)."""
    for path in sorted((ROOT / "test" / "sql").glob("*.slt")):
        lines = path.read_text().split("\n")
        starts = [(at, SECTION.fullmatch(line)) for at, line in enumerate(lines, 1)]
        starts = [(at, match) for at, match in starts if match]
        if not starts:
            continue
        ours, theirs = slt.parse(path), slt.parse(path, "postgresql")
        for (at, match), end in zip(starts, [s for s, _ in starts[1:]] + [len(lines) + 1], strict=True):
            within = [r for r in ours if at < r.line < end]
            shared = {r.line for r in theirs if at < r.line < end}
            missing = [r for r in theirs if at < r.line < end and r.line not in {o.line for o in within}]
            yield match[1], match[2], within, shared, [r for r in missing if r.kind != "error"]


def is_refusal(record, shared):
    """Whether a record is a statement that PostgreSQL supports and picodata explicitly refuses."""
    return record.kind == "error" and record.line not in shared and record.expected[0] in REFUSALS


def page():
    text, refused = HEAD, []
    for name, title, ours, shared, missing in sections():
        gaps = [r for r in ours if is_refusal(r, shared)]
        refused += [(name, r.sql) for r in gaps + missing]
        state = "yes" if not gaps and not missing else "partly"
        count = len(ours) - len(gaps)
        alike = sum(r.line in shared for r in ours)
        text += f"| {name} | {title} | {state} | {count} | {alike} |\n"
    text += "\n## Unsupported statements\n\nEach of these is refused with an explicit error:\n\n"
    return text + "".join(f"- {name}: `{' '.join(sql.split())}`\n" for name, sql in refused)


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--check", action="store_true", help="only check that the page is up to date")
    if parser.parse_args().check:
        return 0 if PAGE.read_text() == page() else 1
    PAGE.write_text(page())
    return 0


if __name__ == "__main__":
    sys.exit(main())
