"""Runs 72 of PostgreSQL's regression files, unadapted, on PostgreSQL and through picodata's port.

python -m tools.unadapted_files FOLDER [NAME ...]     FOLDER is src/test/regress of PostgreSQL 15's sources

It counts the statements that succeed on PostgreSQL, and give the same rows as text, in any order, or the same command
tag here. It leaves out psql's commands, EXPLAIN, SHOW, changes of the formats of times, and files of the server.
A different result is `wrong` only if no earlier statement of its file that changes something had another outcome.
"""

import argparse
import collections
import contextlib
import json
import pathlib
import re
import tempfile

import psycopg

from harness import pg, postgres
from harness.cluster import LONG_TIMERS
from harness.factory import ClusterFactory
from tools.postgres_suites.text import split, starts_with

FILES = """
    aggregates arrays bit boolean case char constraints copy2 create_function_sql create_procedure create_view date
    delete domain enum expressions fast_default float4 float8 foreign_key functional_deps generated groupingsets
    horology identity inet insert insert_conflict int2 int4 int8 interval join json jsonb jsonb_jsonpath limit matview
    merge numeric numerology plpgsql portals rangefuncs rangetypes regex returning rowtypes select select_distinct
    select_distinct_on select_having select_implicit select_into sequence strings subselect text time timestamp
    timestamptz transactions triggers truncate tsrf union updatable_views update uuid varchar window with
"""
LEFT_OUT = re.compile(
    r"(?is)^(EXPLAIN|SHOW|COPY .* (FROM|TO) (:|'|stdout))|^(RE)?SET .*(date|interval)style|:'regresslib'"
)
# The tables of `test_setup.sql` that files read, with their data files.
DATA_FILES = {"onek": "onek", "tenk1": "tenk"}
SHARED_TABLE = r"\b(onek2?|tenk[12]|(char|float8|int2|int4|int8|text|varchar)_tbl)\b"
READS = r"SELECT|VALUES|TABLE|\("


def statements_of(path):
    text = re.sub(r"(?ims)(FROM stdin[^;\n]*);?[^\n]*\n(.*?)^\\\.$", r"\1 $rows$\2$rows$;", path.read_text())
    text = re.sub(r"(?m)^\\.*|\\g(set|exec)?\b.*", ";", text).replace("\\;", ";")
    return [statement for statement in split(text) if not LEFT_OUT.search(statement)]


def setup_of(folder, statements):
    """Returns the statements that create the shared tables which a file names."""
    named = {match[0].lower() for text in statements for match in re.finditer(SHARED_TABLE, text, re.IGNORECASE)}
    named |= {source for copy, source in [("onek2", "onek"), ("tenk2", "tenk1")] if copy in named}
    setup = []
    for statement in statements_of(folder / "sql/test_setup.sql"):
        defined = re.match(r"(?i)(CREATE TABLE|INSERT INTO) (\w+)", statement)
        if defined and (table := defined[2].lower()) in named:
            setup.append(re.sub(r"\bname\b", "text", statement))
            if table in DATA_FILES:
                rows = (folder / f"data/{DATA_FILES[table]}.data").read_text()
                setup += [f"COPY {table} FROM stdin $rows${rows}$rows$", f"ANALYZE {table}"]
    return setup


def outcome(connection, statement):
    """Returns the sorted rows or the command tag, or else a text that begins with `error`."""
    try:
        if copied := re.fullmatch(r"(?s)(.*) \$rows\$(.*)\$rows\$", statement):
            with connection.cursor() as cursor, cursor.copy(copied[1].encode()) as copy:
                copy.write(copied[2])
            return "COPY"
        result = connection.execute(statement.encode()).pgresult
    except psycopg.Error as error:
        return f"error {error.sqlstate} {str(error).splitlines()[0]}"
    rows = ([result.get_value(row, at) for at in range(result.nfields)] for row in range(result.ntuples))
    return "\n".join(sorted(map(repr, rows))) if result.nfields else (result.command_status or b"").decode()


def run_file(connect, name, setup, statements):
    with connect("postgres") as connection:
        connection.execute(f"CREATE DATABASE regress_{name}")
    with connect(f"regress_{name}") as connection:
        for statement in [*setup, "SET statement_timeout = '5s'", "SET TIME ZONE 'America/Los_Angeles'"]:
            outcome(connection, statement)
        outcomes = [outcome(connection, statement) for statement in statements]
    with connect("postgres") as connection:
        outcome(connection, f"DROP DATABASE regress_{name}")
    return outcomes


def verdicts(statements, expected, found):
    has_diverged = False
    for statement, theirs, ours in zip(statements, expected, found, strict=True):
        if theirs.startswith("error "):
            verdict = "rejected" if ours.startswith("error ") else "lenient"
        elif ours.startswith("error "):
            verdict = "refused"
        else:
            verdict = "same" if ours == theirs else "after a difference" if has_diverged else "wrong"
        has_diverged |= verdict not in ("same", "rejected") and not starts_with(READS, statement)
        yield verdict


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("folder", type=pathlib.Path)
    parser.add_argument("names", nargs="*", default=FILES.split())
    parser.add_argument("--format", help="the format of the cluster, if not the newest")
    parser.add_argument("--output", type=argparse.FileType("w"), help="write each statement's outcomes as JSON lines")
    options, counts = parser.parse_args(), collections.Counter()
    with contextlib.ExitStack() as stack:
        folder = stack.enter_context(tempfile.TemporaryDirectory(prefix="picodata-regress-"))
        factory, server = ClusterFactory(pathlib.Path(folder), LONG_TIMERS), postgres.Server()
        stack.callback(factory.close)
        stack.callback(server.stop)
        env = {"PICODATA_FORMAT": options.format} if options.format else {}
        [instance] = pg.start(factory.cluster(1, bucket_count=8, env=env), tls=False).wait_balanced()
        addresses = [
            {"host": str(server.start().folder), "port": server.port, "user": "postgres"},
            pg.parameters(instance),
        ]
        for name in options.names:
            statements = statements_of(options.folder / f"sql/{name}.sql")
            setup = setup_of(options.folder, statements)
            expected, found = (run_file(connector(it), name, setup, statements) for it in addresses)
            for record in zip(verdicts(statements, expected, found), statements, expected, found, strict=True):
                counts[record[0]] += 1
                if options.output:
                    print(json.dumps([name, *record]), file=options.output, flush=True)
    valid = counts.total() - counts["rejected"] - counts["lenient"]
    print(f"{counts['same']} of {valid} statements are the same: {counts['same'] / valid:.1%}", dict(counts), sep="\n")


def connector(address):
    return lambda name: psycopg.connect(**address | {"dbname": name}, autocommit=True, prepare_threshold=None)


if __name__ == "__main__":
    main()
