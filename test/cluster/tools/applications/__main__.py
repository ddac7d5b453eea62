"""Loads the schemas of applications through psql, runs their queries, and compares everything with PostgreSQL.

python -m tools.applications FOLDER [NAME ...]

FOLDER has a folder for each application, with `schema.sql` and optionally `queries.sql`. Each gets a new cluster of two
replicasets of two instances, and a database with its name. A query may end with `\\bind 'value' NULL ... \\g` instead
of a semicolon, to give values to its parameters. The exit status is 1 if a difference is not explained by a feature
that is refused by name.
"""

import argparse
import collections
import pathlib
import sys
import tempfile

from harness import pg
from harness.cluster import LONG_TIMERS, Cluster
from tools.applications.comparison import DEPENDENT, SAME, VERDICTS, compare, count_verdicts
from tools.applications.databases import beside_postgres, reference_servers

LOG_TAIL_CHARACTERS = 3000


def run_on_new_cluster(folder, references):
    with tempfile.TemporaryDirectory(prefix="picodata-applications-") as data:
        cluster = Cluster(pathlib.Path(data), 4, replication_factor=2, cluster=folder.name, memtx_memory=1 << 30)
        cluster.first_settings = LONG_TIMERS
        try:
            pg.start(cluster, tls=False).wait_balanced().wait_in_sync()
            with beside_postgres(cluster[0], references) as servers:
                return compare(folder, servers)
        except Exception:
            for instance in cluster:
                print(f"The log of {instance.name} ends with:\n{instance.log()[-LOG_TAIL_CHARACTERS:]}")
            raise
        finally:
            cluster.kill()


def describe_findings(findings):
    counts = count_verdicts(findings)
    return ", ".join([str(len(findings)), *(f"{counts[verdict]} {verdict}" for verdict in VERDICTS if counts[verdict])])


def describe_tables(tables):
    return f"{tables.count - len(tables.differences)} of {tables.count} ({tables.rows_count} rows)"


def print_findings(title, findings, is_verbose):
    with_rows = sum(finding.has_rows for finding in findings)
    print(f"  {title}: {describe_findings(findings)}" + (f"; {with_rows} find or change rows" if with_rows else ""))
    for verdict in VERDICTS:
        causes = collections.defaultdict(list)
        for finding in findings:
            if finding.verdict == verdict != SAME and (is_verbose or verdict != DEPENDENT):
                causes[finding.detail].append(finding.statement)
        for cause, statements in causes.items():
            print(f"    {verdict}, {len(statements)}: {cause}")
            print("\n".join(f"      {statement}" for statement in statements[: None if is_verbose else 3]))


def print_tables(title, tables):
    print(f"  {title}: {describe_tables(tables)}")
    for name, difference in tables.differences.items():
        print(f"    {name}: {difference}")


def print_report(report, is_verbose):
    print_findings("statements", report.schema, is_verbose)
    print_tables("equal tables", report.loaded)
    if report.queries:
        print_findings("queries", report.queries, is_verbose)
        print_tables("equal tables afterwards", report.afterwards)


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("folder", type=pathlib.Path)
    parser.add_argument("names", nargs="*", help="of the applications; by default all")
    parser.add_argument("--verbose", action="store_true", help="list every statement that differs")
    options = parser.parse_args()
    sys.stdout.reconfigure(line_buffering=True)
    names = options.names or sorted(path.parent.name for path in options.folder.glob("*/schema.sql"))
    if not names:
        parser.error(f"no folder in {options.folder} has a schema.sql")
    reports = {}
    with reference_servers() as references:
        for name in names:
            print(name)
            reports[name] = run_on_new_cluster(options.folder / name, references)
            print_report(reports[name], options.verbose)
    print("\n| application | statements | equal tables | queries | equal tables afterwards |\n|---|---|---|---|---|")
    for name, (schema, loaded, queries, afterwards) in reports.items():
        cells = describe_findings(schema), describe_tables(loaded), describe_findings(queries)
        print(f"| {' | '.join([name, *cells, describe_tables(afterwards)])} |")
    return int(any(report.has_unexplained_differences() for report in reports.values()))


if __name__ == "__main__":
    sys.exit(main())
