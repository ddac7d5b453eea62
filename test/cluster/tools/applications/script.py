"""Splits a script for psql into its statements, and keeps their text."""

import re
from typing import NamedTuple

_TOKEN = re.compile(
    r"""(?P<blank>\s+|--[^\n]*|/\*.*?\*/)|(?P<command>\\[^\n]*)|[eE]'(?:[^'\\]|\\.|'')*'|'[^']*'|"[^"]*"
    |(?P<tag>\$(?:[^\W\d]\w*)?\$).*?(?P=tag)|\w[\w$]*|.""",
    re.DOTALL | re.VERBOSE,
)
_COPY = re.compile(r"COPY\b.*\bFROM\s+STDIN\b", re.IGNORECASE | re.DOTALL)
_END_OF_ROWS = re.compile(r"^\\\.$|\Z", re.MULTILINE)
_BIND = re.compile(r"\\bind\b(.*)\\g\s*")
_VALUE = re.compile(r"'((?:[^']|'')*)'|(\S+)")


class Statement(NamedTuple):
    line: int
    text: str
    # The rows of COPY FROM STDIN, from the line break before them to their end marker.
    rows: str = ""
    # The values after \bind, as text or None.
    parameters: list[str | None] | None = None

    def __str__(self):
        return f"line {self.line}: {' '.join(self.text.split())[:160]}"


def _values(text):
    return [
        bare if bare and bare != "NULL" else None if bare else quoted.replace("''", "'")
        for quoted, bare in _VALUE.findall(text)
    ]


def split(text):
    """Returns the statements. Raises `ValueError` for a command of psql other than `\\bind ... \\g`."""
    statements, start, depth, at, line, counted = [], None, 0, 0, 1, 0
    text += "\n;"
    while token := _TOKEN.match(text, at):
        at = token.end()
        if token["blank"] or (start is None and token[0] == ";"):
            continue
        if start is None:
            start = token.start()
            line, counted = line + text.count("\n", counted, start), start
        depth += {"(": 1, ")": -1}.get(token[0], 0)
        if not token["command"] and (token[0] != ";" or depth > 0):
            continue
        statement = Statement(line, text[start : token.start()].strip())
        if token["command"]:
            if not (bind := _BIND.fullmatch(token[0])):
                raise ValueError(f"line {line}: remove the command {token[0]}")
            statement = statement._replace(parameters=_values(bind[1]))
        elif _COPY.match(statement.text):
            end = _END_OF_ROWS.search(text, at).end()
            statement, at = statement._replace(rows=text[at:end]), end
        statements.append(statement)
        start, depth = None, 0
    return statements
