"""Splits SQL text into statements, and rewrites the clauses that picodata lacks and that a test does not depend on."""

import re
from typing import NamedTuple

_TOKEN = re.compile(
    r"""(?P<comment>--[^\n]*|/\*.*?\*/)|'[^']*'|"[^"]*"|(?P<tag>\$\w*\$).*?(?P=tag)|\w+|\s+|.""", re.DOTALL
)


def split(text):
    """Returns the statements of a text, each on one line and without comments."""
    statements, depth = [""], 0
    for token in _TOKEN.finditer(text):
        depth += {"(": 1, ")": -1}.get(token[0], 0)
        if token[0] == ";" and depth <= 0:
            statements.append("")
            depth = 0
        elif token["comment"] or token[0].isspace():
            statements[-1] = statements[-1].removesuffix(" ") + " "
        else:
            statements[-1] += token[0]
    return [statement.strip() for statement in statements if statement.strip()]


def starts_with(pattern, statement):
    return re.match(rf"({pattern})\b", statement, re.IGNORECASE) is not None


class Adaptation(NamedTuple):
    description: str
    pattern: str
    replacement: str = ""


PARTITIONS = [
    Adaptation("a partitioned table is a plain one", r"^CREATE TABLE \S+ PARTITION OF .*"),
    Adaptation("a partitioned table is a plain one", r" ?PARTITION BY (LIST|RANGE|HASH) ?\([^)]*\)"),
]


def adapt(statements, adaptations, used):
    """Returns the statements that both databases get, and adds the descriptions of the changes to the set `used`."""
    adapted = []
    for statement in statements:
        for adaptation in adaptations:
            statement, count = re.subn(f"(?is){adaptation.pattern}", adaptation.replacement, statement)
            if count:
                used.add(adaptation.description)
        adapted += split(statement)
    return adapted
