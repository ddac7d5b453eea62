"""Replays what clients send (pg/recordings) on picodata and on PostgreSQL, with the same schema. Each statement must
return the same column names, types and rows. OIDs are compared by the names of their objects.

pg/replay_differences.py lists the exceptions.
"""

import collections
import dataclasses
import re

import psycopg
import pytest

from harness import pg, recordings
from pg.replay_differences import DIFFERENCES, FAILURES, TIES

NAMES = sorted(path.stem for path in recordings.FOLDER.glob("*.sql") if path.stem != "schema")
INT2, INT4 = 21, 23
ENDS_WITH_ORDER_BY = re.compile(r"ORDER BY(?:[^()]|\([^()]*\))*$", re.IGNORECASE)


@dataclasses.dataclass
class Result:
    """`status` is the error, or the command's tag without its row count."""

    status: str
    names: list
    types: list
    rows: list


def execute(connection, oids, statement):
    """Returns the results of a statement, with values as the server's text."""
    names_objects = [bool(value and value.startswith("<")) for value in statement.values or ()]
    statement, server = statement.map(oids.to_numbers), connection.pgconn
    if statement.types is None:
        server.send_query(statement.text.encode())
    else:
        values = [None if value is None else value.encode() for value in statement.values]
        types = statement.types + (0,) * (len(values) - len(statement.types))
        # psycopg chooses the type of a number by its size, and picodata's OIDs do not fit a SMALLINT.
        types = [INT4 if is_oid and oid == INT2 else oid for oid, is_oid in zip(types, names_objects, strict=True)]
        server.send_query_params(statement.text.encode(), values, types)
    results = []
    while (result := server.get_result()) is not None:
        columns = range(result.nfields)
        cells = [[result.get_value(row, at) for at in columns] for row in range(result.ntuples)]
        rows = [tuple(None if cell is None else oids.to_names(cell.decode()) for cell in row) for row in cells]
        status = (result.error_message or result.command_status).decode().rstrip("0123456789 ")
        names, types = [result.fname(at).decode() for at in columns], [result.ftype(at) for at in columns]
        results.append(Result(status, names, types, rows))
    return results


def without_internal_options(result):
    """Since 15.20, PostgreSQL keeps a position in its log among the options of each column."""

    def cleaned(name, cell):
        if name != "attoptions" or cell is None:
            return cell
        options = [option for option in cell.strip("{}").split(",") if not option.startswith("pg_attver=")]
        return "{" + ",".join(options) + "}" if options else None

    return dataclasses.replace(result, rows=[tuple(map(cleaned, result.names, row)) for row in result.rows])


def differing_columns(names, row, others):
    """Describes how a row differs from the most similar of the others."""
    differences = (
        [
            f"{name} is {ours!r}, not {theirs!r}"
            for name, ours, theirs in zip(names, row, other, strict=True)
            if ours != theirs
        ]
        for other in others
    )
    return "; ".join(min(differences, key=len, default=["no other row is left to compare"]))


class Comparison:
    """Compares results, and notes which of the known differences it has seen."""

    def __init__(self):
        self.seen = set()

    def faults(self, text, ours, theirs):
        if (ours.status, ours.names) != (theirs.status, theirs.names):
            failures = [failure for failure in FAILURES if re.search(failure.pattern, text, re.DOTALL)]
            if not self.allow([failure for failure in failures if failure.error in ours.status], "error"):
                yield f"{ours.status} {ours.names}, not {theirs.status} {theirs.names}"
            return
        known = [difference for difference in DIFFERENCES if re.search(difference.pattern, text, re.DOTALL)]
        for name, our_type, their_type in zip(ours.names, ours.types, theirs.types, strict=True):
            if our_type != their_type and not self.allow([each for each in known if name in each.types], "type", name):
                yield f"{name} has the type {our_type}, not {their_type}"
        yield from self.row_faults(text, known, ours, theirs)

    def row_faults(self, text, known, ours, theirs):
        ignored = {name for difference in known for name in difference.values}
        compared = [name for name in ours.names if name not in ignored]
        extra, missing = surplus(ours, theirs, compared), surplus(theirs, ours, compared)
        for name in ignored.intersection(ours.names):
            if surplus(ours, theirs, [*compared, name]).total() > extra.total():
                self.allow([each for each in known if name in each.values], "value", name)
        if own := [row for row in extra + missing if "public" in row or row[0] == recordings.USER]:
            yield f"rows of the sample schema or its user differ: {own[:4]}"
            yield from (differing_columns(compared, row, missing) for row in own[:4] if row in extra)
        if extra and not self.allow([each for each in known if each.has_other_rows], "other rows"):
            yield f"{extra.total()} rows that PostgreSQL lacks, of {compared}: {list(extra)[:3]}"
            yield from (differing_columns(compared, row, missing) for row in list(extra)[:3])
        if missing and not self.allow([each for each in known if each.lacks_rows], "fewer rows"):
            yield f"{missing.total()} rows are missing: {list(missing)[:3]}"
        if ENDS_WITH_ORDER_BY.search(text) and not any(re.search(pattern, text, re.DOTALL) for pattern in TIES):
            our_order = [row for row in project(ours, compared) if row not in extra and row not in missing]
            their_order = [row for row in project(theirs, compared) if row not in extra and row not in missing]
            if our_order != their_order:
                yield f"the rows are in another order: {our_order[:5]}, not {their_order[:5]}"

    def allow(self, differences, *what):
        self.seen.update((difference, *what) for difference in differences)
        return bool(differences)


def project(result, names):
    return [tuple(cell for name, cell in zip(result.names, row, strict=True) if name in names) for row in result.rows]


def surplus(result, other, names):
    return collections.Counter(project(result, names)) - collections.Counter(project(other, names))


@pytest.fixture(scope="module")
def replayed(shared_factory, server):
    """The faults of each recording, and the known differences that were seen."""
    instance = pg.start(shared_factory.cluster(1, cluster=recordings.DATABASE))[0]
    with pg.connect(instance) as ours, recordings.sample_database(server) as theirs:
        recordings.create_schema(ours)
        our_oids, their_oids, address = recordings.Oids(ours), recordings.Oids(theirs), theirs.info.dsn
        version = theirs.info.parameter_status("server_version")
    comparison, faults = Comparison(), collections.defaultdict(list)
    for name in NAMES:
        with pg.connect(instance) as ours, psycopg.connect(address, autocommit=True) as theirs:
            for statement in recordings.read(recordings.FOLDER / f"{name}.sql"):
                found, expected = execute(ours, our_oids, statement), execute(theirs, their_oids, statement)
                if ours.info.transaction_status == psycopg.pq.TransactionStatus.INERROR:
                    ours.execute("ROLLBACK; BEGIN")
                # A result is missing only after an error, which is reported.
                pairs = zip(found, map(without_internal_options, expected), strict=False)
                wrong = [fault for pair in pairs for fault in comparison.faults(statement.text, *pair)]
                if wrong:
                    heading = f"{statement.step}, beside PostgreSQL {version}: {' '.join(statement.text.split())}"
                    faults[name].append("\n  ".join([heading, *wrong]))
    return faults, comparison.seen


@pytest.mark.parametrize("name", NAMES)
def test_statements_return_what_postgresql_returns(replayed, name):
    faults, _ = replayed
    assert recordings.read(recordings.FOLDER / f"{name}.sql")
    assert not faults[name], "\n".join(faults[name])


def test_known_differences_still_differ(replayed):
    _, seen = replayed
    listed = [(failure, "error") for failure in FAILURES]
    for difference in DIFFERENCES:
        listed += [(difference, "type", name) for name in difference.types]
        listed += [(difference, "value", name) for name in difference.values]
        listed += [(difference, "other rows")] * difference.has_other_rows
        listed += [(difference, "fewer rows")] * difference.lacks_rows
    assert [(entry[0].pattern, *entry[1:]) for entry in listed if entry not in seen] == []


def test_a_fault_names_its_column_and_only_internal_options_are_ignored():
    def attributes(*options):
        return Result("SELECT", ["attname", "attoptions"], [19, 1009], list(zip("ab", options, strict=True)))

    theirs = without_internal_options(attributes("{pg_attver=7}", "{n_distinct=3,pg_attver=7}"))
    assert list(Comparison().faults("SELECT", attributes(None, "{n_distinct=3}"), theirs)) == []
    assert "attoptions is None, not '{n_distinct=3}'" in Comparison().faults("SELECT", attributes(None, None), theirs)
