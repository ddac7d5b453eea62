"""The queries of `features.py`. Each method of `Queries` in `KINDS` returns the text of a shape."""

from feature_expressions import ARRAY_OF, EXTREMES, KINDS, Expressions, canonical, shown
from feature_tables import KEY_VALUES, ROWS

DIRECTIONS = ["", "", " DESC", " DESC", " NULLS FIRST", " DESC NULLS LAST"]
AS_ARRAY = "CASE jsonb_typeof(@jsonb) WHEN 'array' THEN @1 ELSE jsonb_build_array(@1) END"
# Calls that return rows, with the kinds of their columns.
SET_FUNCTIONS = [
    *((f"unnest(@{array})", [element]) for element, array in ARRAY_OF.items()),
    ("generate_series(1, @int % 4)", ["int"]),
    ("generate_series(@int % 3, @int % 5, 2)", ["int"]),
    ("generate_subscripts(@texts, 1)", ["int"]),
    ("string_to_table(@text, ',')", ["text"]),
    ("regexp_split_to_table(@text, '[ ,]')", ["text"]),
    ("jsonb_object_keys(@object)", ["text"]),
    (f"jsonb_array_elements({AS_ARRAY})", ["jsonb"]),
    (f"jsonb_array_elements_text({AS_ARRAY})", ["text"]),
    ("jsonb_each(@object)", ["text", "jsonb"]),
    ("jsonb_each_text(@object)", ["text", "text"]),
    ("unnest(@ints, @texts)", ["int", "text"]),
]


class Queries:
    def __init__(self, shape, tables, functions):
        self.shape, self.random, self.tables, self.functions = shape, shape.random, tables, functions
        self.table, self.other = self.random.sample(tables, 2)
        # Expressions on the table under the alias `t`, and on the other one under `o`.
        self.t, self.o = self.over(self.table.scope("t")), self.over(self.other.scope("o"))

    # Parts

    def over(self, scope):
        return Expressions(self.random, scope, self.shape)

    def chance(self, share):
        return self.random.random() < share

    def row_id(self):
        return self.shape.choice(range(1, ROWS + 1))

    def items(self, made):
        kinds = [made.kind() for _ in range(self.random.randint(1, 3))]
        return ", ".join(shown(kind, made.computed(kind) if self.chance(0.6) else made.value(kind)) for kind in kinds)

    def where(self, made, share=0.5):
        return f" WHERE {made.condition()}" if self.chance(share) else ""

    def sort_keys(self, made):
        """Keys that read columns: a constant would be a position, or be refused."""
        keys = [made.value(made.kind()) for _ in range(self.random.randint(1, 2))]
        return "".join(f"{key}{self.random.choice(DIRECTIONS)}, " for key in keys if made.reads(key))

    def order(self, keys):
        """The end of a query whose `keys` fix the order of all rows."""
        self.shape.is_ordered = True
        return f" ORDER BY {keys}" + (f" LIMIT {self.shape.choice([1, 3, 8])}" if self.chance(0.5) else "")

    def shared_kind(self, among=KINDS):
        """A kind that both tables have, if there is one."""
        theirs = [kind for _, kind in self.o.scope[2:]]
        return self.random.choice([kind for _, kind in self.t.scope if kind in theirs and kind in among] or list(among))

    def key_test(self, text, kind):
        def constant():
            return self.shape.choice(KEY_VALUES.get(text) or KINDS[kind].values)

        tests = [
            f"= {constant()}",
            f"%compare {constant()}",
            f"{self.random.choice(['<=', '>='])} {constant()}",
            f"IN ({', '.join(constant() for _ in range(4))})",
            f"BETWEEN {constant()} AND {constant()}",
            "IS %notNULL",
        ]
        if kind == "text":
            tests.append("LIKE #pattern")
        if kind in ARRAY_OF:
            tests.append(f"= ANY (#{ARRAY_OF[kind]})")
        return f"{text} {self.t.fill(self.random.choices(tests, [3, 2, 3, 3, 1, 1, 1, 1][: len(tests)])[0])}"

    def indexed_condition(self, index):
        """A condition that can select an index. Its columns are unqualified."""
        parts = [self.key_test(*key) for key in index.keys[: self.random.choice([1, 1, 1, 2])]]
        if index.predicate and self.chance(0.75):
            parts.insert(self.random.randint(0, 1), index.predicate)
        return " AND ".join(parts)

    def aggregate(self, made, row_order):
        kind = made.kind()
        value, extreme = made.value(kind), made.kind(EXTREMES)
        chosen = f"{self.random.choice(['min', 'max'])}({made.value(extreme)})"
        calls = [
            "count(*)",
            f"count(DISTINCT {value})",
            f"count(*) FILTER (WHERE {made.condition()})",
            shown(extreme, canonical(extreme, chosen)),
            shown(extreme, canonical(extreme, chosen)),
            made.fill(f"{self.random.choice(['sum', 'avg'])}(@interval)"),
            made.fill("bool_or(@bool)"),
            f"jsonb_agg({value} ORDER BY {self.sort_keys(made)}{row_order})",
            f"jsonb_object_agg(coalesce({made.value('text')}, 'none'), {value} ORDER BY {row_order})",
        ]
        if not KINDS[kind].element:
            calls.append(f"CAST(array_agg({value} ORDER BY {self.sort_keys(made)}{row_order}) AS TEXT)")
        return self.random.choice(calls)

    # Statements

    def filtered(self):
        condition = f"t.id = {self.row_id()}" if self.chance(0.15) else self.t.condition()
        where = f" WHERE {condition}" if self.chance(0.7) else ""
        order = self.order(f"{self.sort_keys(self.t)}t.id") if self.chance(0.6) else ""
        return f"SELECT t.id, {self.items(self.t)} FROM {self.table.name} t{where}{order}"

    def indexed(self):
        index = self.random.choice(self.table.indexes)
        conditions = [self.indexed_condition(index)] if self.chance(0.8) else [index.predicate or "TRUE"]
        keys = "".join(f"{text}{self.random.choice(DIRECTIONS)}, " for text, _ in index.keys)
        order = self.order(f"{keys}t.id") if self.chance(0.5) else ""
        # An alias keeps the name of an item from hiding a column in ORDER BY.
        kind = self.t.kind()
        item = shown(kind, self.t.value(kind))
        return f"SELECT t.id, {item} AS item FROM {self.table.name} t WHERE {' AND '.join(conditions)}{order}"

    def grouped(self):
        kinds = [self.t.kind() for _ in range(self.random.choice([0, 1, 1, 1, 2]))]
        keys = [f"{self.t.value(kind)} AS k{at}" for at, kind in enumerate(kinds)]
        calls = [f"{self.aggregate(self.t, 't.id')} AS a{at}" for at in range(self.random.randint(1, 2))]
        group = f" GROUP BY {', '.join(str(at + 1) for at in range(len(keys)))}" if keys else ""
        inner = f"SELECT {', '.join(keys + calls)} FROM {self.table.name} t{self.where(self.t, 0.3)}{group}"
        return self.groups(kinds, inner, [f"s.a{at}" for at in range(len(calls))])

    def groups(self, kinds, query, more=()):
        """Shows a query whose columns `k0`, `k1` and so on have one value of each group of equal ones."""
        items = [shown(kind, canonical(kind, f"s.k{at}")) for at, kind in enumerate(kinds)]
        keys = ", ".join(f"s.k{at}{self.random.choice(DIRECTIONS)}" for at in range(len(kinds)))
        order = self.order(keys) if kinds and self.chance(0.5) else ""
        return f"SELECT {', '.join([*items, *more])} FROM ({query}) s{order}"

    def distinct(self):
        kinds = [self.t.kind() for _ in range(self.random.randint(1, 2))]
        keys = ", ".join(f"{self.t.value(kind)} AS k{at}" for at, kind in enumerate(kinds))
        source = f"FROM {self.table.name} t{self.where(self.t, 0.3)}"
        if self.chance(0.7):
            return self.groups(kinds, f"SELECT DISTINCT {keys} {source}")
        names = ", ".join(f"k{at}" for at in range(len(kinds)))
        return self.groups(
            kinds, f"SELECT DISTINCT ON ({names}) {keys}, t.id {source} ORDER BY {names}, t.id", ["s.id"]
        )

    def combined(self):
        kind = self.shared_kind()
        operator = self.random.choice(["UNION", "UNION", "INTERSECT", "EXCEPT", "UNION ALL", "EXCEPT ALL"])
        left = f"SELECT {self.t.value(kind)} AS k0 FROM {self.table.name} t{self.where(self.t, 0.3)}"
        right = f"SELECT {self.o.value(kind)} FROM {self.other.name} o{self.where(self.o, 0.3)}"
        return self.groups([kind], f"{left} {operator} {right}")

    def join_condition(self):
        kind = self.shared_kind()
        operator = self.random.choice(["=", "=", "=", "=", "<", "IS NOT DISTINCT FROM"])
        return f"{self.t.value(kind, 2)} {operator} {self.o.value(kind, 2)}"

    def joined(self):
        both = self.over(self.t.scope + self.o.scope)
        join, condition = self.random.choice(["JOIN", "JOIN", "LEFT JOIN", "RIGHT JOIN"]), self.join_condition()
        if self.chance(0.2):
            condition = f"t.g = o.g AND {both.condition()}"
        source = f"{self.table.name} t {join} {self.other.name} o ON {condition}{self.where(both, 0.3)}"
        if self.chance(0.25):
            return f"SELECT t.g, {self.aggregate(both, 't.id, o.id')} FROM {source} GROUP BY t.g"
        order = self.order(f"{self.sort_keys(both)}t.id, o.id") if self.chance(0.4) else ""
        return f"SELECT t.id, o.id, {self.items(both)} FROM {source}{order}"

    def joined_by_index(self):
        index = self.random.choice(self.table.indexes)
        (text, kind), predicate = index.keys[0], f" AND {index.predicate}" if index.predicate else ""
        probe = f"SELECT o.id AS probe_id, {self.o.value(kind)} AS probe FROM {self.other.name} o WHERE o.id < 8"
        join = self.random.choice(["JOIN", "LEFT JOIN"])
        return f"SELECT probe_id, id FROM ({probe}) p {join} {self.table.name} ON {text} = probe{predicate}"

    def with_subquery(self):
        kind = self.shared_kind()
        source, pick = f"FROM {self.other.name} o", self.random.random()
        # NULL elements come first in `< ALL (query)`.
        tests = ["IN", "IN", "NOT IN"] + ([] if KINDS[kind].element else [self.t.fill("%compare %quantifier")])
        if pick < 0.4:
            test = f"{self.t.value(kind)} {self.random.choice(tests)} (SELECT {self.o.value(kind)} {source}"
            test += f"{self.where(self.o)})"
        elif pick < 0.7:
            test = f"{self.t.fill('%notEXISTS')} (SELECT 1 {source} WHERE {self.join_condition()})"
        else:
            first = (
                f"SELECT {self.o.value(kind)} {source} WHERE o.g = t.g ORDER BY {self.sort_keys(self.o)}o.id LIMIT 1"
            )
            test = f"{self.t.value(kind)} {self.t.fill('%compare')} ({first})"
        if self.chance(0.4):
            return f"SELECT t.id, {test} FROM {self.table.name} t"
        return f"SELECT t.id FROM {self.table.name} t WHERE {test}"

    def array_of_query(self):
        kind = self.o.kind([name for name, kind in KINDS.items() if not kind.element])
        condition = self.random.choice([self.join_condition(), "o.g = t.g", self.o.condition()])
        limit = " LIMIT 3" if self.chance(0.4) else ""
        rows = f"FROM {self.other.name} o WHERE {condition} ORDER BY {self.sort_keys(self.o)}o.id{limit}"
        array = f"ARRAY(SELECT {self.o.value(kind)} AS item {rows})"
        uses = [f"CAST({array} AS TEXT)", f"to_jsonb({array})", f"cardinality({array})"]
        # The elements of such an array of jsonb are text.
        if KINDS[kind].type_name == "JSONB":
            del uses[1]
        else:
            uses.append(f"{self.t.value(kind)} {self.t.fill('%compare %quantifier')} ({array})")
        return f"SELECT t.id, {self.random.choice(uses)} FROM {self.table.name} t{self.where(self.t, 0.3)}"

    def whole_rows(self):
        source, pick = f"{self.table.name} t", self.random.random()
        if self.chance(0.3):
            kinds = [self.t.kind() for _ in range(2)]
            items = ", ".join(f"{self.t.value(kind)} AS k{at}" for at, kind in enumerate(kinds))
            source = f"(SELECT t.id, t.g, {items} FROM {source}{self.where(self.t)}) t"
        if pick < 0.5:
            calls = ["to_jsonb(t)", "row_to_json(t)", "to_json(t.*)", "jsonb_build_object('row', t)"]
            call = self.random.choice([*calls, "to_jsonb(t) - 'id'", "to_jsonb(t) -> 'c1'"])
            return f"SELECT {call} FROM {source} WHERE t.id >= {self.row_id()}"
        if pick < 0.7:
            return f"SELECT t.g, jsonb_agg(t ORDER BY t.id) FROM {source} GROUP BY t.g"
        join = f"{self.other.name} o LEFT JOIN {source} ON t.id = o.id + {self.row_id()}"
        if pick < 0.85:
            return f"SELECT o.id, to_jsonb(t), t IS NULL FROM {join}"
        return f"SELECT o.g, count(t.*), jsonb_agg(t ORDER BY o.id) FROM {join} GROUP BY o.g"

    def set_function(self):
        template, kinds = self.random.choice(SET_FUNCTIONS)
        call, table = self.t.fill(template), f"{self.table.name} t"
        if len(kinds) == 1 and self.chance(0.3):
            second = self.t.fill(self.random.choice(SET_FUNCTIONS[:8])[0])
            return f"SELECT t.id, {call}{f', {second}' * self.chance(0.4)} FROM {table}{self.where(self.t, 0.3)}"
        # WITH ORDINALITY is refused for arrays of addresses and enums.
        is_numbered = kinds[0] not in ("mood", "inet") and self.chance(0.4)
        names = [f"v{at}" for at in range(len(kinds))] + ["place"] * is_numbered
        rows = f"{call}{' WITH ORDINALITY' * is_numbered} AS f ({', '.join(names)})"
        own = [(f"f.v{at}", kind) for at, kind in enumerate(kinds)]
        both, columns = self.over(self.t.scope + own * 4), ", ".join(f"f.{name}" for name in names)
        pick = self.random.random()
        if pick < 0.15:
            return f"SELECT t.id FROM {table} WHERE EXISTS (SELECT 1 FROM {rows} WHERE {both.condition()})"
        if pick < 0.3:
            return self.groups(kinds[:1], f"SELECT f.v0 AS k0, count(*) AS n FROM {table}, {rows} GROUP BY 1", ["s.n"])
        source = f"{table}, {rows}" if pick < 0.75 else f"{table} LEFT JOIN LATERAL {rows} ON TRUE"
        return f"SELECT t.id, {columns}, {self.items(both)} FROM {source}{self.where(both, 0.3)}"

    def windowed(self):
        kind = self.t.kind()
        partition = f"PARTITION BY {self.random.choice(self.t.scope[1:])[0]} " if self.chance(0.6) else ""
        keys, extreme = self.sort_keys(self.t), self.t.kind(EXTREMES)
        call = self.random.choice(
            [
                f"rank() OVER ({partition}ORDER BY {keys}t.g)",
                f"count(*) OVER ({partition}ORDER BY {keys}t.g)",
                shown(kind, f"lag({self.t.value(kind)}) OVER ({partition}ORDER BY {keys}t.id)"),
                shown(extreme, canonical(extreme, f"max({self.t.value(extreme)}) OVER ({partition}ORDER BY t.id)")),
            ]
        )
        return f"SELECT t.id, {call} FROM {self.table.name} t{self.where(self.t, 0.3)}"

    def calling(self):
        function = self.random.choice(self.functions)
        call = f"{function.name}({', '.join(self.t.value(kind) for kind in function.parameters)})"
        source = f"{self.table.name} t"
        if function.returns_rows:
            return f"SELECT t.id, {shown(function.result, 'f.v')} FROM {source}, {call} AS f (v)"
        if self.chance(0.3):
            return f"SELECT t.id FROM {source} WHERE {call} {self.t.fill(f'%compare @{function.result}')}"
        return f"SELECT t.id, {shown(function.result, call)} FROM {source}{self.where(self.t, 0.3)}"

    KINDS = {
        filtered: 12, indexed: 12, grouped: 7, distinct: 3, combined: 2, joined: 6, joined_by_index: 2,
        with_subquery: 4, array_of_query: 3, whole_rows: 3, set_function: 6, windowed: 2, calling: 3,
    }  # fmt: skip
