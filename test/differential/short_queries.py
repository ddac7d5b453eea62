"""Shapes of short queries. Each method that `KINDS` lists returns a text with slots."""

from short_clauses import Clauses, Ref, Source, listed, where

SHARED_COLUMNS = ["k", "k", "k", "id", "id", "g"]


class Queries(Clauses):
    def __init__(self, shape, tables, views):
        super().__init__(shape)
        self.tables, self.views = tables, views

    def source(self, alias=""):
        return Source(self.random.choice(self.tables + self.views if self.chance(0.2) else self.tables), alias)

    def link(self, left, right):
        """Two columns by which the sources can be joined."""
        if self.chance(0.1):
            pairs = [(a, b) for a in left.comparable for b in right.comparable if a.column.family == b.column.family]
            return self.random.choice(pairs)
        common = [name for name in SHARED_COLUMNS if name in left.table.by_name and name in right.table.by_name]
        name = self.random.choice(common)
        return Ref(left, left.table.by_name[name]), Ref(right, right.table.by_name[name])

    def join_conditions(self, left, right):
        conditions = ["{} = {}".format(*self.link(left, right))]
        if self.chance(0.25):
            a, b = self.link(left, right)
            conditions.append(f"{b} {self.one_of('=', '=', '<', '>=', '<>')} {a}")
        return conditions + self.filters(self.one_of(left, right, right), 0.25)

    # One table

    def lookup(self):
        source = self.source(self.one_of("", "", "a"))
        conditions = self.equalities(self.index(source)) + self.filters(source)
        self.random.shuffle(conditions)
        return f"SELECT {self.items(source)} FROM {source}{where(conditions)}"

    def arithmetic(self):
        """Arithmetic that may overflow or divide by zero, on the one row that has a key."""
        source = self.source()
        ref = self.random.choice([ref for ref in source.comparable if ref.column.family == "integer"])
        item = f"CAST({ref} AS BIGINT) {self.one_of(*'+-*/%')} {self.shape.choice([0, 1, -1, 2, 2**62])}"
        return f"SELECT {item} FROM {source}{where(self.equalities(source.key))}"

    def index_range(self):
        source = self.source()
        conditions, rest = self.prefix(source)
        is_paged = self.chance(0.7)
        conditions += [self.bounds(rest[0], is_closed=not is_paged and self.chance(0.7)), *self.filters(source)]
        page = self.page(rest + source.key) if is_paged else ""
        return f"SELECT {self.items(source)} FROM {source}{where(conditions)}{page}"

    def top(self):
        source = self.source()
        conditions, rest = self.prefix(source)
        conditions += self.filters(source)
        if self.chance(0.15):
            rest = self.random.sample(source.comparable, 2)
        if self.chance(0.3):
            # Rows that tie look alike, so the order needs no key.
            rest = rest[: self.random.randint(1, len(rest))]
            keys = range(1, len(rest) + 1) if self.chance(0.3) else rest
            return f"SELECT {listed(rest)} FROM {source}{where(conditions)}{self.page(keys)}"
        return f"SELECT {self.items(source)} FROM {source}{where(conditions)}{self.page(rest + source.key)}"

    def keyset(self):
        source = self.source()
        conditions, rest = self.prefix(source)
        refs = list(dict.fromkeys(rest + source.key))
        values, operator = [self.value(ref) for ref in refs], self.one_of(">", ">", ">=", "<", "<=")
        if len(refs) == 2 and self.chance(0.2):
            (a, b), (x, y) = refs, values
            conditions.append(f"({a} {operator[0]} {x} OR ({a} = {x} AND {b} {operator} {y}))")
        else:
            conditions.append(f"({listed(refs)}) {operator} ({listed(values)})")
        page = self.page(refs, None if self.chance(0.15) else " DESC" * (operator[0] == "<"))
        return f"SELECT {self.items(source)} FROM {source}{where(conditions)}{page}"

    def text_prefix(self):
        refs = [ref for table in self.tables for ref in Source(table).comparable]
        refs = [ref for ref in refs if ref.column.family in ("text", "char")]
        leading = [index[0] for table in self.tables for index in [table.key, *table.indexes]]
        indexed = [ref for ref in refs if ref.column in leading]
        ref = self.random.choice(refs + indexed * 4)
        page = self.page([ref, *ref.source.key]) if self.chance(0.6) else ""
        return f"SELECT {self.items(ref.source)} FROM {ref.source} WHERE {self.like(ref)}{page}"

    def extrema(self):
        source = self.source()
        conditions, (ref, *_) = self.prefix(source)
        conditions += [self.bounds(ref)] * self.chance(0.3) + self.filters(source, 0.2)
        items = [self.extremum(ref) for _ in range(self.one_of(1, 1, 2))]
        return f"SELECT {listed(items)} FROM {source}{where(conditions)}"

    def value_list(self):
        source, pick = self.source(), self.random.random()
        conditions, rest = self.prefix(source)
        if pick < 0.2 and len(rest) > 1:
            rows = [f"({listed(self.value(ref, row) for ref in rest)})" for row in range(self.random.randint(1, 4))]
            conditions.append(f"({listed(rest)}) IN ({listed(rows)})")
        else:
            conditions += [self.membership(ref, pick > 0.8) for ref in rest[: self.one_of(1, 1, 2)]]
        page = self.page(rest + source.key) if pick > 0.6 else ""
        return f"SELECT {self.items(source)} FROM {source}{where(conditions)}{page}"

    # Several tables

    def _joined(self):
        """A FROM clause of two or three tables, its sources, and conditions that select few rows of one."""
        sources = [self.source("a")]
        text, conditions = str(sources[0]), []
        driver = sources[0]
        for alias in "bc"[: self.one_of(1, 1, 1, 2)]:
            left, right = self.random.choice(sources), self.source(alias)
            kind = self.one_of("JOIN", "JOIN", "JOIN", "LEFT JOIN", "LEFT JOIN", "RIGHT JOIN", "CROSS JOIN")
            on = self.join_conditions(left, right)
            if kind == "CROSS JOIN":
                text += f" CROSS JOIN {right}"
                conditions += on
            else:
                text += f" {kind} {right} ON {' AND '.join(on)}"
            if kind == "LEFT JOIN" and self.chance(0.2):
                conditions.append(f"{right.key[0]} IS NULL")
            elif kind == "RIGHT JOIN" or self.chance(0.15):
                driver = right
            sources.append(right)
        return text, sources, conditions + self.selective(driver) + self.filters(self.random.choice(sources), 0.2)

    def join(self):
        text, sources, conditions = self._joined()
        keys = [ref for source in sources for ref in source.key]
        if self.chance(0.3):
            keys.insert(0, self.random.choice(self.random.choice(sources).comparable))
        page = self.page(keys) if len(sources) > 2 or self.chance(0.5) else ""
        return f"SELECT {self.items(*sources)} FROM {text}{where(conditions)}{page}"

    def join_using(self):
        a, b = self.source("a"), self.source("b")
        name = "k" if all("k" in source.table.by_name for source in (a, b)) else "g"
        kind = self.one_of("JOIN", "LEFT JOIN")
        # As docs/sql.md says, the merged column has the left type, where PostgreSQL takes the common one.
        types = [source.table.by_name[name].type.name for source in (a, b)]
        item = f"a.{name}" if types == ["TIMESTAMP", "TIMESTAMPTZ"] else name
        return f"SELECT {item}, a.n, b.n FROM {a} {kind} {b} USING ({name}){where(self.selective(a))}"

    def joined_page(self):
        """A page in the order of an index, with columns of another table."""
        a, b = self.source("a"), self.source("b")
        conditions, rest = self.prefix(a)
        joined = f"{a} {self.one_of('JOIN', 'LEFT JOIN')} {b} ON {' AND '.join(self.join_conditions(a, b))}"
        self.shape.is_ordered = True
        page = self.order_by(rest + a.key + b.key) + self.limit()
        return f"SELECT {self.items(a, b)} FROM {joined}{where([*conditions, self.bounds(rest[0])])}{page}"

    def subquery_condition(self, outer):
        inner, pick = self.source("s"), self.random.random()
        negation = "NOT " * self.chance(0.4)
        if pick < 0.4:
            return f"{negation}EXISTS (SELECT 1 FROM {inner}{where(self.join_conditions(outer, inner))})"
        if pick < 0.45:
            return f"{negation}EXISTS (SELECT * FROM {inner}{where(self.selective(inner))})"
        ref, item = self.link(outer, inner)
        conditions = self.join_conditions(outer, inner) if self.chance(0.3) else self.selective(inner)
        if pick < 0.75:
            return f"{ref} {negation}IN (SELECT {item} FROM {inner}{where(conditions)})"
        if pick < 0.9:
            first = f"SELECT {item} FROM {inner}{where(conditions)}{self.order_by([item])} LIMIT 1"
            return f"{ref} {self.one_of('=', '=', '<', '>=')} ({first})"
        count = f"SELECT count(*) FROM {inner}{where(self.join_conditions(outer, inner))}"
        return f"({count}) {self.one_of('=', '>', '<=')} {self.shape.choice(range(4))}"

    def semi_join(self):
        source = self.source("a")
        condition = self.subquery_condition(source)
        if self.chance(0.15):
            condition = f"({condition} OR {self.filter(source)})"
        if self.chance(0.3):
            return f"SELECT {self.items(source)} FROM {source} WHERE {condition}{self.page(source.key)}"
        return f"SELECT {self.items(source)} FROM {source}{where([*self.selective(source), condition])}"

    def scalar_subquery(self):
        outer, inner, pick = self.source("a"), self.source("s"), self.random.random()
        conditions = self.join_conditions(outer, inner) if self.chance(0.8) else self.selective(inner)
        if pick < 0.5:
            item = f"(SELECT {self.aggregate(inner)} FROM {inner}{where(conditions)})"
        elif pick < 0.8:
            order = self.order_by(self.index(inner) + inner.key)
            item = f"(SELECT {self.random.choice(inner.comparable)} FROM {inner}{where(conditions)}{order} LIMIT 1)"
        else:
            item = self.subquery_condition(outer)
        return f"SELECT {listed(outer.key)}, {item} FROM {outer}{where(self.selective(outer))}"

    # Aggregates and query composition

    def aggregates(self):
        if self.chance(0.3):
            text, sources, conditions = self._joined()
        else:
            sources = [self.source()]
            text, conditions = str(sources[0]), self.selective(sources[0]) if self.chance(0.7) else []
        items = [self.aggregate(self.random.choice(sources)) for _ in range(self.random.randint(1, 3))]
        if self.chance(0.45):
            return f"SELECT {listed(items)} FROM {text}{where(conditions)}"
        source = self.random.choice(sources)
        groups = self.one_of(self.index(source)[:1], source.key, self.random.sample(source.comparable, 2))
        if self.chance(0.15):
            groups = [f"{Ref(source, source.table.by_name['g'])} % {self.shape.choice([2, 3, 5])}"]
        having = f" HAVING count(*) {self.one_of('>', '<=')} {self.shape.choice(range(4))}" * self.chance(0.25)
        positions = list(range(1, len(groups) + 1))
        page = self.page(positions) if self.chance(0.5) else ""
        keys = listed(positions if self.chance(0.2) else groups)
        return f"SELECT {listed(groups + items)} FROM {text}{where(conditions)} GROUP BY {keys}{having}{page}"

    def distinct(self):
        source = self.source()
        refs = self.one_of(self.index(source)[:1], self.random.sample(source.comparable, self.one_of(1, 2)))
        conditions = self.selective(source) if self.chance(0.5) else self.filters(source)
        page = self.page(refs) if self.chance(0.6) else ""
        return f"SELECT DISTINCT {listed(refs)} FROM {source}{where(conditions)}{page}"

    def union(self):
        sources = self.source("a"), self.source("b")
        refs = self.link(*sources)
        a, b = (
            f"SELECT {ref}, {ref.source.alias}.n FROM {ref.source}{where(self.selective(ref.source))}" for ref in refs
        )
        return f"{a} {self.one_of('UNION', 'UNION ALL')} {b}{self.page([1, 2]) if self.chance(0.5) else ''}"

    def derived(self):
        """A filter or a join outside of a LIMIT, which must not be applied before it."""
        inner = self.source()
        conditions, rest = self.prefix(inner)
        query = f"SELECT * FROM {inner}{where(conditions)}{self.order_by(rest + inner.key)}{self.limit()}"
        head, name = (f"WITH w AS ({query}) ", "w") if self.chance(0.5) else ("", f"({query})")
        outer = Source(inner.table, "a")
        if self.chance(0.5):
            return f"{head}SELECT {self.items(outer)} FROM {name} AS a{where(self.filters(outer, 0.7))}"
        b = self.source("b")
        on = " AND ".join(self.join_conditions(outer, b))
        return f"{head}SELECT {self.items(outer, b)} FROM {name} AS a {self.one_of('JOIN', 'LEFT JOIN')} {b} ON {on}"

    # Each kind of query, with its weight.
    KINDS = {
        lookup: 9, arithmetic: 1, index_range: 10, top: 8, keyset: 6, text_prefix: 3, extrema: 4, value_list: 7,
        join: 10, join_using: 1, joined_page: 2, semi_join: 6, scalar_subquery: 4, aggregates: 7, distinct: 2, union: 2,
        derived: 2,
    }  # fmt: skip
