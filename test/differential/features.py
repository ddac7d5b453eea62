"""Statements on the types, indexes and routines that applications for PostgreSQL use.

`feature_tables` makes the schema, and `feature_queries` and `feature_writes` make shapes (`short_shapes`) from the
templates in `feature_expressions`. A shape runs a few times with other values. The statements depend only on the seed,
not on any answer.
"""

import random
from typing import NamedTuple

import feature_tables
from answers import Statement
from feature_expressions import shown
from feature_queries import Queries
from feature_writes import Writes
from short_shapes import Shape

KINDS = Queries.KINDS | Writes.KINDS
TABLES = 3
FUNCTIONS = 3
# The mean number of executions of a shape.
EXECUTIONS = 1.5


class Step(NamedTuple):
    # The name of the method that made the statement.
    kind: str
    statement: Statement
    # Queries of all rows of the tables that the statement can change.
    checks: list


def _check(table):
    columns = ", ".join(shown(column.kind, column.name) for column in table.columns)
    return Statement(f"SELECT {columns} FROM {table.name}", is_exact=True)


def _statement(text):
    return Statement(text, target=text.split()[2] if text.startswith(("INSERT", "DELETE")) else None)


class Generator:
    """The statements of one schema."""

    def __init__(self, seed):
        self.random = random.Random(seed)
        self.tables = [feature_tables.Table(self.random, f"f{at}") for at in range(TABLES)]
        self.functions = [feature_tables.function(self.random, f"fold{at}") for at in range(FUNCTIONS)]
        texts = [*feature_tables.type_definitions(), feature_tables.AUDIT]
        texts += [function.definition for function in self.functions]
        self.setup = [_statement(text) for text in texts + [text for table in self.tables for text in table.setup()]]

    def reload(self):
        """Statements that bring back the initial rows, whatever the tables hold."""
        for table in self.tables:
            yield Statement(f"ALTER TABLE {table.name} DISABLE TRIGGER USER")
            yield from map(_statement, [f"DELETE FROM {table.name}", table.load()])
            yield Statement(f"ALTER TABLE {table.name} ENABLE TRIGGER USER")
        yield _statement("DELETE FROM audit")

    def teardown(self):
        functions = [it.text.split()[2].partition("(")[0] for it in self.setup if it.text.startswith("CREATE FUNCTION")]
        return [
            *(f"DROP TABLE {name}" for name in ["audit", *(table.name for table in self.tables)]),
            *(f"DROP FUNCTION {name}" for name in functions),
            *(f"DROP DOMAIN {name}" for name in feature_tables.DOMAINS),
            "DROP TYPE mood",
        ]

    def steps(self):
        """An endless iterator."""
        while True:
            shape = Shape(self.random)
            [kind] = self.random.choices(list(KINDS), KINDS.values())
            made = Writes(shape, self.tables, self.functions)
            shape.text = kind(made)
            checks = [_check(table) for table in made.changed]
            if any(table.has_triggers for table in made.changed):
                checks.append(Statement("SELECT * FROM audit"))
            yield Step(kind.__name__, shape.statement(), checks)
            while self.random.random() > 1 / EXECUTIONS:
                yield Step(kind.__name__, shape.statement(), checks)
