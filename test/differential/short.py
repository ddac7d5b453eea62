"""Short statements, as applications send them: reads and writes of a few rows through indexes.

`short_tables` makes the schema, and `short_queries` and `short_writes` make shapes from the parts in `short_clauses`.
Each shape (`short_shapes`) runs several times with other values, between the executions of other shapes. The statements
depend only on the seed, not on any answer.
"""

import copy
import random

import short_tables
from short_queries import Queries
from short_shapes import Shape
from short_writes import Writes

KINDS = Queries.KINDS | Writes.KINDS
# The number of shapes in use at a time, and the mean number of executions of each.
SHAPES = 8
EXECUTIONS = 6


class Generator:
    """The statements of one schema."""

    def __init__(self, seed):
        self.random = random.Random(seed)
        self.tables = short_tables.tables(self.random)
        self.views = {table.name: copy.copy(table) for table in self.random.sample(self.tables, 2)}
        for view in self.views.values():
            view.name += "_view"
        self.shapes = [self._shape() for _ in range(SHAPES)]

    def definitions(self):
        for table in self.tables:
            yield from table.definitions()
        for table, view in self.views.items():
            yield f"CREATE VIEW {view.name} AS SELECT * FROM {table} WHERE g <> 3"

    def teardown(self):
        return [f"DROP TABLE {table.name} CASCADE" for table in self.tables]

    def _shape(self):
        shape = Shape(self.random)
        [kind] = self.random.choices(list(KINDS), KINDS.values())
        shape.text = kind(Writes(shape, self.tables, list(self.views.values())))
        return shape

    def statement(self):
        at = self.random.randrange(SHAPES)
        if self.random.random() < 1 / EXECUTIONS:
            self.shapes[at] = self._shape()
        return self.shapes[at].statement()
