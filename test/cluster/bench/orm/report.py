"""Formats the figures of the smaller and the larger scale as Markdown. Each argument maps statements to figures."""

import statistics

from bench.orm import plans

GROWTH_MAX = 1.5
WORST_COUNT = 15
# Fewer rows than this count as this many, so that a step from 2 rows to 4 is no growth.
ROWS_MIN = 50


def table(header, rows):
    lines = [header, ["---"] * len(header), *rows]
    return "\n".join("| " + " | ".join(str(cell).replace("|", "\\|") for cell in line) + " |" for line in lines)


def grows_alone(ours, theirs):
    return ours > GROWTH_MAX >= theirs


def times(small, large):
    """A figure is a pair of CPU microseconds: picodata's and PostgreSQL's."""
    statements = [each for each in large if each in small]

    def ratio(statement, figures=large):
        return figures[statement][0] / figures[statement][1]

    def growth(statement):
        return [after / before for before, after in zip(small[statement], large[statement], strict=True)]

    def summary(name, some):
        means = (statistics.geometric_mean(ratio(each, figures) for each in some) for figures in (small, large))
        growing = sum(grows_alone(*growth(each)) for each in some)
        return [name, len(some), *(f"{mean:.2f}" for mean in means), f"{max(map(ratio, some)):.2f}", growing]

    def details(some):
        header = ["statement", "picodata, µs", "PostgreSQL, µs", "ratio", "growth", "PostgreSQL's growth"]
        rows = (
            [each.name, *(f"{us:,.0f}" for us in large[each]), *(f"{x:.2f}" for x in (ratio(each), *growth(each)))]
            for each in some
        )
        return table(header, rows)

    if not statements:
        return []
    groups = {orm: [each for each in statements if each.orm == orm] for orm in sorted({s.orm for s in statements})}
    header = ["CPU time against PostgreSQL", "statements", "geometric mean, smaller", "larger", "worst", "grow alone"]
    growing = [each for each in statements if grows_alone(*growth(each))]
    return [
        table(header, (summary(*group) for group in (groups | {"**all**": statements}).items())),
        "The worst ratios at the larger scale:",
        details(sorted(statements, key=ratio, reverse=True)[:WORST_COUNT]),
        f"Statements whose time grows by more than {GROWTH_MAX}, while PostgreSQL's does not: {len(growing)}.",
        *([details(growing)] if growing else []),
    ]


def rows_read(small, large):
    """A figure is a `plans.Reading`."""
    rows, growing = [], 0
    for statement in (each for each in large if each in small):
        pair = small[statement], large[statement]
        ours, theirs = [each.rows for each in pair], [each.postgres_rows for each in pair]
        is_growing = None not in ours and grows_alone(*(max(b, ROWS_MIN) / max(a, ROWS_MIN) for a, b in (ours, theirs)))
        growing += is_growing
        counts = (" → ".join("?" if count is None else f"{count:,}" for count in side) for side in (ours, theirs))
        executors = " → ".join(dict.fromkeys(each.executor for each in pair))
        rows.append([statement.name, *counts, "yes" if is_growing else "", *pair[1].counters, executors])
    light = sum(each.executor.startswith("light") and "DataFusion" not in each.executor for each in large.values())
    return [
        table(["statement", "rows read", "by PostgreSQL", "grows alone", *plans.COUNTERS, "executor"], rows),
        f"The counters are for {plans.RUNS} executions at the larger scale, where the light executor is chosen for "
        f"{light} of {len(large)} statements. Statements whose rows read grow by more than {GROWTH_MAX}, while "
        f"PostgreSQL's do not: {growing}.",
    ]


def full_plans(readings):
    return [
        f"### {statement.name}\n```\n{statement.text}\n{f'-- {statement.values}' if statement.values else ''}\n"
        f"{reading.plan}\n```"
        for statement, reading in readings.items()
    ]
