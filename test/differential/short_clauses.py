"""The parts of short statements: values, conditions, select lists and ORDER BY.

No condition can fail on a row, and expressions that can overflow are applied only to columns with ordinary values.
Whether a statement fails therefore does not depend on which rows an executor reads.
"""

from decimal import Decimal
from typing import NamedTuple

from short_tables import Column, Table

MIRRORED = {"=": "=", "<>": "<>", "<": ">", "<=": ">=", ">": "<", ">=": "<="}
DIRECTIONS = ["", " ASC", " DESC", " NULLS FIRST", " NULLS LAST", " DESC NULLS FIRST", " DESC NULLS LAST"]
NUMBER_FAMILIES = ("integer", "decimal", "float")
# Of different types and scales, which the type of the result has to follow.
OPERANDS = [0, 1, 2, -3, 10, Decimal("0.5"), Decimal("1.25"), 0.5]
PATTERNS = ["a%", "ab%", "abc%", "b%", "B%", "%", "a\\_%", "a\\%%", "%b%", "é%", "z%", "ab\U0010ffff%"]
# Not for a CHAR, whose padding PostgreSQL matches too.
TEXT_PATTERNS = ["", "a", "ab", "a_c", "a_%", "a %", "%c", "_"]
# Expressions of a column with ordinary values, by its family.
FUNCTIONS = {
    "integer": ["abs({})", "-{}", "{} % 3", "{} / 2", "CAST({} AS TEXT)", "CAST({} AS DECIMAL(10, 1))"],
    "decimal": ["abs({})", "-{}", "round({}, 1)", "floor({})", "CAST({} AS INT)"],
    "float": ["abs({})", "-{}", "ceil({})", "CAST({} AS DECIMAL(10, 2))"],
    "text": ["upper({})", "lower({})", "length({})", "trim({})", "substring({} FROM 2 FOR 2)", "{} || '!'"],
    "char": ["upper({})", "length({})", "{} || '!'", "CAST({} AS TEXT)"],
    "boolean": ["NOT {}", "{} IS TRUE", "CAST({} AS TEXT)"],
    "bytes": ["octet_length({})", "encode({}, 'hex')"],
    "uuid": ["CAST({} AS TEXT)"],
    "date": ["{} + 1", "{} - DATE '2024-01-01'", "extract(year FROM {})", "CAST({} AS TEXT)"],
    "time": ["extract(hour FROM {})", "CAST({} AS TEXT)"],
    "timestamp": ["CAST({} AS DATE)", "date_trunc('hour', {})", "{} + INTERVAL '1 day'"],
    "json": ["{} ->> 'a'", "json_typeof({})"],
}


class Source(NamedTuple):
    """A table in FROM. Its columns are not qualified if it has no alias."""

    table: Table
    alias: str = ""

    def __str__(self):
        return f"{self.table.name} AS {self.alias}" if self.alias else self.table.name

    def refs(self, columns):
        return [Ref(self, column) for column in columns]

    @property
    def key(self):
        return self.refs(self.table.key)

    @property
    def comparable(self):
        return self.refs(self.table.comparable)


class Ref(NamedTuple):
    """A column of a source."""

    source: Source
    column: Column

    def __str__(self):
        return f"{self.source.alias}.{self.column.name}" if self.source.alias else self.column.name


def listed(items):
    return ", ".join(map(str, items))


def where(conditions):
    return f" WHERE {' AND '.join(conditions)}" if conditions else ""


class Clauses:
    """Builds the clauses of one shape."""

    def __init__(self, shape):
        self.shape, self.random = shape, shape.random

    def chance(self, share):
        return self.random.random() < share

    def one_of(self, *choices):
        return self.random.choice(choices)

    # Values

    def foreign(self, column, value, is_written=False):
        """NULL, the value in another type, or a value that the column cannot hold."""
        pick, ty = self.random.random(), column.type
        if pick < 0.2:
            return None
        if pick < 0.6 and value is not None and ty.family in (*NUMBER_FAMILIES, "uuid"):
            forms = [str(value)]
            # PostgreSQL rounds a larger number to compare it with a double.
            if ty.family in ("integer", "decimal") and abs(value) < 1000:
                forms += [float(value), Decimal(value) + Decimal("0.000"), Decimal(value) + Decimal("0.5")]
            return self.random.choice(forms)
        return self.random.choice(ty.foreign if is_written else ty.foreign + ty.compared)

    def slot(self, column, draw):
        type_name = column.type.name if self.chance(0.4) else None
        return self.shape.slot(draw, lambda value: self.foreign(column, value), type_name)

    def _sample(self, shared, ref, row=0):
        """A column's value. Those with the same source and `row` are mostly from one initial row, so that conditions on
        several columns find rows."""
        value = shared.setdefault((ref.source, row), self.random.choice(ref.source.table.rows))[ref.column]
        return self.random.choice(ref.column.values) if value is None or self.chance(0.03) else value

    def value(self, ref, row=0):
        """A value to compare a column with."""
        return self.slot(ref.column, lambda shared: self._sample(shared, ref, row))

    def _list_item(self, ref, row):
        def foreign(value):
            other = self.foreign(ref.column, value)
            # With one double in a list, PostgreSQL rounds all of its values.
            return None if isinstance(other, float) and not ref.column.is_ordinary else other

        return self.shape.slot(lambda shared: self._sample(shared, ref, row), foreign)

    def _bound(self, ref, direction):
        """A value that is a little below or above a sample, the sample itself, or sometimes on its other side."""
        values = ref.column.values

        def draw(shared):
            at = values.index(self._sample(shared, ref)) + direction * self.random.randint(-1, 3 + len(values) // 16)
            return values[min(max(at, 0), len(values) - 1)]

        return self.slot(ref.column, draw)

    def _array(self, ref):
        column = ref.column

        def draw(shared):
            return [self._sample(shared, ref, row) for row in range(self.one_of(0, 1, 2, 3, 5, 12))]

        def foreign(values):
            if column.family == "integer" and column.is_ordinary:
                return [*values, self.one_of(None, Decimal("4.5"), 2**40)]
            return [*values, None]

        return self.shape.slot(draw, foreign, column.type.name, is_parameter=True)

    # Conditions

    def compare(self, ref, operator, value):
        return f"{value} {MIRRORED[operator]} {ref}" if self.chance(0.1) else f"{ref} {operator} {value}"

    def equalities(self, refs):
        return [self.compare(ref, "=", self.value(ref)) for ref in refs]

    def bounds(self, ref, is_closed=False):
        low, high = self._bound(ref, -1), self._bound(ref, 1)
        lower, upper = self.compare(ref, self.one_of(">", ">="), low), self.compare(ref, self.one_of("<", "<="), high)
        forms = [f"{lower} AND {upper}", f"{upper} AND {lower}", f"{ref} BETWEEN {low} AND {high}"]
        forms.append(f"{lower} AND {upper} AND {self.compare(ref, self.one_of(*MIRRORED), self.value(ref))}")
        if not is_closed:
            forms += [lower, upper] * 3 + [f"{ref} NOT BETWEEN {low} AND {high}"]
        return self.random.choice(forms)

    def membership(self, ref, is_negated=False):
        if self.chance(0.35):
            return f"{ref} {'<> ALL' if is_negated else '= ANY'}({self._array(ref)})"
        values = [self._list_item(ref, row) for row in range(self.one_of(1, 2, 3, 3, 5, 12))]
        if self.chance(0.1) and not is_negated:
            return f"({' OR '.join(f'{ref} = {value}' for value in values[:3])})"
        return f"{ref} {'NOT ' * is_negated}IN ({listed(values)})"

    def like(self, ref):
        patterns = PATTERNS + TEXT_PATTERNS if ref.column.family == "text" else PATTERNS
        return f"{ref} {'NOT ' * self.chance(0.1)}LIKE {self.shape.choice(patterns, [None])}"

    def filter(self, source):
        """Any condition on one source."""
        ref, pick = self.random.choice(source.comparable), self.random.random()
        if pick < 0.15:
            return f"{ref} IS {self.one_of('', 'NOT ', 'NOT ')}NULL"
        if pick < 0.25:
            return self.membership(ref, is_negated=self.chance(0.7))
        if pick < 0.35:
            return f"({self.filter(source)} OR {self.filter(source)})"
        if pick < 0.4:
            return f"NOT ({self.filter(source)})"
        if pick < 0.45:
            return f"{ref} IS {self.one_of('', 'NOT ')}DISTINCT FROM {self.value(ref)}"
        if pick < 0.5:
            value = self.value(ref)
            return f"({value} IS NULL OR {ref} = {value})"
        if pick < 0.7 and ref.column.family in ("text", "char"):
            return self.like(ref)
        if pick < 0.7 and ref.column.family == "integer" and ref.column.is_ordinary:
            return f"{ref} + {self.shape.choice(OPERANDS)} > {self.shape.choice(range(8))}"
        return self.compare(ref, self.one_of(*MIRRORED, "<>", "<=", ">="), self.value(ref))

    def filters(self, source, share=0.3):
        return [self.filter(source)] if self.chance(share) else []

    def index(self, source):
        """The columns of the primary key or of a secondary index."""
        return source.refs(self.one_of(source.table.key, source.table.key, *source.table.indexes))

    def prefix(self, source):
        """Conditions that fix some leading columns of an index, or none; and its other columns, at least one."""
        index = self.index(source)
        fixed = index[: self.random.randrange(len(index))]
        conditions = self.equalities(fixed)
        if fixed and self.chance(0.2):
            conditions[-1] = f"{fixed[-1]} IS NULL" if fixed[-1].column.is_nullable else self.membership(fixed[-1])
        return conditions, index[len(fixed) :]

    def selective(self, source):
        """Conditions that an index can serve, and that few rows satisfy."""
        if self.chance(0.3):
            return self.equalities(source.key)
        conditions, (ref, *_) = self.prefix(source)
        pick = self.random.random()
        if pick < 0.6:
            return conditions + self.equalities([ref])
        return [*conditions, self.membership(ref) if pick < 0.8 else self.bounds(ref, is_closed=True)]

    # Select lists

    def expression(self, source):
        ref, pick = self.random.choice(source.refs(source.table.columns)), self.random.random()
        column = ref.column
        if pick < 0.1:
            return f"{ref} IS NULL"
        if pick < 0.2:
            return f"CASE WHEN {self.filter(source)} THEN {self.shape.choice(OPERANDS)} ELSE 0 END"
        if pick < 0.25:
            return self.shape.choice([*OPERANDS, "a", "", True, None])
        # A CHAR loses its padding in these functions.
        if pick < 0.4 and column.family not in ("json", "char"):
            other = self.shape.choice(column.type.ordinary)
            # `coalesce` does not convert a string to a date or a time.
            if column.family in ("date", "time", "timestamp"):
                other = f"CAST({other} AS {column.type.name})"
            return f"{self.one_of('coalesce', 'nullif')}({ref}, {other})"
        if not column.is_ordinary:
            return str(ref)
        if pick < 0.7 and column.family in NUMBER_FAMILIES:
            return f"{ref} {self.one_of('+', '-', '*')} {self.shape.choice(OPERANDS, [None])}"
        return self.random.choice(FUNCTIONS[column.family]).format(ref)

    def items(self, *sources):
        if self.chance(0.15):
            alias = self.random.choice(sources).alias
            return f"{alias}.*" if alias and self.chance(0.6) else "*"
        items = []
        for at in range(self.random.randint(len(sources), 4)):
            source = sources[at % len(sources)]
            column = self.random.choice(source.refs(source.table.columns))
            item = self.expression(source) if self.chance(0.3) else str(column)
            # An unnamed cast is named after its column, and ORDER BY would then mean the cast.
            items.append(f"{item} AS r{at}" if item.startswith("CAST") or self.chance(0.2) else item)
        return listed(items)

    def aggregate(self, source):
        ref, pick = self.random.choice(source.comparable), self.random.random()
        column = ref.column
        if pick < 0.15:
            return "count(*)"
        if pick < 0.2:
            return f"count(*) FILTER (WHERE {self.filter(source)})"
        if pick < 0.35:
            return f"count({'DISTINCT ' * self.chance(0.4)}{ref})"
        if column.family == "boolean":
            return f"{self.one_of('bool_and', 'bool_or')}({ref})"
        if pick < 0.8 and column.family in NUMBER_FAMILIES and column.is_ordinary:
            function = self.one_of("sum", "sum", "avg")
            self.shape.is_exact &= function != "avg"
            return f"{function}({'DISTINCT ' * self.chance(0.1)}{ref})"
        # In a group, DataFusion's max of -Infinity and min of Infinity are finite.
        if column.family == "float" and not column.is_ordinary:
            return f"count({ref})"
        return self.extremum(ref)

    def extremum(self, ref):
        # PostgreSQL has no min and max of these.
        if ref.column.family in ("uuid", "bytes", "boolean"):
            return f"count({ref})"
        call = f"{self.one_of('min', 'max')}({ref})"
        # An aggregate of a CHAR loses its padding.
        return f"CAST({call} AS TEXT)" if ref.column.family == "char" else call

    # Order

    def order_by(self, refs, direction=None):
        """Sorts by each column once. The caller passes enough columns for the order to be total."""
        refs = list(dict.fromkeys(refs))
        if direction is None and self.chance(0.3):
            return f" ORDER BY {listed(f'{ref}{self.random.choice(DIRECTIONS)}' for ref in refs)}"
        if direction is None:
            direction = self.one_of("", "", " DESC", " DESC", " NULLS FIRST", " DESC NULLS LAST")
        return f" ORDER BY {listed(f'{ref}{direction}' for ref in refs)}"

    def limit(self):
        count = self.shape.choice([0, 1, 1, 2, 3, 5, 5, 10, 20], [None, 1000, 2**63 - 1])
        offset = f" OFFSET {self.shape.choice([0, 1, 2, 7, 30], [None, 1000])}" if self.chance(0.3) else ""
        return f" LIMIT {count}{offset}"

    def page(self, refs, direction=None):
        """ORDER BY and mostly LIMIT, for the outermost query."""
        self.shape.is_ordered = True
        return self.order_by(refs, direction) + (self.limit() if self.chance(0.9) else "")
