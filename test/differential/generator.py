"""Random schemas, data and queries whose results the standard fixes: nothing here depends on an order that is not asked
for, overflows, or divides by zero where a condition does not keep it from that. The same seed gives the same
statements."""

import random

import names
import nested

TYPES = {
    "INT": "number",
    "BIGINT": "number",
    "SMALLINT": "number",
    "DECIMAL(8, 2)": "number",
    "DECIMAL(12, 5)": "number",
    "DECIMAL": "number",
    "DOUBLE PRECISION": "number",
    "REAL": "real",
    "TEXT": "text",
    "VARCHAR(8)": "text",
    "CHAR(3)": "padded",
    "BOOLEAN": "boolean",
    "DATE": "date",
    "TIMESTAMP": "timestamp",
    "TIMESTAMPTZ": "instant",
    "BYTEA": "bytes",
}
WORDS = ["a", "b", "ab", "abc", "B", "", "x y", "a_c", "50%", "zz"]
PADDED = ["a", "ab", "abc", "b"]
DAYS = ["2023-12-31", "2024-01-01", "2024-01-31", "2024-02-29", "2024-03-01"]
# With clocks that change, and the "for ever" of many schemas.
TIMES = [
    "2024-03-31 02:30:00", "2024-10-27 02:30:00", "2024-01-01 00:00:00", "2023-12-31 22:30:00.25", "2024-07-01 12:00:00",
    "9999-12-31 00:00:00",
]  # fmt: skip
ZONES = ["", "Z", "+02", "-0330", "+05:30"]
PLACES = ["'Europe/Berlin'", "'America/New_York'", "'Asia/Kolkata'", "'UTC'", "'CET'", "'-03'", "INTERVAL '90 minutes'"]
BYTES = ["\\x", "\\x00ff", "\\x61", "abc", "\\x616263"]
REALS = ["0.1", "1e-9", "0", "-2.5", "12345678", "3"]
COMPARISONS = ["=", "<>", "<", "<=", ">", ">="]
WHOLE = ["INT", "BIGINT", "SMALLINT"]
DEPTH_MAX = 3
RARER = ["real", "real", "timestamp", "instant", "bytes"]


def shown(kind, expression):
    """An item of a result: a REAL as text, as PostgreSQL's client reads its digits and ours gets the double that it is."""
    return f"CAST({expression} AS TEXT)" if kind == "real" else expression


class Column:
    def __init__(self, name, kind, ty=None):
        self.name, self.kind, self.ty = name, kind, ty


class Table:
    def __init__(self, name, columns, rows, clause):
        self.name, self.columns, self.rows, self.clause = name, columns, rows, clause


class Generator:
    """Statements of one schema."""

    def __init__(self, seed):
        self.random = random.Random(seed)
        self.names = 0
        self.tables = [self._table(f"t{n}") for n in range(1, self.random.randint(2, 4) + 1)]
        self.by_names = names.Names(self.random, self.tables)
        self.nested = nested.Nested(self.random)

    # Schema and data

    def _table(self, name):
        columns = [Column("id", "number", "INT")]
        for at in range(self.random.randint(2, 5)):
            ty = self.random.choice(list(TYPES))
            columns.append(Column(f"c{at}", TYPES[ty], ty))
        clause = self.random.choice(["", "", " DISTRIBUTED BY (id)", " DISTRIBUTED GLOBALLY"])
        count = self.random.choice([0, 1, 5, 12, 25])
        rows = [[str(n + 1)] + [self._value(c) for c in columns[1:]] for n in range(count)]
        return Table(name, columns, rows, clause)

    def _value(self, column):
        if self.random.random() < 0.2:
            return "NULL"
        return self.literal(column.kind, column.ty)

    def setup(self):
        """Statements that make the schema and fill it."""
        for table in self.tables:
            columns = ", ".join(f"{c.name} {c.ty}{' PRIMARY KEY' if c.name == 'id' else ''}" for c in table.columns)
            yield f"CREATE TABLE {table.name} ({columns}){table.clause}"
            if table.rows:
                values = ", ".join(f"({', '.join(row)})" for row in table.rows)
                yield f"INSERT INTO {table.name} VALUES {values}"
        yield from self.nested.creations

    def teardown(self):
        return [f"DROP TABLE {table.name}" for table in self.tables] + self.nested.removals

    # Expressions. A scope is a list of (qualifier, columns); `outer` holds the scopes around it.

    def literal(self, kind, ty=None):
        pick = self.random
        if kind == "number":
            if ty and ty.startswith("DECIMAL"):
                return f"{pick.randint(-500, 500) / 100:.2f}"
            if ty == "DOUBLE PRECISION":
                return f"{pick.randint(-20, 20) / 4}"
            return str(pick.randint(-3, 12))
        if kind == "text":
            return f"'{pick.choice(WORDS)}'"
        if kind == "padded":
            return f"'{pick.choice(PADDED)}'"
        if kind == "boolean":
            return pick.choice(["TRUE", "FALSE"])
        if kind == "real":
            return f"CAST({pick.choice(REALS)} AS REAL)"
        if kind == "timestamp":
            return f"TIMESTAMP '{pick.choice(TIMES)}{pick.choice(ZONES)}'"
        if kind == "instant":
            return f"TIMESTAMPTZ '{pick.choice(TIMES)}{pick.choice(ZONES)}'"
        if kind == "bytes":
            return f"CAST('{pick.choice(BYTES)}' AS BYTEA)"
        return f"DATE '{pick.choice(DAYS)}'"

    def column(self, kind, scope):
        found = [f"{q}.{c.name}" for q, columns in scope for c in columns if c.kind == kind]
        return self.random.choice(found) if found else None

    def quotient(self, scope):
        """A division, and the column that may be 0 in it; None without a column of whole numbers."""
        found = [f"{q}.{c.name}" for q, columns in scope for c in columns if c.ty in WHOLE]
        if not found:
            return None
        divisor = self.random.choice(found)
        return f"{self.random.randint(1, 12)} {self.random.choice('/%')} {divisor}", divisor

    def guarded(self, scope):
        """A condition with a division that another condition guards."""
        quotient, divisor = self.quotient(scope) or ("1 / 2", "2")
        compared = f"{quotient} {self.random.choice(COMPARISONS)} {self.random.randint(-1, 4)}"
        return self.random.choice(
            [
                f"(CASE WHEN {divisor} <> 0 THEN {compared} END)",
                f"(CASE WHEN {divisor} = 0 THEN {self.random.choice(['TRUE', 'FALSE', 'NULL'])} ELSE {compared} END)",
                f"({divisor} <> 0 AND {compared})",
                f"({divisor} = 0 OR {compared})",
            ]
        )

    def value(self, kind, scope, depth=0):
        """An expression of a kind over a scope."""
        column = self.column(kind, scope)
        if column and (depth >= DEPTH_MAX or self.random.random() < 0.5):
            return column
        if depth >= DEPTH_MAX or self.random.random() < 0.25:
            return self.literal(kind)
        make = {
            "number": self._number, "text": self._text, "boolean": self.predicate, "date": self._date,
            "real": self._real, "timestamp": self._timestamp, "instant": self._instant, "bytes": self._bytes,
        }  # fmt: skip
        return make.get(kind, lambda *_: column or self.literal(kind))(scope, depth + 1)

    def _number(self, scope, depth):
        pick = self.random.random()
        one = lambda: self.value("number", scope, depth)  # noqa: E731
        if pick < 0.35:
            return f"({one()} {self.random.choice('+-')} {one()})"
        if pick < 0.42:
            return f"({one()} * {self.random.randint(-2, 3)})"
        if pick < 0.47:
            return f"CAST({self.column('number', scope) or one()} AS DECIMAL(20, {self.random.choice([0, 1, 4])}))"
        if pick < 0.49:
            return (
                f"CAST({self.column('number', scope) or one()} AS {self.random.choice(['BIGINT', 'DOUBLE PRECISION'])})"
            )
        if pick < 0.52:
            return self._number_of_other(scope, depth)
        if pick < 0.6:
            return f"COALESCE({one()}, {one()})"
        if pick < 0.67:
            return f"CASE WHEN {self.predicate(scope, depth)} THEN {one()} ELSE {one()} END"
        if pick < 0.7:
            quotient, divisor = self.quotient(scope) or ("1 / 2", "2")
            return f"CASE WHEN {divisor} <> 0 THEN {quotient} ELSE {one()} END"
        if pick < 0.78:
            return f"char_length({self.value('text', scope, depth)})"
        if pick < 0.84:
            return f"abs({one()})"
        if pick < 0.88:
            return f"NULLIF({one()}, {one()})"
        return f"({self.scalar_subquery('number', scope, depth)})"

    def _number_of_other(self, scope, depth):
        """A number out of a value of another kind."""
        kind = self.random.choice(["real", "timestamp", "instant", "bytes"])
        one = self.value(kind, scope, depth)
        if kind == "real":
            return f"CAST({one} AS DECIMAL(20, {self.random.choice([0, 2, 8])}))"
        if kind == "bytes":
            return f"{self.random.choice(['length', 'octet_length'])}({one})"
        return f"CAST(extract({self.random.choice(['hour', 'day', 'minute', 'year'])} FROM {one}) AS INT)"

    def _real(self, scope, depth):
        pick = self.random.random()
        one, other = self.value("real", scope, depth), self.value("number", scope, DEPTH_MAX)
        if pick < 0.2:
            return f"COALESCE({one}, {other})"
        if pick < 0.4:
            return f"CASE WHEN {self.predicate(scope, depth)} THEN {other} ELSE {one} END"
        if pick < 0.6:
            return f"{self.random.choice(['greatest', 'least'])}({one}, {other})"
        if pick < 0.8:
            return f"NULLIF({one}, {other})"
        return f"abs({one})"

    def _timestamp(self, scope, depth):
        if self.random.random() < 0.4:
            return (
                f"date_trunc('{self.random.choice(['day', 'hour', 'month'])}', {self.value('timestamp', scope, depth)})"
            )
        return f"({self.value('instant', scope, depth)} AT TIME ZONE {self.random.choice(PLACES)})"

    def _instant(self, scope, depth):
        return f"({self.value('timestamp', scope, depth)} AT TIME ZONE {self.random.choice(PLACES)})"

    def _bytes(self, scope, depth):
        one = lambda: self.value("bytes", scope, depth)  # noqa: E731
        if self.random.random() < 0.5:
            return f"({one()} || {one()})"
        return f"COALESCE({one()}, {one()})"

    def _text(self, scope, depth):
        pick = self.random.random()
        one = lambda: self.value("text", scope, depth)  # noqa: E731
        if pick < 0.3:
            return f"({one()} || {one()})"
        if pick < 0.4:
            return f"{self.random.choice(['upper', 'lower', 'trim'])}({one()})"
        if pick < 0.45:
            return self._text_of_other(scope, depth)
        if pick < 0.6:
            return f"substring({one()} FROM {self.random.randint(1, 3)} FOR {self.random.randint(0, 3)})"
        if pick < 0.75:
            return f"COALESCE({one()}, {self.literal('text')})"
        if pick < 0.9:
            return f"CASE WHEN {self.predicate(scope, depth)} THEN {one()} ELSE {one()} END"
        return f"({self.scalar_subquery('text', scope, depth)})"

    def _text_of_other(self, scope, depth):
        """A text out of a value of another kind."""
        kind = self.random.choice(["number", "date", "boolean", "real", "timestamp", "instant", "bytes", "bytes"])
        one = self.value(kind, scope, depth)
        if kind == "number":
            return f"CAST(CAST({one} AS DECIMAL(20, 2)) AS TEXT)"
        if kind == "bytes":
            return f"encode({one}, '{self.random.choice(['hex', 'base64', 'escape'])}')"
        return f"CAST({one} AS TEXT)"

    def _date(self, scope, depth):
        if self.random.random() < 0.2:
            return f"CAST({self.value(self.random.choice(['timestamp', 'instant']), scope, depth)} AS DATE)"
        return f"({self.value('date', scope, depth)} + {self.random.randint(-40, 40)})"

    def predicate(self, scope, depth=0):
        pick = self.random.random()
        kind = self.random.choice(["number"] * 6 + ["text"] * 3 + ["date"] * 3 + ["boolean"] * 3 + RARER)
        one = lambda k=kind: self.value(k, scope, depth + 1)  # noqa: E731
        if kind == "real" and pick < 0.4:
            numbers = [self.value("number", scope, DEPTH_MAX) for _ in range(2)]
            if pick < 0.1:
                return f"({one()} {self.random.choice(['', 'NOT '])}IN ({', '.join(numbers)}))"
            if pick < 0.15:
                return f"({one()} BETWEEN {' AND '.join(numbers)})"
            return f"({one()} {self.random.choice(COMPARISONS)} {numbers[0]})"
        if depth >= DEPTH_MAX or pick < 0.22:
            return f"({one()} {self.random.choice(COMPARISONS)} {one()})"
        if pick < 0.25:
            return self.guarded(scope)
        if pick < 0.3 and self.column("padded", scope):
            side = self.random.choice([self.literal("padded"), self.column("padded", scope)])
            return f"({self.column('padded', scope)} {self.random.choice(COMPARISONS)} {side})"
        if pick < 0.38:
            return f"({self.predicate(scope, depth + 1)} {self.random.choice(['AND', 'OR'])} {self.predicate(scope, depth + 1)})"
        if pick < 0.44:
            return f"(NOT {self.predicate(scope, depth + 1)})"
        if pick < 0.52:
            return f"({one()} IS {self.random.choice(['', 'NOT '])}NULL)"
        if pick < 0.58:
            return f"({one('number')} {self.random.choice(['', 'NOT '])}BETWEEN {one('number')} AND {one('number')})"
        if pick < 0.65:
            # A subquery cannot be the first item: the parser takes what follows for the whole list.
            first = self.literal("number")
            items = ", ".join(
                [first, *(self.random.choice([self.literal("number"), "NULL", one("number")]) for _ in range(2))]
            )
            return f"({one('number')} {self.random.choice(['', 'NOT '])}IN ({items}))"
        if pick < 0.7:
            pattern = self.random.choice(["'a%'", "'%b%'", "'_b%'", "'%'", "'a!_%' ESCAPE '!'", "''"])
            return f"({one('text')} {self.random.choice(['', 'NOT '])}LIKE {pattern})"
        if pick < 0.75:
            return f"({one()} IS {self.random.choice(['', 'NOT '])}DISTINCT FROM {one()})"
        if pick < 0.79:
            return f"({self.predicate(scope, depth + 1)} IS {self.random.choice(['', 'NOT '])}{self.random.choice(['TRUE', 'FALSE', 'UNKNOWN'])})"
        if pick < 0.87:
            negated = self.random.choice(["", "NOT "])
            return f"({negated}EXISTS ({self.subquery(None, scope, depth)}))"
        sub_kind = self.random.choice(["number", "text", "date"])
        if pick < 0.95:
            return f"({one(sub_kind)} {self.random.choice(['', 'NOT '])}IN ({self.subquery(sub_kind, scope, depth)}))"
        word = self.random.choice(["ANY", "ALL", "SOME"])
        return f"({one('number')} {self.random.choice(COMPARISONS)} {word} ({self.subquery('number', scope, depth)}))"

    # Subqueries

    def _alias(self):
        self.names += 1
        return f"a{self.names}"

    def _source(self, outer, depth):
        """FROM of a subquery: its text and its scope."""
        table, alias = self.random.choice(self.tables), self._alias()
        text, scope = f"{table.name} {alias}", [(alias, table.columns)]
        if self.random.random() < 0.2:
            other, second = self.random.choice(self.tables), self._alias()
            both = [*scope, (second, other.columns)]
            word = self.random.choice(["JOIN", "LEFT JOIN"])
            condition = self.simple_condition(both, outer)
            return f"{text} {word} {other.name} {second} ON {condition}", both
        return text, scope

    def simple_condition(self, scope, outer=()):
        """A comparison of columns, of this scope or of one outside."""
        kind = self.random.choice(["number", "number", "number", "text", "date"])
        left = self.column(kind, scope) or self.literal(kind)
        wide = list(outer) if outer and self.random.random() < 0.7 else scope
        right = self.column(kind, wide) or self.literal(kind)
        operator = "=" if self.random.random() < 0.6 else self.random.choice(COMPARISONS)
        return f"({left} {operator} {right})"

    def _where(self, scope, outer, depth):
        pick = self.random.random()
        if pick < 0.15:
            return ""
        conditions = [self.simple_condition(scope, outer)]
        if pick > 0.6:
            conditions.append(self.predicate([*scope, *outer] if pick > 0.8 else scope, depth + 1))
        return " WHERE " + " AND ".join(conditions)

    def subquery(self, kind, outer, depth):
        """A query of one column of a kind, or of any for None; any number of rows."""
        source, scope = self._source(outer, depth)
        item = (
            "1"
            if kind is None
            else self.value(kind, scope if self.random.random() < 0.8 else [*scope, *outer], depth + 1)
        )
        pick = self.random.random()
        where = self._where(scope, outer, depth)
        if pick < 0.1 and kind == "number":
            group = self.column("number", scope)
            having = f" HAVING count(*) > {self.random.randint(0, 2)}" if self.random.random() < 0.5 else ""
            return f"SELECT {self.aggregate(scope)} FROM {source}{where} GROUP BY {group}{having}"
        if pick < 0.16 and kind:
            other, other_scope = self._source(outer, depth)
            word = self.random.choice(["UNION", "UNION ALL", "EXCEPT", "INTERSECT"])
            second = self.value(kind, other_scope, depth + 1)
            return f"SELECT {item} FROM {source}{where} {word} SELECT {second} FROM {other}{self._where(other_scope, outer, depth)}"
        if pick < 0.22:
            return f"SELECT DISTINCT {item} FROM {source}{where}"
        if pick < 0.3:
            key = f"{scope[0][0]}.id" + (f", {scope[1][0]}.id" if len(scope) > 1 else "")
            return f"SELECT {item} FROM {source}{where} ORDER BY {key} LIMIT {self.random.randint(0, 2)} OFFSET {self.random.randint(0, 1)}"
        return f"SELECT {item} FROM {source}{where}"

    def scalar_subquery(self, kind, outer, depth):
        """A query of one column and at most one row."""
        source, scope = self._source(outer, depth)
        where = self._where(scope, outer, depth)
        if self.random.random() < 0.3:
            key = f"{scope[0][0]}.id" + (f", {scope[1][0]}.id" if len(scope) > 1 else "")
            return f"SELECT {self.value(kind, scope, depth + 1)} FROM {source}{where} ORDER BY {key} LIMIT 1"
        if kind == "number":
            return f"SELECT {self.aggregate(scope)} FROM {source}{where}"
        return f"SELECT {self.random.choice(['min', 'max'])}({self.value(kind, scope, DEPTH_MAX)}) FROM {source}{where}"

    def aggregate(self, scope):
        """A number over a group."""
        argument = (
            self.value("number", scope, DEPTH_MAX - 1) if self.random.random() < 0.3 else self.column("number", scope)
        )
        word = self.random.choice(["sum", "min", "max", "count", "avg", "count", "sum"])
        if word == "count" and self.random.random() < 0.5:
            return "count(*)"
        distinct = "DISTINCT " if self.random.random() < 0.2 else ""
        made = f"{word}({distinct}{argument})"
        if self.random.random() < 0.15:
            made += f" FILTER (WHERE {self.simple_condition(scope)})"
        return made

    # Whole queries

    def _from(self):
        if self.random.random() < 0.1:
            alias = self._alias()
            derived, columns = self._derived()
            text, scope = f"({derived}) AS {alias}", [(alias, columns)]
        else:
            table, alias = self.random.choice(self.tables), self._alias()
            text, scope = f"{table.name} {alias}", [(alias, table.columns)]
        for _ in range(self.random.choice([0, 0, 1, 1, 2])):
            relation, second, columns = self._relation(scope)
            lateral = relation.startswith("LATERAL")
            word = self.random.choice(
                ["JOIN", "LEFT JOIN", "CROSS JOIN"]
                if lateral
                else ["JOIN", "LEFT JOIN", "RIGHT JOIN", "FULL JOIN", "CROSS JOIN", "JOIN"]
            )
            both = [*scope, (second, columns)]
            text += f" {word} {relation}"
            if word != "CROSS JOIN":
                text += f" ON {self._on(both, scope, second, columns, word)}"
            scope = both
        return text, scope

    def _on(self, both, left, second, columns, word):
        kind = self.random.choice(["number", "number", "text", "date"])
        a, b = self.column(kind, left), self.column(kind, [(second, columns)])
        if not a or not b:
            a, b = self.column("number", left), self.column("number", [(second, columns)])
        if not a or not b:
            return "(1 = 1)"
        condition = f"({a} = {b})"
        # PostgreSQL joins FULL by equality only.
        if word == "FULL JOIN":
            return condition
        pick = self.random.random()
        if pick < 0.2:
            return f"({a} {self.random.choice(COMPARISONS)} {b})"
        if pick < 0.35:
            return f"{condition} AND {self.simple_condition(both)}"
        if pick < 0.4:
            return f"{self.predicate(both, 2)}"
        return condition

    def _relation(self, scope):
        """What is joined: a table, a derived table, or a lateral one."""
        alias, pick = self._alias(), self.random.random()
        if pick < 0.75:
            table = self.random.choice(self.tables)
            return f"{table.name} {alias}", alias, table.columns
        lateral = pick > 0.93
        text, columns = self._derived(scope if lateral else ())
        return f"{'LATERAL ' if lateral else ''}({text}) AS {alias}", alias, columns

    def _derived(self, outer=()):
        """A derived table: its text and its columns, some of which keep the names that they have in their tables."""
        pick = self.random.random()
        if pick < 0.25:
            source, inner = self._source(outer, 1)
            group = self.column("number", inner)
            text = f"SELECT {group} AS n, CAST(count(*) AS TEXT) AS s FROM {source}{self._where(inner, outer, 2)} GROUP BY {group}"
            return text, [Column("n", "number"), Column("s", "text")]
        if pick < 0.35:
            source, inner = self._source(outer, 1)
            quotient, divisor = self.quotient(inner) or ("1 / 2", "2")
            text = f"SELECT {quotient} AS n, {self.value('text', inner, 2)} AS s FROM {source} WHERE {divisor} <> 0"
            return text, [Column("n", "number"), Column("s", "text")]
        kinds = [self.random.choice(["number", "number", "text", "date"]) for _ in range(self.random.randint(1, 3))]
        text, columns = self._arm(kinds, outer)
        if pick < 0.6:
            for _ in range(self.random.choice([1, 1, 2])):
                word = self.random.choice(["UNION ALL", "UNION ALL", "UNION ALL", "UNION", "EXCEPT", "INTERSECT"])
                text = f"({text}) {word} ({self._arm(kinds, outer)[0]})"
        elif pick < 0.7:
            text = text.replace("SELECT", "SELECT DISTINCT", 1)
        elif pick < 0.75:
            text += f" ORDER BY {', '.join(str(n + 1) for n in range(len(columns)))} LIMIT {self.random.randint(0, 4)}"
        return text, columns

    def _arm(self, kinds, outer):
        """A SELECT of a column of each kind."""
        source, inner = self._source(outer, 1)
        items, columns = [], []
        for n, kind in enumerate(kinds):
            column = self.column(kind, inner) if self.random.random() < 0.6 else None
            name = column.split(".")[1] if column else f"n{n}"
            if any(name == other.name for other in columns):
                column, name = None, f"n{n}"
            items.append(column or f"{self.value(kind, inner, 2)} AS {name}")
            columns.append(Column(name, kind))
        return f"SELECT {', '.join(items)} FROM {source}{self._where(inner, outer, 2)}", columns

    def query(self):
        """A query, and whether its rows come in a fixed order."""
        pick = self.random.random()
        if pick < 0.03 or pick > 0.85:
            return self.by_names.query(), False
        if pick < 0.1:
            return self._set_operation(), False
        if pick < 0.18:
            return self._windowed(), False
        if pick < 0.24:
            return self._with(), False
        if pick < 0.5:
            return self._grouped(), False
        return self._plain()

    def _items(self, scope, count):
        kinds = ["number", "number", "text", "date", "boolean", "padded"] * 3 + RARER
        made = []
        for _ in range(count):
            kind = self.random.choice(kinds)
            if kind == "padded":
                column = self.column("padded", scope)
                made.append(f"CAST({column} AS TEXT)" if column else "1")
            else:
                made.append(shown(kind, self.value(kind, scope, self.random.randint(0, 2))))
        return made

    def _plain(self):
        source, scope = self._from()
        items = self._items(scope, self.random.randint(1, 4))
        where = f" WHERE {self.predicate(scope)}" if self.random.random() < 0.75 else ""
        distinct = "DISTINCT " if self.random.random() < 0.15 else ""
        named = ", ".join(f"{item} AS r{n}" for n, item in enumerate(items))
        text = f"SELECT {distinct}{named} FROM {source}{where}"
        if self.random.random() < 0.35:
            keys = [
                f"r{n}{self.random.choice(['', ' DESC', ' NULLS FIRST', ' DESC NULLS LAST'])}"
                for n in range(len(items))
            ]
            text += f" ORDER BY {', '.join(keys)}"
            if self.random.random() < 0.5:
                text += f" LIMIT {self.random.randint(0, 6)} OFFSET {self.random.randint(0, 3)}"
            return text, True
        return text, False

    def _grouped(self):
        source, scope = self._from()
        kinds = self.random.sample(["number", "text", "date", "boolean"], self.random.choice([0, 1, 1, 2]))
        groups = [g for g in (self.column(k, scope) for k in kinds) if g]
        if groups and self.random.random() < 0.2:
            groups[0] = f"COALESCE({groups[0]}, {groups[0]})"
        items, pick = list(groups), self.random.random()
        if pick < 0.15:
            # A constant, and a key that the result has twice.
            items.append(f"{self.literal(self.random.choice(['number', 'text']))} AS k1")
            groups.append("k1")
        elif pick < 0.2 and groups:
            items.append(f"{groups[0]} AS k1")
            groups.append("k1")
        self.random.shuffle(groups)
        aggregates = [self.aggregate(scope) for _ in range(self.random.randint(1, 3))]
        where = f" WHERE {self.predicate(scope)}" if self.random.random() < 0.5 else ""
        text = f"SELECT {', '.join(items + aggregates)} FROM {source}{where}"
        if groups:
            text += f" GROUP BY {self._keys(groups)}"
        if self.random.random() < 0.3:
            text += f" HAVING {self.aggregate(scope)} {self.random.choice(COMPARISONS)} {self.literal('number')}"
        return text

    def _keys(self, groups):
        """What a query is grouped by."""
        pick, listed = self.random.random(), ", ".join(groups)
        if pick < 0.12:
            return f"ROLLUP ({listed})"
        if pick < 0.18:
            return f"CUBE ({listed})"
        if pick < 0.22:
            return f"GROUPING SETS (({listed}), {groups[0]}, ())"
        if pick < 0.26:
            return f"{listed}, ROLLUP ({groups[-1]})"
        return listed

    def _set_operation(self):
        kinds = [self.random.choice(["number", "text", "date"] * 3 + RARER) for _ in range(self.random.randint(1, 2))]
        parts = []
        for _ in range(self.random.randint(2, 3)):
            source, scope = self._from()
            items = ", ".join(self.value(kind, scope, 2) for kind in kinds)
            where = f" WHERE {self.predicate(scope, 1)}" if self.random.random() < 0.5 else ""
            parts.append(f"SELECT {items} FROM {source}{where}")
        text = parts[0]
        for part in parts[1:]:
            word = self.random.choice(["UNION", "UNION ALL", "EXCEPT", "INTERSECT", "EXCEPT ALL", "INTERSECT ALL"])
            text = f"({text}) {word} ({part})"
        if "real" in kinds:
            names = [f"n{n}" for n in range(len(kinds))]
            items = ", ".join(shown(kind, name) for kind, name in zip(kinds, names, strict=True))
            return f"SELECT {items} FROM ({text}) q ({', '.join(names)})"
        return text

    def _windowed(self):
        table, alias = self.random.choice(self.tables), self._alias()
        scope = [(alias, table.columns)]
        partition = self.column(self.random.choice(["number", "text"]), scope) or f"{alias}.id"
        over = (
            f"OVER (PARTITION BY {partition} ORDER BY {alias}.id)"
            if self.random.random() < 0.7
            else f"OVER (ORDER BY {alias}.id)"
        )
        number = self.column("number", scope)
        function = self.random.choice(
            [
                "row_number()", "rank()", f"sum({number})", "count(*)", f"max({number})", f"lag({number})",
                f"lead({number}, 2)", f"first_value({number})", f"avg({number})",
            ]
        )  # fmt: skip
        where = f" WHERE {self.predicate(scope, 1)}" if self.random.random() < 0.5 else ""
        return f"SELECT {alias}.id, {function} {over} FROM {table.name} {alias}{where}"

    def _with(self):
        source, inner = self._source((), 1)
        body = f"SELECT {self.value('number', inner, 2)} AS n, {self.value('text', inner, 2)} AS s FROM {source}{self._where(inner, (), 2)}"
        columns = [Column("n", "number"), Column("s", "text")]
        first, second = self._alias(), self._alias()
        scope = [(first, columns), (second, columns)]
        where = f" WHERE {self.predicate(scope, 1)}" if self.random.random() < 0.6 else ""
        word = self.random.choice(["JOIN", "LEFT JOIN"])
        return f"WITH w AS ({body}) SELECT {', '.join(self._items(scope, 2))} FROM w {first} {word} w {second} ON {first}.n = {second}.n{where}"

    # Checks that need no other database

    def partitions(self):
        """TLP: a query, and three that together give its rows."""
        source, scope = self._from()
        items = ", ".join(self._items(scope, 2))
        condition = self.predicate(scope)
        base = f"SELECT {items} FROM {source}"
        return base, [f"{base} WHERE {c}" for c in (condition, f"NOT {condition}", f"{condition} IS NULL")]

    def unoptimised(self):
        """NoREC: two counts of the rows that satisfy a condition, of which one is not a filter."""
        source, scope = self._from()
        condition = self.predicate(scope)
        return (
            f"SELECT count(*) FROM {source} WHERE {condition}",
            f"SELECT COALESCE(sum(CASE WHEN {condition} THEN 1 ELSE 0 END), 0) FROM {source}",
        )
