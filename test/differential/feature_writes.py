"""The writes of `features.py`. Their effects do not depend on the order in which rows are changed."""

from feature_expressions import shown
from feature_queries import Queries
from feature_tables import ROWS, SERIALS

# The share of inserted rows that repeat the unique values of an initial row, without ON CONFLICT and with it.
REPEATED_SHARES = {False: 0.05, True: 0.6}


class Writes(Queries):
    def __init__(self, shape, tables, functions):
        super().__init__(shape, tables, functions)
        # The tables that the statement changes.
        self.changed = []

    # Parts

    def target(self, table):
        self.changed.append(table)
        self.shape.target = table.name
        return table.name

    def returning(self, made, share=0.4):
        return f" RETURNING t.id, {self.items(made)}" if self.chance(share) else ""

    def assignments(self, made, columns):
        """Most keep a value where their expression is NULL, so that tables do not fill with NULLs."""
        parts = []
        for column in self.random.sample(columns, self.random.randint(1, 2)):
            pick, constant = self.random.random(), made.constant(column.kind)
            value = made.computed(column.kind) if pick < 0.6 else made.value(column.kind)
            value = f"coalesce({value}, {constant})" if self.chance(0.7) else value
            parts.append(f"{column.name} = {'DEFAULT' if pick > 0.95 else constant if pick > 0.8 else value}")
        return ", ".join(parts)

    def new_row(self, table, repeated_share, repeats_id=False):
        """Slots for the stored columns of a row. It is new, or has the `id` or the other values of an initial row."""
        random, token = self.random, object()

        def row(shared):
            if token not in shared:
                # A new id has the same `g` as the initial row.
                initial, is_repeated = random.choice(table.rows), random.random() < repeated_share
                table.last_id += 1 + (initial[0] - table.last_id - 1) % 3
                values = table.row(initial[0] if is_repeated and repeats_id else table.last_id, table.last_id)
                if is_repeated and not repeats_id:
                    kept = 2 + len(table.serials) + 3
                    values[2:kept] = initial[2:kept]
                shared[token] = values
            return shared[token]

        return [self.shape.slot(lambda shared, at=at: row(shared)[at]) for at in range(len(table.stored))]

    def insertion(self, table, repeated_share, repeats_id=False):
        kept = [at for at in range(len(table.stored)) if at < 2 or self.chance(0.9)]
        rows = [self.new_row(table, repeated_share, repeats_id) for _ in range(self.random.choice([1, 1, 2, 3]))]
        values = ", ".join(f"({', '.join(row[at] for at in kept)})" for row in rows)
        return (
            f"INSERT INTO {self.target(table)} AS t ({', '.join(table.stored[at].name for at in kept)}) VALUES {values}"
        )

    def some_rows(self, table, made):
        return self.indexed_condition(self.random.choice(table.indexes)) if self.chance(0.5) else made.condition()

    def updating(self, table):
        made = self.over(table.scope("t"))
        assignments = self.assignments(made, table.free)
        return f"UPDATE {self.target(table)} t SET {assignments} WHERE {self.some_rows(table, made)}"

    def deleting(self, table):
        """It spares most initial rows, which other statements look for."""
        condition = self.some_rows(table, self.over(table.scope("t")))
        few = f"id > {ROWS} OR id % 10 = {self.shape.choice(range(10))}"
        return f"DELETE FROM {self.target(table)} t WHERE {condition} AND ({few})"

    def copied_values(self, made, row_id):
        """The columns and the values of a new row of the table. Its unique columns are NULL."""
        columns = self.random.sample(self.table.plain, 5)
        names = ", ".join(["id", "g", *(column.name for column in columns)])
        return names, ", ".join([row_id, f"({row_id}) % 3", *(made.value(column.kind) for column in columns)])

    # Statements

    def insert(self):
        return self.insertion(self.table, REPEATED_SHARES[False]) + self.returning(self.t)

    def upsert(self):
        index = self.random.choice([None, *(index for index in self.table.indexes if index.is_unique for _ in "12")])
        if index is None:
            target = self.random.choice([f"({self.table.key})", f"ON CONSTRAINT {self.table.name}_pkey"])
        elif index.constraint and self.chance(0.6):
            target = f"ON CONSTRAINT {index.constraint}"
        else:
            keys = self.random.sample([text for text, _ in index.keys], len(index.keys))
            target = f"({', '.join(keys)})" + (f" WHERE {index.predicate}" if index.predicate else "")
        insertion = self.insertion(self.table, REPEATED_SHARES[True], repeats_id=index is None)
        if self.chance(0.3):
            target = "" if self.chance(0.4) else f"{target} "
            # docs/sql.md: without RETURNING, DO NOTHING on the primary key also skips conflicts on other keys.
            returning = self.returning(self.t, 1 if target and index is None else 0.4)
            return f"{insertion} ON CONFLICT {target}DO NOTHING{returning}"
        both = self.over(self.t.scope + self.table.scope("excluded"))
        action = f"DO UPDATE SET {self.assignments(both, self.table.free)}{self.where(both, 0.3)}"
        return f"{insertion} ON CONFLICT {target} {action}{self.returning(self.t)}"

    def update(self):
        return self.updating(self.table) + self.returning(self.t)

    def update_one(self):
        """One row can also change its unique keys."""
        assignments = self.assignments(self.t, self.table.plain)
        if self.chance(0.4):
            name = self.random.choice(self.table.serials)
            assignments += f", {name} = {self.shape.choice([SERIALS[name].value(-n % 90) for n in range(80)])}"
        key = f"t.id = {self.row_id()}"
        return f"UPDATE {self.target(self.table)} t SET {assignments} WHERE {key}{self.returning(self.t)}"

    def update_from(self):
        both = self.over(self.t.scope + self.o.scope)
        source = f"FROM {self.other.name} o WHERE o.id = t.id + {self.shape.choice(range(3))} AND {both.condition()}"
        return f"UPDATE {self.target(self.table)} t SET {self.assignments(both, self.table.free)} {source}"

    def delete(self):
        return self.deleting(self.table) + self.returning(self.t)

    def with_changes(self):
        """The parts change different tables, so no row is changed twice."""
        changes = [self.updating, self.updating, self.deleting, lambda table: self.insertion(table, 0)]
        first = f"WITH o AS ({self.random.choice(changes)(self.other)} RETURNING *)"
        pick = self.random.random()
        if pick < 0.3:
            return f"{first} SELECT o.id, {self.items(self.o)} FROM o{self.where(self.o, 0.3)}"
        if pick < 0.45:
            column = self.random.choice(self.other.columns)
            values = ", ".join(shown(column.kind, f"{alias}.{column.name}") for alias in ("o", "old"))
            return f"{first} SELECT o.id, {values} FROM o LEFT JOIN {self.other.name} old ON old.id = o.id"
        if pick < 0.6:
            second = f"n AS ({self.random.choice(changes)(self.table)} RETURNING id)"
            return f"{first}, {second} SELECT {self.aggregate(self.o, 'o.id')}, (SELECT count(*) FROM n) FROM o"
        if pick < 0.8:
            names, values = self.copied_values(self.o, "o.id + 1000")
            source = f"SELECT {values} FROM o WHERE o.id < 1000 ORDER BY o.id LIMIT 3"
            return f"{first} INSERT INTO {self.target(self.table)} ({names}) {source} ON CONFLICT DO NOTHING"
        assignments = self.assignments(self.over(self.t.scope + self.o.scope), self.table.free)
        return f"{first} UPDATE {self.target(self.table)} t SET {assignments} FROM o WHERE o.id = t.id"

    def merge(self):
        """Each row of the target matches at most one of the source."""
        source, row_id = f"{self.other.name} o", "o.id"
        if self.chance(0.7):
            low = self.row_id()
            source = f"(SELECT * FROM {self.other.name} WHERE id BETWEEN {low} AND {low} + 5) o"
        if self.chance(0.3):
            row_id = "o.id + 2000"
        both = self.over(self.t.scope + self.o.scope)
        names, values = self.copied_values(self.o, row_id)
        matched = [f"UPDATE SET {self.assignments(both, self.table.free)}" for _ in range(2)] + ["DO NOTHING"]
        actions = self.random.sample(matched, self.random.randint(1, 2))
        clauses = [f"WHEN MATCHED AND {both.condition()} THEN {action}" for action in actions[1:]]
        if self.chance(0.4):
            clauses.append(f"WHEN MATCHED AND t.id > {ROWS - 3} AND {both.condition()} THEN DELETE")
        clauses.append(f"WHEN MATCHED THEN {actions[0]}")
        if self.chance(0.75):
            clauses.append(f"WHEN NOT MATCHED AND o.id <= {ROWS} AND {self.o.value('bool')} THEN INSERT ({names}) ")
            clauses[-1] += f"VALUES ({values})"
        return f"MERGE INTO {self.target(self.table)} t USING {source} ON t.id = {row_id} {' '.join(clauses)}"

    KINDS = {insert: 4, upsert: 8, update: 6, update_one: 4, update_from: 2, delete: 3, with_changes: 4, merge: 4}
