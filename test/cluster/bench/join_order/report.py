"""Formats the outcomes of the queries as Markdown: a line for each query, then the totals and the worst query."""

from collections.abc import Iterable

from bench.join_order.timing import Outcome
from bench.orm.report import table

HEADER = ["query", "picodata, ms", "PostgreSQL, ms", "ratio", "picodata's CPU, ms", "PostgreSQL's CPU, ms", "ratio"]


def _figures_ms(outcome: Outcome) -> list[float]:
    return [*outcome.medians_ms("elapsed_ms"), *outcome.medians_ms("cpu_ms")]


def _warm_up_ms(outcome: Outcome) -> list[float]:
    ours, theirs = outcome.ours[0], outcome.theirs[0]
    return [ours.elapsed_ms, theirs.elapsed_ms, ours.cpu_ms, theirs.cpu_ms]


def _sums(figures_ms: Iterable[list[float]]) -> list[float]:
    return [sum(column) for column in zip(*figures_ms, strict=True)]


def _cells(figures_ms: list[float]) -> list[str]:
    pairs = figures_ms[:2], figures_ms[2:]
    return [cell for ours, theirs in pairs for cell in (f"{ours:,.1f}", f"{theirs:,.1f}", f"{ours / theirs:.2f}")]


def paragraphs(outcomes: dict[str, Outcome]) -> list[str]:
    faults = {name: outcome.fault for name, outcome in outcomes.items() if outcome.fault}
    figures = {name: _figures_ms(outcome) for name, outcome in outcomes.items() if name not in faults}
    miss = ["miss", *[""] * (len(HEADER) - 2)]
    rows = [[name, *(miss if name in faults else _cells(figures[name]))] for name in outcomes]
    summary = [[f"**all {len(outcomes)}**", *miss]] if faults else []
    if figures:
        label = f"only the {len(figures)} without a fault" if faults else f"**all {len(figures)}**"
        summary.append([label, *_cells(_sums(figures.values()))])
        summary.append(["their warm-up turn", *_cells(_sums(_warm_up_ms(outcomes[name]) for name in figures))])
        for kind, at in (("elapsed", 0), ("CPU", 2)):
            _, worst = max((each[at] / each[at + 1], name) for name, each in figures.items())
            summary.append([f"{worst}, their worst ratio of {kind} time", *_cells(figures[worst])])
    empty = [name for name, outcome in outcomes.items() if outcome.theirs and not outcome.matches_rows]
    matching = sum(outcome.matches_rows for outcome in outcomes.values())
    parts = [
        table(HEADER, rows),
        table(["", *HEADER[1:]], summary),
        f"{matching} of {len(outcomes)} queries match rows in PostgreSQL. Only NULLs: {', '.join(empty) or 'none'}.",
    ]
    if faults:
        parts.append("The total is a miss, because these queries fail, time out or differ:")
        parts.append("\n".join(f"- {name}: {fault}" for name, fault in faults.items()))
    return parts
