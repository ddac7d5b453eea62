"""Result types of SQL functions, operators and casts, as recorded in `test/compat/result-types-684f1fe.txt`.

A line has a pattern, and after two spaces each `operands -> type` that the commit accepted. Operands are the columns of
`TABLE`, or literals.

    python -m compat.result_types > FILE     records them for the build of this checkout
"""

import argparse
import itertools
import tempfile

from tarantool.error import DatabaseError

from compat.surface import FOLDER, names
from harness import Cluster

FILE = FOLDER / "result-types-684f1fe.txt"
COLUMNS = {
    "b": "BOOLEAN", "i2": "SMALLINT", "i4": "INT", "i8": "BIGINT", "f4": "REAL", "f8": "DOUBLE", "n": "DECIMAL(10,2)",
    "t": "TEXT", "bin": "VARBINARY", "u": "UUID", "d": "DATE", "tm": "TIME", "ts": "TIMESTAMP", "tz": "TIMESTAMPTZ",
    "j": "JSON",
}  # fmt: skip
TABLE = f"CREATE TABLE operands ({', '.join(f'{name} {ty}' for name, ty in COLUMNS.items())})"
ARRAY, INTERVAL = "ARRAY[i4]", "INTERVAL '1 day'"
OPERANDS = [*COLUMNS, ARRAY, INTERVAL]
NUMBERS = ["i2", "i4", "i8", "f4", "f8", "n"]
TIMES = ["d", "tm", "ts", "tz", INTERVAL]
OPERATORS = ["+", "-", "*", "/", "%", "^", "||", "&", "|", "#", "<<", "->", "->>"]
ARGUMENTS = [
    (),
    *((operand,) for operand in OPERANDS),
    *((operand, operand) for operand in OPERANDS),
    *((first, "1") for first in ("i4", "f8", "n", "t", ARRAY)),
    *(("'day'", time) for time in TIMES),
    *((time, "'YYYY'") for time in TIMES),
    ("i4", "i8"), ("i4", "n"), ("n", "f8"), ("i4", ARRAY), ("t", "'hex'"), ("bin", "'hex'"), ("t", "'UTF8'"),
    ("bin", "'UTF8'"), ("t", "'sha256'"), ("'UTC'", "ts"), ("'UTC'", "tz"), (ARRAY, "t"), (INTERVAL, "ts"),
    ("t", "t", "t"), ("t", "1", "1"), ("t", "t", "1"), ("i4", "i4", "i4"), (ARRAY, "1", "1"), (ARRAY, "1", "1", "1"),
]  # fmt: skip


def expression(pattern, operands):
    """Fills a pattern: a call takes all operands in its single pair of braces, other patterns one operand per
    pair."""
    return pattern.format(*operands) if pattern.count("{}") > 1 else pattern.format(", ".join(operands))


def types_of(instance, expressions):
    items = ", ".join(f"{text} AS c{at}" for at, text in enumerate(expressions))
    return [column["type"] for column in instance.call("sql", f"SELECT {items} FROM operands")["metadata"]]


def recorded():
    """Yields each recorded pattern with the types of its expressions."""
    for line in FILE.read_text().splitlines():
        pattern, *cases = line.split("  ")
        cases = (case.rsplit(" -> ", 1) for case in cases)
        yield pattern, {expression(pattern, operands[1:-1].split(", ")): ty for operands, ty in cases}


def _patterns():
    for call in sorted(set(names("sql function"))):
        yield call.replace("()", "({})"), ARGUMENTS
    for call in sorted(set(names("sql window function"))) + ["sum()", "avg()", "count()"]:
        yield call.replace("()", "({}) OVER (ORDER BY i4)"), [*ARGUMENTS[: 1 + len(OPERANDS)], ("2",)]
    for call in ("percentile_cont(0.5)", "percentile_disc(0.5)", "mode()"):
        yield f"{call} WITHIN GROUP (ORDER BY {{}})", [(operand,) for operand in OPERANDS]
    pairs = [
        *itertools.product(NUMBERS, repeat=2),
        *itertools.product([*TIMES, "i4"], repeat=2),
        ("j", "t"),
        ("t", "t"),
    ]
    for pattern in [*(f"{{}} {sign} {{}}" for sign in OPERATORS), "CASE WHEN b THEN {} ELSE {} END"]:
        yield pattern, list(dict.fromkeys(pairs))
    for pattern in ["- {}", "extract(epoch FROM {})", "extract(year FROM {})", "{} AT TIME ZONE 'UTC'"]:
        yield pattern, [(operand,) for operand in OPERANDS]
    for ty in COLUMNS.values():
        yield f"CAST({{}} AS {ty})", [(operand,) for operand in COLUMNS]


def main():
    argparse.ArgumentParser(description=__doc__).parse_args()
    with tempfile.TemporaryDirectory() as folder:
        cluster = Cluster(folder, 1)
        try:
            instance = cluster.start()[0]
            instance.sql(TABLE)
            for pattern, tried in _patterns():
                cases = []
                for operands in tried:
                    try:
                        [ty] = types_of(instance, [expression(pattern, operands)])
                    except DatabaseError:
                        continue
                    cases.append(f"({', '.join(operands)}) -> {ty}")
                if cases:
                    print("  ".join([pattern, *cases]))
        finally:
            cluster.kill()


if __name__ == "__main__":
    main()
