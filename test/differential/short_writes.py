"""Shapes of short INSERT, UPDATE and DELETE statements. Each method that `KINDS` lists returns a text with slots.

A statement on several rows never assigns to a column of a unique index: whether it fails would depend on their order.
"""

from short_clauses import Ref, Source, listed, where
from short_queries import Queries
from short_tables import names

ADDENDS = [1, 1, 2, -1, -3]


class Writes(Queries):
    def target(self, alias=""):
        """The table to change. It is seldom the global one, which the light executor does not write."""
        table = self.random.choices(self.tables, [5 if table.sharding_key else 1 for table in self.tables])[0]
        self.shape.target = table.name
        return Source(table, alias)

    def returning(self, source):
        return f" RETURNING {self.items(source)}" if self.chance(0.6) else ""

    def written(self, column, draw=None):
        draw = draw or (lambda _: column.draw(self.random))
        return self.shape.slot(draw, lambda value: self.foreign(column, value, is_written=True))

    # INSERT

    def _keys(self, table, count, existing_share):
        """Different primary keys, some of which are those of initial rows."""
        keys = {}
        while len(keys) < count:
            row = self.random.choice(table.rows) if self.chance(existing_share) else {}
            key = {column: row[column] if row else column.draw(self.random) for column in table.key}
            keys[tuple(key.values())] = key
        return list(keys.values())

    def _insert(self, table, count, existing_share):
        """INSERT with `count` rows."""
        columns = table.columns
        if self.chance(0.5):
            columns = [c for c in columns if (not c.is_nullable and c.default is None) or self.chance(0.6)]
            self.random.shuffle(columns)

        def cell(row, column):
            def key(shared):
                if table not in shared:
                    shared[table] = self._keys(table, count, existing_share)
                return shared[table][row][column]

            if column not in table.key:
                return "DEFAULT" if column.default is not None and self.chance(0.2) else self.written(column)
            # A foreign value could be rounded to the key of another row of the statement.
            return self.written(column, key) if count == 1 else self.shape.slot(key)

        rows = [f"({listed(cell(row, column) for column in columns)})" for row in range(count)]
        self.shape.is_atomic = count == 1
        column_list = "" if columns is table.columns else f" ({names(columns)})"
        return f"INSERT INTO {table.name}{column_list} VALUES {listed(rows)}"

    def insert(self):
        source = self.target()
        return self._insert(source.table, self.one_of(1, 1, 1, 1, 2), 0) + self.returning(source)

    def insert_or_skip(self):
        source = self.target()
        table = source.table
        # With the primary key as its target, DO NOTHING also skips conflicts on other keys, unlike PostgreSQL.
        target = "" if self.chance(0.5) else f" ({names(table.unique or table.key)})"
        insert = self._insert(table, 1 if table.unique else self.one_of(1, 2, 5), 0.2)
        return f"{insert} ON CONFLICT{target} DO NOTHING{self.returning(source)}"

    def upsert(self):
        source = self.target()
        table = source.table
        head = self._insert(table, 1 if table.unique else self.one_of(1, 1, 3), 0.5)
        arbiter = table.unique if table.unique and self.chance(0.3) else table.key
        head, returning = f"{head} ON CONFLICT ({names(arbiter)})", self.returning(source)
        others = [column for column in table.columns if column not in table.key]
        if arbiter is table.key and self.chance(0.15):
            assignments = listed(f"{column.name} = excluded.{column.name}" for column in others)
            self.shape.reference_text = f"{head} DO UPDATE SET {assignments}{returning}"
            return f"{head} DO REPLACE{returning}"
        existing = Source(table, table.name)
        assignments = []
        for column in self.random.sample(others, self.one_of(1, 2)):
            name = column.name
            if name == "n" and self.chance(0.7):
                assignments.append(f"n = coalesce({table.name}.n, 0) + excluded.n")
            elif self.chance(0.6):
                assignments.append(f"{name} = excluded.{name}")
            else:
                assignments.append(self._assignment(Ref(existing, column)))
        return f"{head} DO UPDATE SET {listed(assignments)}{where(self.filters(existing))}{returning}"

    def insert_select(self):
        """Copies rows of a table to other keys of the same table."""
        source = self.target()
        table, g = source.table, source.table.by_name.get("g")
        if g not in table.key or table.unique:
            return self.insert_or_skip()
        items = [f"g + {self.shape.choice(ADDENDS)}" if column is g else column.name for column in table.columns]
        self.shape.is_atomic = False
        query = f"SELECT {listed(items)} FROM {source}{where(self._few(source))}"
        return f"INSERT INTO {source} {query} ON CONFLICT DO NOTHING{self.returning(source)}"

    # UPDATE and DELETE

    def _assignment(self, ref):
        column, pick = ref.column, self.random.random()
        if pick < 0.6 and column.family in ("integer", "decimal", "float") and column.is_ordinary:
            old = f"coalesce({ref}, 0)" if self.chance(0.3) else ref
            return f"{column.name} = {old} {self.one_of('+', '-')} {self.shape.choice(ADDENDS)}"
        if pick < 0.7 and column.family == "boolean":
            return f"{column.name} = NOT {ref}"
        if pick > 0.9 and (column.is_nullable or column.default is not None):
            return f"{column.name} = DEFAULT"
        return f"{column.name} = {self.written(column)}"

    def _assignments(self, source, is_one_row):
        table = source.table
        columns = [c for c in table.columns if c not in table.key and (is_one_row or c not in table.unique)]
        return listed(self._assignment(ref) for ref in source.refs(self.random.sample(columns, self.one_of(1, 1, 2))))

    def _few(self, source):
        """Conditions that leave most of a table alone, so that its rows stay many and varied."""
        ref = self.random.choice([ref for ref in source.comparable if ref.column.name in ("k", "id")])
        if self.chance(0.3):
            return [*self.equalities(self.index(source)), self.filter(source)]
        return (self.equalities([ref]) if self.chance(0.7) else [self.membership(ref)]) + self.filters(source)

    def update_by_key(self):
        source = self.target()
        conditions = self.equalities(source.key) + self.filters(source, 0.2)
        return f"UPDATE {source} SET {self._assignments(source, True)}{where(conditions)}{self.returning(source)}"

    def update_key(self):
        source = self.target()
        column = source.table.key[-1]
        self.shape.is_atomic = column not in source.table.sharding_key
        assignment = f"{column.name} = {self.shape.choice(column.values)}"
        return f"UPDATE {source} SET {assignment}{where(self.equalities(source.key))}{self.returning(source)}"

    def update(self):
        source, pick = self.target("a"), self.random.random()
        self.shape.is_atomic = False
        assignments, conditions, joined = self._assignments(source, False), self.selective(source), ""
        n = Ref(source, source.table.by_name["n"])
        if pick < 0.15 and n.column not in source.table.unique:
            # If `n` has an index, the changed rows move ahead in the range that is being read.
            assignments, conditions = f"n = n + {self.shape.choice(ADDENDS)}", [self.bounds(n, is_closed=True)]
        elif pick < 0.25 and n.column not in source.table.unique:
            inner = self.source("s")
            assignments = f"n = (SELECT count(*) FROM {inner}{where(self.join_conditions(source, inner))})"
        elif pick < 0.4:
            conditions.append(self.subquery_condition(source))
        elif pick < 0.5:
            other = self.source("b")
            joined, conditions = f" FROM {other}", conditions + self.join_conditions(source, other)
        # RETURNING * would include the columns of the other table in PostgreSQL.
        returning = f" RETURNING {listed(source.key)}, a.n" if joined else self.returning(source)
        return f"UPDATE {source} SET {assignments}{joined}{where(conditions)}{returning}"

    def delete_by_key(self):
        source = self.target()
        conditions = self.equalities(source.key) + self.filters(source, 0.2)
        return f"DELETE FROM {source}{where(conditions)}{self.returning(source)}"

    def delete(self):
        source, pick = self.target("a"), self.random.random()
        self.shape.is_atomic = False
        conditions = self._few(source)
        if pick < 0.2:
            conditions.append(self.subquery_condition(source))
        elif pick < 0.3:
            other = self.source("b")
            return f"DELETE FROM {source} USING {other}{where(conditions + self.join_conditions(source, other))}"
        elif pick < 0.5:
            # Takes the first rows of an index, as the consumer of a queue does.
            inner = Source(source.table, "s")
            first = f"SELECT {listed(inner.key)} FROM {inner}{self.order_by(self.index(inner) + inner.key)}"
            conditions = [f"({listed(source.key)}) IN ({first} LIMIT {self.shape.choice([1, 2])})"]
        return f"DELETE FROM {source}{where(conditions)}{self.returning(source)}"

    # Each kind of statement, with its weight.
    KINDS = {
        insert: 3, insert_or_skip: 2, upsert: 4, insert_select: 1, update_by_key: 4, update_key: 0.5, update: 4,
        delete_by_key: 1, delete: 1.5,
    }  # fmt: skip
