"""Finds the expressions that the PostgreSQL port accepts before format 22, and that the binder refuses or changes.

python -m binding.earlier_forms [--match REGEX]

It applies each function of the surface files, and each operator, cast and assignment, to operands of all types. A
result may change if PostgreSQL has the new one. Where PostgreSQL has none, the earlier result is the promise.
"""

import argparse
import collections
import contextlib
import itertools
import pathlib
import re
import tempfile

from binding.servers import WITHOUT_BINDER
from compat.surface import FOLDER, lines_of
from expressions.session import Session
from harness import pg, postgres
from harness.cluster import LONG_TIMERS
from harness.factory import ClusterFactory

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
# Each `$1` is a parameter without a type, whose value is '2'.
OPERANDS = [*COLUMNS, "1", "'2'", "NULL", "$1"]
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
ASSIGNMENTS = [f"UPDATE operands SET {column} = {{}} RETURNING {column}" for column in COLUMNS]
# These wait, have an effect, or give another value in each call or on each server.
SKIPPED = re.compile(
    r"pg_(sleep|.*advisory|cancel|terminate|notify|backend|postmaster|.*_size)|set_?(val|config)|rand|uuid|gen_random"
    r"|now|.*_timestamp\b(?<!to_timestamp)(?<!make_timestamp)|current_time|localtime|inet_|version"
)


def statement(form, operands):
    text = form.format(*operands)
    return text if text.startswith("UPDATE") else f"SELECT {text} FROM operands"


def run(session, text):
    parameters = ["2"] if "$1" in text else None
    if not text.startswith("UPDATE"):
        return session.value(text, parameters=parameters)
    outcome = session.value("BEGIN", text, parameters=parameters)
    session.run("ROLLBACK")
    return outcome


def calls(earlier, name, window=""):
    """Yields the form and the operands of the calls that are worth trying."""

    def form(count):
        return f"{name}({', '.join(['{}'] * count)}){window}"

    def works(operands):
        return not run(earlier, statement(form(len(operands)), operands)).sqlstate

    yield form(0), ()
    yield from ((form(1), (operand,)) for operand in OPERANDS)
    seeds = [operands for operands in map(str.split, SEEDS.split(",")) if works(operands)]
    for _, alike in itertools.groupby(seeds, len):
        alike = list(alike)[:2]
        varied = {(*it[:at], new, *it[at + 1 :]) for it in alike for at in range(len(it)) for new in OPERANDS}
        yield from ((form(len(operands)), operands) for operands in sorted(varied))


def cases(earlier, pattern):
    for form in filter(pattern.search, FORMS + ASSIGNMENTS):
        yield from ((form, operands) for operands in itertools.product(OPERANDS, repeat=form.count("{}")))
    surface = lines_of(*(path.name for path in FOLDER.glob("surface*.txt")))
    for kind, window in ("sql function", ""), ("sql window function", " OVER ()"):
        for name in sorted({call.removesuffix("()") for call, _ in surface[kind]}):
            if pattern.search(name) and not SKIPPED.match(name) and not name.startswith("list_"):
                yield from calls(earlier, name, window)


def differences(earlier, current, reference, pattern):
    """Yields the form, the operands and a description of each break."""
    for form, operands in cases(earlier, pattern):
        text = statement(form, operands)
        now, expected = run(current, text), run(reference, text)
        if not now.sqlstate and not expected.sqlstate or (before := run(earlier, text)).sqlstate:
            continue
        if now.sqlstate:
            # The value 2 is no date, for example.
            if not (now.sqlstate == expected.sqlstate and now.sqlstate.startswith("22")):
                yield form, operands, f"refused with {now.sqlstate}"
        elif now.value != before.value:
            yield form, operands, f"{before} is now {now}"


@contextlib.contextmanager
def sessions(factory, server):
    """Yields sessions on the earlier format, on the current one and on PostgreSQL."""
    clusters = [factory.cluster(1, bucket_count=8, env=env) for env in (WITHOUT_BINDER, {})]
    with contextlib.ExitStack() as stack:
        instances = [pg.start(cluster, tls=False).wait_balanced()[0] for cluster in clusters]
        found = [Session(stack.enter_context(it)) for it in [*map(pg.connect, instances), server.connect()]]
        columns = ", ".join(f"{name} {ty}" for name, (ty, _) in COLUMNS.items())
        for session in found:
            session.run("CREATE TYPE size AS ENUM ('1', '2')")
            session.run(f"CREATE TABLE operands (id int PRIMARY KEY, {columns})")
            session.run(f"INSERT INTO operands VALUES (1, {', '.join(value for _, value in COLUMNS.values())})")
        yield found


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--match", type=re.compile, default="", help="only the functions and forms that it matches")
    options, breaks = parser.parse_args(), None
    with contextlib.ExitStack() as stack:
        folder = stack.enter_context(tempfile.TemporaryDirectory(prefix="picodata-forms-"))
        factory, server = ClusterFactory(pathlib.Path(folder), LONG_TIMERS), postgres.Server()
        stack.callback(factory.close)
        stack.callback(server.stop)
        found = differences(*stack.enter_context(sessions(factory, server.start())), options.match)
        for form, of_form in itertools.groupby(found, lambda it: it[0]):
            breaks = collections.defaultdict(list)
            for _, operands, what in of_form:
                breaks[what].append(" ".join(operands))
            print(
                form, *(f"  {what}: {', '.join(operands)}" for what, operands in breaks.items()), sep="\n", flush=True
            )
    raise SystemExit(bool(breaks))


if __name__ == "__main__":
    main()
