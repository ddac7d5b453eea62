"""The sets of the benchmark. Each is a table whose rows compare a measurement with a baseline."""

import dataclasses
import statistics

from bench.operations import SHARING_IN_FLIGHT, table
from bench.short.servers import POSTGRESQL, Run
from bench.short.workload import Table

PIPELINED = 64


@dataclasses.dataclass(frozen=True)
class CpuTime:
    """Measures the servers' CPU microseconds for each statement of a run."""

    run: Run

    def reads(self, table):
        return self.run.statement.reads(table)

    def measure(self, servers, seconds, turn):
        return servers.cpu_us(self.run, seconds, turn)


@dataclasses.dataclass(frozen=True)
class GetLatency:
    """Measures the p99 microseconds of gets, beside a run or at rest."""

    table: Table
    in_flight: int
    run: Run | None = None

    def reads(self, table):
        return table == self.table or (self.run is not None and self.run.statement.reads(table))

    def measure(self, servers, seconds, turn):
        return servers.gets_p99_us(self.table, self.in_flight, self.run, seconds, turn)


@dataclasses.dataclass
class Row:
    name: str
    subject: CpuTime | GetLatency
    baseline: CpuTime | GetLatency


@dataclasses.dataclass
class Set:
    """`columns` are the headings of the subject and of the baseline."""

    title: str
    columns: tuple[str, str]
    rows: list[Row]

    def report(self, turns):
        """Returns the set as Markdown. `turns` has the figures of each measurement."""
        lines, counted = [], []
        for row in self.rows:
            subject, baseline = statistics.median(turns[row.subject]), statistics.median(turns[row.baseline])
            figures = (subject, baseline, subject / baseline)
            if row.subject.run.statement.counts_in_mean:
                lines.append((row.name, *_cells(*figures)))
                counted.append(figures)
            else:
                lines.append((f"{row.name} (not in the mean or the worst)", *_cells(*figures)))
        if counted:
            lines.append(("**geometric mean**", *_cells(*map(statistics.geometric_mean, zip(*counted, strict=True)))))
            lines.append(("**worst**", "", "", f"{max(ratio for *_, ratio in counted):.2f}"))
        return f"### {self.title}\n\n{table(['statement', *self.columns, 'ratio'], lines)}"


def _cells(subject, baseline, ratio):
    return f"{subject:.1f}", f"{baseline:.1f}", f"{ratio:.2f}"


def against_postgresql(title, statements, literals=False, **ours):
    rows = [
        Row(s.name, CpuTime(Run(s, literals=literals, **ours)), CpuTime(Run(s, POSTGRESQL, literals=literals)))
        for s in statements
    ]
    return Set(title, ("picodata CPU us", "PostgreSQL CPU us"), rows)


def prepared(workload):
    return against_postgresql("Parameters, against prepared statements", workload.application())


def pipelined(workload):
    title = f"{PIPELINED} requests in flight on one connection, against prepared statements on {Run.connections}"
    return against_postgresql(title, workload.application(), connections=1, in_flight=PIPELINED)


def literals(workload):
    return against_postgresql("Literals, against the simple query protocol", workload.application(), literals=True)


def sysbench(workload):
    title = f"sysbench's oltp_read_only on {workload.sbtest_rows:,} rows, against prepared statements"
    return against_postgresql(title, workload.sysbench())


def growth(workload):
    rows = [Row(many.name, CpuTime(Run(many)), CpuTime(Run(few))) for many, few in workload.growth()]
    columns = (f"CPU us at {workload.many_rows:,} rows", f"CPU us at {workload.few_rows:,} rows")
    return Set("Growth with the table", columns, rows)


def unseen(workload):
    title = "Texts never seen before, on small tables, against the simple query protocol"
    return against_postgresql(title, workload.unseen(), literals=True)


def latency(workload):
    cust, rows = next(t for t in workload.tables() if t.name == "cust"), []
    for in_flight in SHARING_IN_FLIGHT:
        for statement in workload.large():
            beside = Run(statement, connections=1, literals="{unique}" in statement.text)
            name = f"{statement.name}; gets in flight: {in_flight}"
            rows.append(Row(name, GetLatency(cust, in_flight, beside), GetLatency(cust, in_flight)))
    title = f"Gets beside short-looking statements that read {workload.many_rows:,} rows"
    return Set(title, ("p99 us beside it", "p99 us at rest"), rows)


def routines(workload):
    return against_postgresql("PL/pgSQL, against prepared statements", workload.routines())


SETS = dict(enumerate((prepared, pipelined, literals, sysbench, growth, unseen, latency, routines), start=1))
