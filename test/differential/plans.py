"""Queries for which the planner has a choice: of indexes, of the order of joins, and of where to stop reading.

Columns have few values and many NULLs, so that conditions overlap and sort keys have ties. A query with LIMIT either
returns only its sort keys or ends its order with a unique key, so that every plan must give the same rows.
"""

import random

from answers import Statement

TABLES = ("p0", "p1", "p2")
NUMBERS = ("a", "b", "c", "r")
WORDS = ("a", "ab", "a_b", "a%", "a\\b", "abc", "b", "b_", "")
PATTERNS = ("a%", "a\\_%", "a\\%", "a\\\\%", "ab_", "b\\_", "%b", "a")
KEYS = (("id", "BY (id)"), ("id", "BY (id)"), ("g, id", "BY (g)"), ("g, a, id", "BY (g)"), ("id", "GLOBALLY"))
INDEXES = ("a", "b", "c", "r", "s", "id", "a, b", "b, a", "a, b, c", "b, c, id", "c DESC, a", "r, b", "g, b", "s, a")
ROWS_MAX = 120


def literal(value):
    return "NULL" if value is None else f"'{value}'" if isinstance(value, str) else str(value)


class Generator:
    """The statements of one schema."""

    def __init__(self, seed):
        self.random = random.Random(seed)
        self.setup = [statement for table in TABLES for statement in self._table(table)]
        self.setup.append(Statement("CREATE VIEW both_tables AS SELECT * FROM p0 UNION ALL SELECT * FROM p1"))

    def _table(self, name):
        pick = self.random.choice
        key, placement = pick(KEYS)
        columns = "id INT NOT NULL, g INT NOT NULL, a INT NOT NULL, b INT, c INT, r INT, s TEXT"
        yield Statement(f"CREATE TABLE {name} ({columns}, PRIMARY KEY ({key})) DISTRIBUTED {placement}")
        for index in self.random.sample(INDEXES, self.random.randint(3, 8)):
            yield Statement(f"CREATE INDEX ON {name} ({index})")
        rows = []
        for id in self.random.sample(range(ROWS_MAX), self.random.randint(ROWS_MAX // 3, ROWS_MAX)):
            small = [pick(range(4)), pick([0, 0, 0, 1, 2, 3]), pick([None, 0, 1, 2]), pick([None, *range(12)])]
            reference = None if self.chance(0.1) else pick(range(ROWS_MAX))
            rows.append(f"({', '.join(map(literal, [id, *small, reference, pick([None, *WORDS])]))})")
        yield Statement(f"INSERT INTO {name} VALUES {', '.join(rows)}", target=name)

    def teardown(self):
        return [f"DROP TABLE {table} CASCADE" for table in TABLES]

    def chance(self, share):
        return self.random.random() < share

    def statement(self):
        """Returns the name of a kind of query, and a query of that kind."""
        kinds = [self.page, self.groups] * 2 + [self.union, self.recursion, self.many_joins, self.windows]
        kind = self.random.choice(kinds)
        text = kind()
        return kind.__name__, Statement(text, is_ordered=" ORDER BY " in text.rpartition(")")[2])

    # Conditions

    def value(self, column):
        return self.random.randrange(ROWS_MAX if column in ("id", "r") else 12 if column == "c" else 4)

    def comparison(self, alias):
        pick = self.random.choice
        name, other = self.random.sample(["id", "g", *NUMBERS], 2)
        column, value = f"{alias}.{name}", self.value(name)
        items = ", ".join(literal(None if self.chance(0.1) else self.value(name)) for _ in range(pick([2, 3, 6])))
        return pick(
            [
                f"{column} = {value}",
                f"{column} = {value}",
                f"{column} {pick(['<', '<=', '>', '>=', '<>'])} {value}",
                f"{column} IN ({items})",
                f"{column} IN ({items})",
                f"{column} IS {pick(['', '', 'NOT '])}NULL",
                f"{column} IS NOT DISTINCT FROM {pick([value, 'NULL'])}",
                f"({column}, {alias}.{other}) {pick(['<', '>', '>='])} ({value}, {self.value(other)})",
                f"{alias}.s LIKE '{pick(PATTERNS)}'",
            ]
        )

    def condition(self, alias, depth=2):
        if depth == 0 or self.chance(0.45):
            return self.comparison(alias)
        parts = [self.condition(alias, depth - 1) for _ in range(self.random.randint(2, 3))]
        return "(" + self.random.choice([" OR ", " OR ", " AND "]).join(parts) + ")"

    def equality(self, left, right):
        mine, its = self.random.choice([("id", "r"), ("r", "id"), ("id", "id"), ("c", "id"), ("g", "g"), ("r", "r")])
        return f"{left}.{mine} = {right}.{its}" + (f" AND {left}.c = {right}.c" if mine == "g" else "")

    def semi_join(self, alias):
        pick = self.random.choice
        rows = f"FROM {pick(TABLES)} x WHERE {self.condition('x', 1)}"
        if self.chance(0.3):
            fixed = (
                f"z.id = {self.value('id')} AND z.g = {self.value('g')} AND z.a = 0"
                if self.chance(0.3)
                else f"z.id = {self.value('id')}"
            )
            rows = rows.replace(" x WHERE", f" x JOIN {pick(TABLES)} z ON z.g = x.g AND {fixed} WHERE", 1)
        if self.chance(0.4):
            return f"{alias}.{pick(['id', 'r'])} IN (SELECT x.{pick(['id', 'r'])} {rows})"
        if self.chance(0.2):
            return f"(SELECT x.b {rows} AND {self.equality(alias, 'x')} ORDER BY x.id LIMIT 1) IS NOT NULL"
        limit = pick(["", "", " LIMIT 1", " LIMIT 1", " LIMIT 0", " LIMIT 1 OFFSET 1"])
        return f"{pick(['', '', '', 'NOT '])}EXISTS (SELECT 1 {rows} AND {self.equality(alias, 'x')}{limit})"

    # Clauses

    def source(self, joins):
        """Returns FROM with WHERE, and the aliases of its tables."""
        aliases, text = ["t0"], f"FROM {self.random.choice(TABLES)} t0"
        for at in range(1, joins + 1):
            on = self.equality(self.random.choice(aliases), f"t{at}")
            on += f" AND {self.condition(f't{at}', 1)}" if self.chance(0.2) else ""
            text += f" {self.random.choice(['', 'LEFT '])}JOIN {self.random.choice(TABLES)} t{at} ON {on}"
            aliases.append(f"t{at}")
        conditions = [self.condition(alias) for alias in aliases if self.chance(0.7 if alias == "t0" else 0.25)]
        conditions += [self.semi_join(self.random.choice(aliases))] if self.chance(0.25) else []
        return text + (f" WHERE {' AND '.join(conditions)}" if conditions else ""), aliases

    def columns(self, alias):
        leading = self.random.choice(INDEXES).replace(" DESC", "").replace("s", "c").split(", ")
        return [f"{alias}.{name}" for name in dict.fromkeys(leading + self.random.sample(NUMBERS, self.chance(0.3)))]

    def order(self, keys):
        usual = self.random.choice(["", " DESC"])
        unusual = ["", " DESC", " NULLS FIRST", " DESC NULLS LAST"]
        keys = [key + (self.random.choice(unusual) if self.chance(0.3) else usual) for key in keys]
        offset = f" OFFSET {self.random.randrange(15)}" if self.chance(0.3) else ""
        return f" ORDER BY {', '.join(keys)} LIMIT {self.random.choice([1, 2, 3, 7, 20, 60])}{offset}"

    # Queries

    def page(self):
        source, aliases = self.source(self.random.choice([0, 0, 0, 1, 1, 2, 3]))
        ids = [f"{alias}.id" for alias in aliases]
        if self.chance(0.2):
            return f"SELECT {', '.join(ids)} {source}"
        keys = self.columns(self.random.choice(["t0", *aliases]))
        if self.chance(0.5):
            keys = list(dict.fromkeys(keys + ids))
        outputs = list(keys)
        # Only DataFusion implements these.
        if self.chance(0.15):
            outputs.append(f"repeat('x', {keys[0]} % 3)")
        if self.chance(0.15):
            outputs.append(f"(SELECT bit_or(y.c) FROM {self.random.choice(TABLES)} y WHERE y.r = {keys[0]})")
        return f"SELECT {', '.join(outputs)} {source}{self.order(keys)}"

    def groups(self):
        source, aliases = self.source(self.random.choice([0, 0, 1, 1, 2]))
        keys = self.columns("t0") + self.random.choice([[], ["t0.id"], ["t0.id", "t0.g", "t0.a"]])
        keys, last = list(dict.fromkeys(keys)), aliases[-1]
        grouped = ", ".join(keys)
        if self.chance(0.35):
            text = f"SELECT DISTINCT {grouped} {source}"
        else:
            order = f"ORDER BY {last}.b DESC, {last}.id"
            collected = f"array_agg({last}.c {order}), string_agg({last}.s, '-' {order}) FILTER (WHERE {last}.a > 0)"
            simple = ["count(*)", f"count(DISTINCT {last}.b)", f"sum({last}.c), min({last}.r)"]
            aggregates = self.random.choice([*simple, collected, f"length(string_agg({last}.s, '--'))"])
            having = f" HAVING count({last}.b) {self.random.choice(['> 0', '> 1', '= 0'])}" if self.chance(0.3) else ""
            text = f"SELECT {grouped}, {aggregates} {source} GROUP BY {grouped}{having}"
        if self.chance(0.15):
            return f"SELECT count(*) FROM ({text} LIMIT {self.random.choice([1, 5, 30])}) AS page"
        return text + self.order(keys)

    def many_joins(self):
        """Each table is joined by a unique key, so the result is small. Further equalities close cycles."""
        pick, aliases = self.random.choice, ["t0"]
        text, conditions = f"FROM {pick(TABLES)} t0", []
        for at in range(1, self.random.randint(3, 7)):
            mine = f"{pick(aliases)}.{pick(['id', 'id', 'r', 'c', 'g'])}"
            its = f"t{at}.{pick(['id', 'r']) if mine.endswith('id') else 'id'}"
            if self.chance(0.2):
                mine, its = f"CAST({mine} AS BIGINT)", f"CAST({its} AS BIGINT)"
            table = pick([*TABLES, *TABLES, "(SELECT r AS id, min(id) AS r, 0 AS g, max(c) AS c FROM p2 GROUP BY r)"])
            text += f" {pick([''] * 6 + ['LEFT '])}JOIN {table} t{at} ON {mine} = {its}"
            aliases.append(f"t{at}")
            conditions += [self.condition(f"t{at}", 1)] if table in TABLES and self.chance(0.15) else []
        for _ in range(pick([0, 0, 1, 2])):
            a, b = self.random.sample(aliases, 2)
            either = f"({a}.g = 0 OR {b}.c > 3)"
            conditions.append(
                pick([f"{a}.g = {b}.g", f"{a}.id = {b}.id", f"{a}.c <= {b}.id", either, f"{a}.c + {b}.c > 4"])
            )
        conditions += [self.semi_join(pick(aliases))] if self.chance(0.3) else []
        text += f" WHERE {' AND '.join(conditions)}" if conditions else ""
        columns = [f"{pick(aliases)}.{pick(['id', 'r', 'c'])}" for _ in range(2)]
        # Only DataFusion implements `bit_or` and `repeat`.
        outputs = [f"count(*), bit_or({columns[0]})", f"{columns[0]}, repeat('x', {columns[1]} % 3)", "count(*)"]
        return f"SELECT {pick(outputs)} {text}"

    def windows(self):
        pick = self.random.choice
        source, aliases = self.source(pick([0, 0, 1]))
        ids, partition = [f"{alias}.id" for alias in aliases], pick([[], ["t0.g"], ["t0.b"], ["t0.b", "t0.a"]])
        keys = [key + pick(["", " DESC", " NULLS FIRST"]) for key in self.columns(pick(aliases))]
        if partition and self.chance(0.25):
            text = f"SELECT DISTINCT ON ({', '.join(partition)}) {', '.join(ids)} {source}"
            return f"{text} ORDER BY {', '.join(partition + keys + ids)}{pick(['', ' LIMIT 2'])}"
        over = f"PARTITION BY {', '.join(partition)} " if partition else ""
        total, tied = (f"{over}ORDER BY {', '.join(order)}" for order in (keys + ids, keys))
        aggregate = pick(["count(*)", "sum(t0.c)", "max(t0.s)", "min(t0.r) FILTER (WHERE t0.a > 0)", "count(t0.b)"])
        ranks = [f"row_number() OVER ({total})", f"rank() OVER ({tied})", f"dense_rank() OVER ({tied})"]
        frames = [over, tied, f"{total} ROWS UNBOUNDED PRECEDING"]
        calls = [pick(ranks), pick([*ranks, *(f"{aggregate} OVER ({frame})" for frame in frames)])]
        text = f"SELECT t0.id, t0.g, t0.b, {calls[0]} AS n, {calls[1]} AS m {source}"
        if self.chance(0.4):
            return f"{text} ORDER BY {', '.join(partition + keys + ids)} LIMIT {pick([1, 5, 20])} OFFSET {pick([0, 3])}"
        return f"SELECT * FROM ({text}) w WHERE {pick(['n <= 2', 'g = 1', 'b = 0 AND n = 1', 'true'])}"

    def union(self):
        keys = self.columns("u")
        branches = "(SELECT 0 AS kind, * FROM p2 UNION ALL SELECT 1, * FROM both_tables)"
        source = self.random.choice(["both_tables u", f"{branches} u"])
        conditions = [self.condition("u")] + (["u.kind = 1"] if "kind" in source and self.chance(0.3) else [])
        text = f"SELECT {', '.join(keys)} FROM {source} WHERE {' AND '.join(conditions)}"
        return text + (self.order(keys) if self.chance(0.7) else "")

    def recursion(self):
        table, link = self.random.choice(TABLES), self.random.choice(["t.id = w.r", "t.r = w.id"])
        depth, union, end = self.random.choice([("w.n + 1", "UNION ALL", "w.n < 5"), ("w.n", "UNION", "true")])
        first = f"SELECT t.id, t.r, 0 AS n FROM {table} t WHERE {self.condition('t', 1)}"
        step = f"SELECT t.id, t.r, {depth} FROM w JOIN {table} t ON {link} WHERE {end}"
        last = self.random.choice(
            [
                "SELECT id, n FROM w",
                f"SELECT w.n, t.s FROM w JOIN p1 t ON t.id = w.r WHERE {self.condition('t', 1)}",
                "SELECT t.id FROM p2 t WHERE t.r IN (SELECT id FROM w)",
            ]
        )
        return f"WITH RECURSIVE w AS ({first} {union} {step}) {last}"
