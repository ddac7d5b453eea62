"""Applies each function of the surface files, and each operator, cast and assignment, to a list of operands."""

import collections
import itertools
import re

from compat.surface import FOLDER, lines_of

COLUMNS = {
    "i": ("int", "2"),
    "big": ("bigint", "3"),
    "n": ("numeric(6,2)", "2.5"),
    "f": ("float8", "1.5"),
    "t": ("text", "'2'"),
    "b": ("boolean", "true"),
    "d": ("date", "'2024-03-05'"),
    "tm": ("time", "'10:20:30'"),
    "ts": ("timestamp", "'2024-03-05 10:20:30'"),
    "tz": ("timestamptz", "'2024-03-05 10:20:30+00'"),
    "iv": ("interval", "'1 day'"),
    "j": ("json", "'[1, 2]'"),
    "jb": ("jsonb", """'{"a": 1}'"""),
    "u": ("uuid", "'a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11'"),
    "y": ("bytea", "'ab'"),
    "e": ("size", "'2'"),
    "ip": ("inet", "'10.0.0.2'"),
    "bits": ("varbit", "'10'"),
    "ia": ("int[]", "'{1,2}'"),
    "ta": ("text[]", "'{a,b}'"),
    "biga": ("bigint[]", "'{2}'"),
    "va": ("varchar(3)[]", "'{b}'"),
}
# Calls are first tried with these, to find the numbers and kinds of arguments that a function takes.
SEEDS = "i i,f f,t t,t i,ts t,'day' ts,ts ts,ia i,ia ia,ta t,jb t,jb ta,y t,i i i,t t t,t i i,t i t,t t i,ia i i"
OPERATORS = "+ - * / % ^ & | # << >> || = < ~ LIKE ILIKE -> ->> #> @> <@ && ? AND"
FORMS = [
    *(f"{{}} {operator} {{}}" for operator in OPERATORS.split()),
    *(f"{form} {{}}" for form in ["-", "+", "~", "@", "NOT"]),
    *(f"({{}})::{ty}" for ty, _ in COLUMNS.values()),
    *(f"extract({field} FROM {{}})" for field in ["year", "epoch"]),
    "{} IN ({}, NULL)",
    "{} = ANY ({})",
    "{} IS DISTINCT FROM {}",
    "({}) IS TRUE",
    "({})[{}]",
    "ARRAY[{}, {}]",
    "CASE WHEN b THEN {} ELSE {} END",
    "CASE WHEN {} THEN 1 END",
    "{} AT TIME ZONE {}",
    "(SELECT {} UNION ALL SELECT {} LIMIT 1)",
    "(SELECT {} UNION SELECT {} ORDER BY 1 LIMIT 1)",
    "(SELECT DISTINCT {} FROM operands ORDER BY 1)",
    "(SELECT count(*) FROM operands GROUP BY {})",
    "count(DISTINCT {})",
    "rank() OVER (PARTITION BY {} ORDER BY i)",
    "rank() OVER (ORDER BY {})",
    "{} IN (SELECT {})",
    "({}, 1) = ({}, 1)",
    "{} BETWEEN {} AND NULL",
    "CASE {} WHEN {} THEN 1 END",
    "(SELECT count(*) FROM (SELECT {} AS k) a JOIN (SELECT {} AS k) b USING (k))",
    "(SELECT 1 LIMIT {})",
    "(SELECT count(*) FROM generate_series({}, {}))",
    "(SELECT count(*) FROM unnest({}))",
]
# These wait, have an effect, or give another value in each call or on each server.
SKIPPED = re.compile(
    r"pg_(sleep|.*advisory|cancel|terminate|notify|backend|postmaster|.*_size)|set_?(val|config)|rand|uuid|gen_random"
    r"|now|.*_timestamp\b(?<!to_timestamp)(?<!make_timestamp)|current_time|localtime|inet_|version"
)


def assignment(column):
    return f"UPDATE operands SET {column} = {{}} RETURNING {column}"


def statement(form, operands):
    text = form.format(*operands)
    return text if text.startswith("UPDATE") else f"SELECT {text} FROM operands"


def definitions(columns):
    """The statements that create the table `operands` with one row."""
    declared = ", ".join(f"{name} {ty}" for name, (ty, _) in columns.items())
    yield "CREATE TYPE size AS ENUM ('1', '2')"
    yield f"CREATE TABLE operands (id int PRIMARY KEY, {declared})"
    yield insertion(columns)


def insertion(columns):
    return f"INSERT INTO operands VALUES (1, {', '.join(value for _, value in columns.values())})"


def calls(works, choices, name, window=""):
    """Yields the form and the operands of the calls that are worth trying."""

    def form(count):
        return f"{name}({', '.join(['{}'] * count)}){window}"

    yield form(0), ()
    yield from ((form(1), (operand,)) for operand in choices)
    seeds = [it for it in map(str.split, SEEDS.split(",")) if works(statement(form(len(it)), it))]
    for _, alike in itertools.groupby(seeds, len):
        alike = list(alike)[:2]
        varied = {(*it[:at], new, *it[at + 1 :]) for it in alike for at in range(len(it)) for new in choices}
        yield from ((form(len(operands)), operands) for operands in sorted(varied))


def cases(works, choices, pattern, forms):
    """Yields each form that matches, with its operands. `works` tells whether the earlier rules accept a statement."""
    for form in filter(pattern.search, forms):
        yield from ((form, operands) for operands in itertools.product(choices, repeat=form.count("{}")))
    surface = lines_of(*(path.name for path in FOLDER.glob("surface*.txt")))
    for kind, window in ("sql function", ""), ("sql window function", " OVER ()"):
        for name in sorted({call.removesuffix("()") for call, _ in surface[kind]}):
            if pattern.search(name) and not SKIPPED.match(name) and not name.startswith("list_"):
                yield from calls(works, choices, name, window)


def print_breaks(found):
    """Prints the operands of each form's breaks, by their description. Returns their number."""
    count = 0
    for form, of_form in itertools.groupby(found, lambda it: it[0]):
        breaks = collections.defaultdict(list)
        for _, operands, what in of_form:
            breaks[what].append(" ".join(operands))
            count += 1
        print(form, *(f"  {what}: {', '.join(operands)}" for what, operands in breaks.items()), sep="\n", flush=True)
    return count
