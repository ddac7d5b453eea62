"""Queries nested three deep, with ORDER BY, LIMIT, OFFSET, windows, grouping sets and ordered aggregates at each level,
over tables, views and SQL functions that call one another.

Each has one right answer: wherever the order of rows decides a value, it is total. It ends with a key of the rows, or
with all their columns, so that rows which tie cannot be told apart.
"""

import re
from dataclasses import dataclass

from nested_expressions import COMPARISON, COMPARISONS, IS, KINDS, NOT, OR, RANGE, TYPES, Expressions, Term, infix

DEPTH_MAX = 3
# Name, kind, type, values. They are few, so that groups and ties are many.
COLUMNS = [
    ("a", "whole", "INT", ["0", "1", "2", "3", "5", "-1", "NULL", "NULL"]),
    ("b", "whole", "INT NOT NULL", ["1", "2", "3", "4"]),
    ("d", "decimal", "DECIMAL(8, 2)", ["0.50", "1.25", "-2.00", "3.00", "NULL"]),
    ("s", "text", "TEXT", ["'a'", "'b'", "'ab'", "''", "'B'", "NULL"]),
    ("f", "boolean", "BOOLEAN", ["TRUE", "FALSE", "NULL"]),
    ("c", "padded", "CHAR(2)", ["'a'", "'ab'", "'b'", "NULL"]),
    ("e", "date", "DATE", ["'2024-01-01'", "'2024-01-02'", "'2024-02-29'", "NULL"]),
]
DIRECTIONS = ["", "", "", " DESC", " DESC", " NULLS FIRST", " DESC NULLS LAST"]
BOUNDS = ["UNBOUNDED PRECEDING", "2 PRECEDING", "1 PRECEDING", "CURRENT ROW", "1 FOLLOWING", "2 FOLLOWING"]


@dataclass
class Relation:
    """A name or a query, with the names and kinds of its columns."""

    text: str
    columns: list
    # The names of columns in which all rows differ, if there are such.
    key: list | None = None
    is_ordered: bool = False


@dataclass
class Rows:
    """What a select list is computed from: the clauses behind it, and the terms that it may use."""

    text: str
    scope: list
    key: list | None


def result(call, argument):
    """A call that returns one of its arguments. A CHAR(n) comes without its padding here (docs/types.md)."""
    return Term(f"CAST({call} AS TEXT)", "text") if argument.kind == "padded" else Term(call, argument.kind)


class Nested(Expressions):
    """The tables, views and functions of one schema, and queries over them."""

    def __init__(self, random, function_count=4):
        super().__init__(random)
        self.aliases = 0
        self.named, self.creations, self.removals = [], [], []
        for number in range(1, 4):
            self._table(f"n{number}")
        for number in range(1, function_count + 1):
            self._function(f"f{number}")
        for number in range(1, 4):
            self._view(f"v{number}")

    def query(self):
        """A query, and whether its rows come in a fixed order."""
        # The same aliases as in views and functions, which must not be mixed up with theirs.
        self.aliases = 0
        query = self._query(self.random.choice([1, 2, 2, DEPTH_MAX, DEPTH_MAX]))
        return query.text, query.is_ordered

    # The schema

    def _create(self, kind, name, definition):
        self.creations.append(f"CREATE {kind} {name} {definition}")
        self.removals.insert(0, f"DROP {kind} {name}")

    def _table(self, name):
        key, clause = self.random.choice(
            [("id", ""), ("id", ""), ("b, id", " DISTRIBUTED BY (b)"), ("id", " DISTRIBUTED GLOBALLY")]
        )
        columns = ", ".join(f"{column} {ty}" for column, _, ty, _ in COLUMNS)
        self._create("TABLE", name, f"(id INT, {columns}, PRIMARY KEY ({key})){clause}")
        if self.chance(0.3):
            self.creations.append(f"CREATE INDEX {name}_a ON {name} (a)")
        numbers = self.random.sample(range(20), self.random.choice([4, 9, 9, 14, 14, 14]))
        rows = [", ".join([str(n), *(self.random.choice(values) for *_, values in COLUMNS)]) for n in numbers]
        self.creations.append(f"INSERT INTO {name} VALUES ({'), ('.join(rows)})")
        self.named.append(Relation(name, [("id", "whole"), *(column[:2] for column in COLUMNS)], ["id"]))

    def _function(self, name):
        self.aliases = 0
        kinds, kind = ["whole", self.random.choice(KINDS)], self.random.choice(["whole", "whole", "text", "boolean"])
        parameters = [Term(parameter, of) for parameter, of in zip("xy", kinds, strict=True)]
        if self.chance(0.3):
            rows = self._factor(0, (), self.named)
            scope = rows.scope + parameters
            order = self._order(rows.scope, rows.key)
            body = f"{self.value(kind, scope)} FROM {rows.text} WHERE {self._tie(rows.scope, parameters)}"
            body += f" ORDER BY {order} LIMIT 1"
        elif self.functions and self.chance(0.6):
            inner, of, kind = self.random.choice(self.functions)
            body = f"{inner}({', '.join(self.value(one, parameters).text for one in of)})"
        else:
            body = self.value(kind, parameters).text
        declared = ", ".join(f"{parameter} {TYPES[parameter.kind]}" for parameter in parameters)
        self._create("FUNCTION", name, f"({declared}) RETURNS {TYPES[kind]} LANGUAGE sql AS $$ SELECT {body} $$")
        self.functions.append((name, kinds, kind))

    def _view(self, name):
        self.aliases = 0
        query = self._query(self.random.choice([0, 0, 1]))
        self._create("VIEW", name, f"AS {query.text}")
        self.named.append(Relation(name, query.columns, query.key))

    # Orders

    def _keys(self, scope, most=2):
        return list(dict.fromkeys(self.key(scope) for _ in range(self.random.randint(1, most))))

    def _sorted_by(self, keys):
        return ", ".join(f"{key}{self.random.choice(DIRECTIONS)}" for key in keys)

    def _order(self, scope, key):
        """A total order. Without a key it is one of everything in the scope."""
        last = list(scope if key is None else key)
        self.random.shuffle(last)
        first = self._keys(scope) if not last or self.chance(0.6) else []
        return self._sorted_by(dict.fromkeys(first + last))

    def _cut(self):
        limit, offset = f" LIMIT {self.random.choice([1, 3, 4, 5, 8, 9])}", f" OFFSET {self.random.randint(1, 2)}"
        return self.random.choice([limit, limit, offset, limit + offset])

    # FROM and WHERE

    def _alias(self):
        self.aliases += 1
        return f"q{self.aliases}"

    def _factor(self, depth, outer, named):
        if depth == 0:
            relation = self.random.choice(named if self.chance(0.3) else named[:3])
            text = relation.text
        else:
            relation = self._query(depth - 1, outer)
            text = f"({relation.text})"
        return self._aliased(text, relation)

    def _aliased(self, text, relation):
        alias = self._alias()
        scope = [Term(f"{alias}.{name}", kind, name=name) for name, kind in relation.columns]
        key = None if relation.key is None else [term for term in scope if term.name in relation.key]
        return Rows(f"{text} {alias}", scope, key)

    def _tie(self, scope, other):
        """A comparison of a term of one scope with a term of the other."""
        pairs = [(left, right) for left in scope for right in other if left.kind == right.kind]
        whole = [pair for pair in pairs if pair[0].kind == "whole"]
        if not pairs:
            return Term("TRUE", "boolean")
        left, right = self.random.choice(whole if whole and self.chance(0.7) else pairs)
        return infix(left, "=" if self.chance(0.6) else self.random.choice(COMPARISONS), right, COMPARISON, "boolean")

    def _join(self, left, depth, outer):
        word = self.random.choice(["JOIN", "LEFT JOIN", "LEFT JOIN", "RIGHT JOIN", "FULL JOIN", "LATERAL"])
        if word == "LATERAL":
            query = self._query(self.random.randint(0, max(depth - 1, 0)), [*left.scope, *outer])
            right = self._aliased(f"LATERAL ({query.text})", query)
            joined = self.random.choice([f"CROSS JOIN {right.text}", f"LEFT JOIN {right.text} ON TRUE"])
        else:
            right = self._factor(self.random.randint(0, max(depth - 1, 0)), (), self.named)
            condition = self._tie(left.scope, right.scope)
            # PostgreSQL joins FULL by equality only.
            if word == "FULL JOIN" and " = " not in condition.text:
                word = "JOIN"
            joined = f"{word} {right.text} ON {condition}"
        # With NULLs in both keys, a row that a FULL JOIN fills up looks like another.
        has_key = left.key is not None and right.key is not None and word != "FULL JOIN"
        return Rows(f"{left.text} {joined}", left.scope + right.scope, left.key + right.key if has_key else None)

    def _rows(self, depth, outer, source):
        rows = source or self._factor(depth, outer if self.chance(0.3) else (), self.named)
        if self.chance(0.2):
            rows = self._join(rows, depth, outer)
        conditions = [self._tie(rows.scope, outer)] if outer else []
        if self.chance(0.2):
            # Most conditions hold for few rows, and three levels of them would leave none.
            condition = self.condition(rows.scope)
            is_not_false = Term(f"{condition.operand(IS + 1)} IS NOT FALSE", "boolean", IS)
            either = infix(condition, "OR", self.condition(rows.scope), OR, "boolean")
            conditions.append(self.random.choice([condition, is_not_false, either, either]))
        if self.chance(0.05):
            conditions.append(self._tie(rows.scope, [*rows.scope, Term("2", "whole")]))
        if depth > 0 and self.chance(0.07):
            conditions.append(self._subquery("boolean", rows.scope, depth))
        where = " AND ".join(condition.operand(NOT) for condition in conditions)
        return Rows(f"FROM {rows.text}{' WHERE ' if where else ''}{where}", rows.scope, rows.key)

    def _subquery(self, kind, scope, depth):
        """A value that comes of a subquery, mostly a correlated one."""
        outer, depth = scope if self.chance(0.7) else (), self.random.randint(0, min(depth - 1, 1))
        negated = self.random.choice(["", "NOT "])
        if kind != "boolean":
            return Term(f"({self._select(depth, outer, [kind], is_scalar=True).text})", kind)
        if self.chance(0.4):
            return Term(f"{negated}EXISTS ({self._query(depth, outer).text})", kind, NOT)
        query = self._select(depth, outer, ["whole"])
        return Term(f"{self.leaf('whole', scope).operand(RANGE + 1)} {negated}IN ({query.text})", kind, RANGE)

    # Aggregates and windows

    def _filter(self, scope):
        return f" FILTER (WHERE {self.condition(scope, 1)})" if self.chance(0.1) else ""

    def _summary(self, scope, suffix, is_window=False):
        """An aggregate that does not depend on the order of its rows. `suffix` follows the call."""
        term = self.key(scope)
        words = {
            "whole": ["sum", "sum", "min", "max", "count", "avg", "bit_and", "bit_or", "bit_xor"],
            "decimal": ["sum", "min", "max", "avg"],
            "boolean": ["bool_and", "bool_or", "count"],
        }
        word = self.random.choice(words.get(term.kind, ["min", "max", "count"]))
        inside = term.text
        if self.chance(0.15):
            word, inside = "count", "*"
        elif not is_window and self.chance(0.15):
            inside = f"DISTINCT {inside}"
        elif not is_window and self.chance(0.1):
            inside += f" ORDER BY {self._sorted_by(self._keys(scope))}"
        # PostgreSQL takes no aggregates in FILTER, and the scope of a window may have some.
        columns = [column for column in scope if column.name]
        call = f"{word}({inside}){self._filter(columns)}{suffix}"
        if word == "avg":
            return Term(f"round({call}, 2)", "decimal")
        # PostgreSQL's sum of BIGINTs is a decimal, which divides differently.
        if word == "sum" and term.kind == "whole":
            return Term(f"CAST({call} AS BIGINT)", "whole")
        return Term(call, "whole") if word == "count" else result(call, term)

    def _list(self, scope):
        """An aggregate with an order of its own. That ends with its argument, so ties are of equal values."""
        term, pick = self.key(scope), self.random.random()
        if term.kind == "padded" or (pick < 0.5 and term.kind != "text"):
            term = Term(f"CAST({term} AS TEXT)" if term.kind != "decimal" else f"CAST({term} > 1 AS TEXT)", "text")
        if self.chance(0.15):
            distinct, order = "DISTINCT ", self._sorted_by([term])
        else:
            distinct, order = "", self._order(scope, [term])
        if pick < 0.5:
            return Term(f"string_agg({distinct}{term}, ',' ORDER BY {order}){self._filter(scope)}", "text")
        listed = f"array_agg({distinct}{term} ORDER BY {order}){self._filter(scope)}"
        return Term(f"({listed})[{self.random.randint(1, 2)}]", term.kind)

    def _fenced(self, rows):
        """The rows behind OFFSET 0, which means nothing to us and keeps PostgreSQL's planner from looking inside.

        Before version 18 it leaves out sort keys that are constant or equal below grouping sets, and sorts wrongly.
        """
        columns = [(f"k{at}", term.kind) for at, term in enumerate(rows.scope)]
        listed = ", ".join(f"{term} AS {name}" for term, (name, _) in zip(rows.scope, columns, strict=True))
        fenced = self._aliased(f"(SELECT {listed} {rows.text} OFFSET 0)", Relation("", columns))
        return Rows(f"FROM {fenced.text}", fenced.scope, None)

    def _grouped(self, rows):
        has_sets = self.chance(0.35)
        if has_sets and not re.fullmatch(r"FROM n\d \w+", rows.text):
            rows = self._fenced(rows)
        keys = self._keys(rows.scope, 3) if self.chance(0.94) else []
        # PostgreSQL inlines functions first, and then mistakes the keys of grouping sets for one another.
        if keys and not has_sets and self.chance(0.08):
            keys.append(self.any_call(rows.scope))
        listed = ", ".join(key.text for key in keys)
        values = [
            self._list(rows.scope) if self.chance(0.4) else self._summary(rows.scope, "")
            for _ in range(self.random.randint(1, 3))
        ]
        if not keys:
            # Without an aggregate in its list the query would not be grouped.
            return Rows(f"{rows.text} HAVING count(*) >= {self.random.randint(0, 1)}", values, [])
        key = keys
        if has_sets:
            sets = [f"ROLLUP ({listed})"] * 3 + [f"CUBE ({listed})", f"GROUPING SETS (({listed}), {keys[-1]}, ())"]
            listed, key = self.random.choice([*sets, f"{keys[0]}, ROLLUP ({keys[-1]})"][: 5 + (len(keys) == 2)]), None
            if self.chance(0.4):
                chosen = self.random.sample(keys, self.random.randint(1, len(keys)))
                values.append(Term(f"grouping({', '.join(term.text for term in chosen)})", "whole"))
        having = f" HAVING {self._tie(values, [Term('2', 'whole'), *values])}" if self.chance(0.08) else ""
        return Rows(f"{rows.text} GROUP BY {listed}{having}", keys + values, key)

    def _frame(self, unit):
        first = self.random.randrange(len(BOUNDS))
        last = self.random.choice([*BOUNDS[max(first, 1) :], "UNBOUNDED FOLLOWING"])
        return f" {unit} BETWEEN {BOUNDS[first]} AND {last}"

    def _window(self, rows, may_number):
        """A window function. With `may_number` it may depend on the places of rows, and has a total order then."""
        scope, term = rows.scope, self.key(rows.scope)
        partition = f"PARTITION BY {', '.join(map(str, self._keys(scope)))} " if self.chance(0.4) else ""
        pick = self.random.random()
        if not may_number or pick < 0.4:
            order = f"ORDER BY {self._sorted_by(self._keys(scope))}"
            if pick < 0.1:
                return Term(f"{self.random.choice(['rank', 'dense_rank'])}() OVER ({partition}{order})", "whole")
            orders = ["", order, order, order + self._frame("GROUPS")]
            if term.kind == "whole":
                orders.append(f"ORDER BY {self._sorted_by([term])}{self._frame('RANGE')}")
            return self._summary(scope, f" OVER ({partition}{self.random.choice(orders)})", is_window=True)
        frame = self._frame("ROWS") if self.chance(0.6) else ""
        over = f" OVER ({partition}ORDER BY {self._order(scope, rows.key)}{frame})"
        if pick < 0.55:
            return Term(self.random.choice(["row_number()", "row_number()", "ntile(3)"]) + over, "whole")
        if pick < 0.8:
            away = self.random.choice(["", ", 2", ", -1"])
            calls = [f"lag({term}{away})", f"lead({term}{away})", f"first_value({term})", f"last_value({term})"]
            return result(self.random.choice([*calls, f"nth_value({term}, 2)"]) + over, term)
        return self._summary(scope, over, is_window=True)

    # Queries

    def _items(self, rows, depth, kinds):
        """A select list: of these kinds, or of any."""
        scope = list(rows.scope)
        count = self.random.choice([0, 0, 0, 1, 1, 2])
        # Two windows might number equal rows differently.
        windows = [self._window(rows, rows.key is not None or at == 0) for at in range(count)]
        if kinds:
            return [self.value(kind, scope + windows * 3, 1) for kind in kinds]
        items = self.random.sample(scope, min(len(scope), self.random.randint(1, 3))) + windows
        if rows.key and self.chance(0.5):
            items = list(dict.fromkeys(items + rows.key))
        if self.chance(0.25):
            items.append(self.value(self.random.choice(KINDS), scope + windows))
        if self.chance(0.08):
            items.append(self.any_call(scope))
        if self.chance(0.05):
            items.append(self.random.choice(items))
        columns = [term for term in scope if term.name]
        if depth > 0 and columns and self.chance(0.07):
            items.append(self._subquery(self.random.choice(["whole", "text", "boolean"]), columns, depth))
        self.random.shuffle(items)
        return items

    def _select(self, depth, outer, kinds=None, is_scalar=False, source=None):
        rows = self._rows(depth, outer, source)
        if self.chance(0.35):
            rows = self._grouped(rows)
        items, names = self._items(rows, depth, kinds), []
        for at, item in enumerate(items):
            names.append(item.name if item.name and item.name not in names and self.chance(0.7) else None)
            names[at] = names[at] or next(f"r{n}" for n in range(at, at + len(items) + 1) if f"r{n}" not in names)
        pairs = list(zip(items, names, strict=True))
        listed = ", ".join(item.text if item.name == name else f"{item} AS {name}" for item, name in pairs)
        key = None
        if rows.key is not None and all(term in items for term in rows.key):
            key = [names[items.index(term)] for term in rows.key]
        if not kinds and self.chance(0.04):
            return self._first_of_each(f"{listed} {rows.text}", [(name, item.kind) for item, name in pairs])
        is_distinct = self.chance(0.1)
        text = f"SELECT {'DISTINCT ' if is_distinct else ''}{listed} {rows.text}"
        query = Relation(text, [(name, item.kind) for item, name in pairs], names if is_distinct else key)
        return self._ordered(query, None if is_distinct else rows, is_scalar)

    def _first_of_each(self, text, columns):
        """DISTINCT ON one of the columns. The others decide which row is the first."""
        names = self.random.sample([name for name, _ in columns], len(columns))
        cut = self._cut() if self.chance(0.3) else ""
        text = f"SELECT DISTINCT ON ({names[0]}) {text} ORDER BY {self._sorted_by(names)}{cut}"
        return Relation(text, columns, names[:1], is_ordered=True)

    def _ordered(self, query, rows=None, is_scalar=False):
        """The query, perhaps with ORDER BY and a cut. It may be ordered by the `rows` that it is computed from, too."""
        pick = self.random.random()
        if (pick < 0.3 or (query.key == [] and pick < 0.9)) and not is_scalar:
            return query
        outputs = [self.random.choice([name, name, str(at + 1)]) for at, (name, _) in enumerate(query.columns)]
        last = [output for output, (name, _) in zip(outputs, query.columns, strict=True) if name in (query.key or ())]
        last = self.random.sample(last or outputs, len(last or outputs))
        first = [self.random.choice(outputs)] if self.chance(0.5) else []
        if rows and self.chance(0.3):
            first, columns = self._keys(rows.scope), [term for term in rows.scope if term.name]
            if self.chance(0.15):
                first.insert(0, self.any_call(rows.scope))
            elif columns and self.chance(0.08):
                first.insert(0, self._subquery("whole", columns, 1))
            last = rows.key if rows.key and self.chance(0.5) else last
        if pick < 0.4 and not is_scalar:
            return Relation(f"{query.text} ORDER BY {self._sorted_by(first or last[:1])}", query.columns, query.key)
        cut = f" LIMIT 1 OFFSET {self.random.randint(0, 1)}" if is_scalar else self._cut() if pick > 0.6 else ""
        order = self._sorted_by(dict.fromkeys(first + last))
        return Relation(f"{query.text} ORDER BY {order}{cut}", query.columns, query.key, is_ordered=True)

    def _query(self, depth, outer=()):
        pick = self.random.random()
        if pick < 0.08:
            kinds = [self.random.choice(KINDS) for _ in range(self.random.randint(1, 3))]
            left, right = self._select(depth, outer, kinds), self._select(max(depth - 1, 0), outer, kinds)
            word = self.random.choice(["UNION ALL", "UNION ALL", "UNION", "EXCEPT", "INTERSECT", "EXCEPT ALL"])
            return self._ordered(Relation(f"({left.text}) {word} ({right.text})", left.columns))
        if pick < 0.16 and depth > 0:
            defined, name = self._query(depth - 1), f"w{self._alias()}"
            query = self._select(1, outer, source=self._aliased(name, defined))
            query.text = f"WITH {name} AS ({defined.text}) {query.text}"
            return query
        return self._select(depth, outer)
