"""The figures that do not depend on timing: the executor of each statement, and the rows that each database reads.

The rows come from EXPLAIN ANALYZE, so they lack those that the light executor read before it handed a statement over.
The counters of `_pico_statement` add what happened to real executions.
"""

import dataclasses
import json
import re

from bench.orm.statements import Failure

RUNS = 3
COUNTERS = ("compilations", "hand_overs", "worker_calls")
# The plan after these words is not the one that ran.
FALLBACK = "if it turns out large"
UNITS = {"": 1, "K": 10**3, "M": 10**6, "B": 10**9}


@dataclasses.dataclass
class Reading:
    """One statement at one scale. `rows` is None if EXPLAIN cannot measure it. `counters` are for `RUNS` executions."""

    executor: str
    rows: int | None
    postgres_rows: int
    counters: list
    plan: str


def rows_read(plan):
    """Sums the rows of the light executor and of DataFusion's scans. Returns None if the plan has no counts."""
    counts = [int(count) for count in re.findall(r"rows read: (\d+)", plan)]
    # A scan on this instance can be printed twice. Different scans differ at least in their times.
    scans = set(re.findall(r"^\W*(Scan .*?output_rows=([\d.]+)(?: ([KMB])\b)?.*)", plan, re.MULTILINE))
    counts += [round(float(count) * UNITS[unit]) for _line, count, unit in scans]
    return sum(counts) if counts else None


def executor(plan):
    found = re.search(r"^executor: (.*)", plan, re.MULTILINE)
    name = found[1] if found else "not shown"
    return f"light, then {name}" if "The light executor first finds these rows" in plan else name


def postgres_rows_read(node):
    rows = sum(map(postgres_rows_read, node.get("Plans", [])))
    if "Relation Name" in node and node["Node Type"].endswith("Scan"):
        rows += (node["Actual Rows"] + node.get("Rows Removed by Filter", 0)) * node["Actual Loops"]
    return rows


def _totals(session):
    sums = ", ".join(f"coalesce(sum({name}), 0)" for name in COUNTERS)
    others = "text NOT ILIKE '%pico_statement%' AND text NOT ILIKE 'EXPLAIN%'"
    return session.connection.execute(f"SELECT {sums} FROM _pico_statement WHERE {others}").fetchone()


def measure(statements, ours, theirs):
    """Returns a `Reading` for each statement. They have all run before, so a compilation is a miss of the cache."""
    readings, before = {}, _totals(ours)
    for statement in statements:
        for _ in range(RUNS):
            ours.run(statement)
        after = _totals(ours)
        counters, before = [int(a - b) for a, b in zip(after, before, strict=True)], after
        try:
            # picodata does not analyze a statement that changes or locks rows.
            plan = ours.explain(statement, "" if statement.is_write else "ANALYZE").split(FALLBACK)[0].rstrip()
        except Failure as error:
            plan = f"executor: unknown, because EXPLAIN fails: {error}"
        reference = json.loads(theirs.explain(statement, "(ANALYZE, FORMAT JSON)"))[0]["Plan"]
        readings[statement] = Reading(executor(plan), rows_read(plan), postgres_rows_read(reference), counters, plan)
    return readings
