"""The tables of the short statements: column types with their values, keys, indexes and rows.

A schema has six tables of fixed kinds, whose key types, other columns, indexes and rows are random. Columns with the
names `k`, `id`, `g` and `n` draw from the same values in all tables, so that joins on them find rows.
"""

import datetime
import uuid
from dataclasses import dataclass, field
from decimal import Decimal

from values import BYTES, INF, JSONS, NAN, UUIDS

NULL_SHARE = 0.15
EXTREME_SHARE = 0.4


def literal(value):
    """SQL for a value, which has the same type as the value has as a parameter. PostgreSQL reads it too."""
    match value:
        case None:
            return "NULL"
        case bool() | int():
            return str(value).upper()
        case Decimal():
            return f"{value:f}"
        case float():
            return f"CAST('{repr(value).replace('inf', 'Infinity').replace('nan', 'NaN')}' AS DOUBLE PRECISION)"
        case bytes():
            return f"CAST('\\x{value.hex()}' AS BYTEA)"
        case datetime.datetime():
            return f"TIMESTAMPTZ '{value.isoformat(' ')}'"
    return "'" + str(value).replace("'", "''") + "'"


@dataclass
class Type:
    name: str
    # Columns of one family can be compared with each other.
    family: str
    # Values on which no generated expression overflows or depends on the locale.
    ordinary: list
    extreme: list
    # Values of other types, out of range or invalid, which statements compare with a column or write to it.
    foreign: list
    # More of them, which are only compared.
    compared: list = field(default_factory=list)


def _decimals(*numbers):
    return [Decimal(number) for number in numbers]


def _integer(name, least, most):
    ordinary = [n for n in range(-3, 13) if n >= least]
    foreign = [*_decimals("4.5", "-0.4", "5.00", "1e30"), 4.25, 7.0, "x", "4.5", "", least - 1, most + 1]
    # MessagePack has no integer below -2^63.
    foreign = [Decimal(n) if isinstance(n, int) and n < -(2**63) else n for n in foreign]
    extreme = [n for n in (least, least + 1, most - 1, most) if n not in ordinary]
    return Type(name, "integer", ordinary, extreme, foreign, [1e30, INF, -INF, NAN, True])


def _decimal(name, precision, scale):
    most = Decimal(f"{10**precision - 1}e-{scale}")
    ordinary = [Decimal(n).scaleb(-min(scale, 2)) for n in (-250, -100, -1, 0, 1, 10, 99, 100, 150, 450, 500, 1999)]
    foreign = [1, 5, 4.5, "x", *_decimals("0.005", "1.499", "4.50000", 10 ** (precision - scale))]
    return Type(name, "decimal", ordinary, [most.copy_negate(), most], foreign, [INF])


def _float(name, extreme):
    ordinary = [n / 4 for n in (-10, -4, -1, 0, 1, 2, 4, 6, 18, 20, 50)]
    return Type(name, "float", ordinary, [-INF, INF, NAN, *extreme], [1, 5, Decimal("4.5"), "x"], [NAN, INF])


def _utc(*fields):
    return datetime.datetime(*fields, tzinfo=datetime.UTC)


WORDS = ["", "B", "a", "a b", "a%", "a_c", "aa", "ab", "ab ", "abc", "abd", "b", "it's", "zz"]
RARE_WORDS = [" ", "a\t", "a\\b", "ab\U0010ffff", "é", "éa", "日本語", "\U0010ffff"]
# Without characters below the space: a CHAR is ordered with its padding, and in PostgreSQL without.
SHORT_WORDS = ["", "A", "a", "a b", "a!", "ab", "abc", "b", "zz"]
DAYS = ["1969-12-31", "1970-01-01", "2023-12-31", "2024-01-01", "2024-02-28", "2024-02-29", "2024-03-01"]
CLOCKS = ["00:00:00", "00:00:00.000001", "05:00:00", "12:30:15.25", "23:59:59"]
STAMPS = [f"{day} {clock}" for day in DAYS[:1] + DAYS[3:6] for clock in CLOCKS[:4]]
EXTREME_STAMPS = ["0001-01-01 00:00:00", "9999-12-31 23:59:59.999999"]
INSTANTS = [_utc(2024, 2, 29), _utc(2024, 2, 28, 12, 30, 15, 250_000)]
FOREIGN_STAMPS = ["2024-02-29", "2024-02-29T05:00:00+02", "2023-02-29 00:00", "soon", *INSTANTS]
TYPES = {
    ty.name: ty
    for ty in [
        _integer("SMALLINT", -(2**15), 2**15 - 1),
        _integer("INT", -(2**31), 2**31 - 1),
        _integer("BIGINT", -(2**63), 2**63 - 1),
        _integer("UNSIGNED", 0, 2**63 - 1),
        _decimal("DECIMAL(6, 2)", 6, 2),
        _decimal("DECIMAL(20, 4)", 20, 4),
        _decimal("DECIMAL(30)", 30, 0),
        _float("REAL", [3.4028234663852886e38, 2.0**-126, 2.0**24]),
        _float("DOUBLE PRECISION", [1.7976931348623157e308, 5e-324, 0.1, 2.0**53]),
        Type("TEXT", "text", WORDS, [*RARE_WORDS, "long " * 60], ["ab  ", "5"], [5, True]),
        Type("VARCHAR(5)", "text", WORDS, RARE_WORDS, ["abcdef", "abc    "], [5]),
        Type("CHAR(3)", "char", SHORT_WORDS, ["é", "日本語"], ["a ", "abc  ", "abcd"], [5]),
        Type("BOOLEAN", "boolean", [False, True], [], ["t", "false", "x"], [1]),
        Type("BYTEA", "bytes", BYTES, [b"\xff" * 40], ["\\x61", "ab", "\\x6"], [5]),
        Type("UUID", "uuid", [uuid.UUID(int=n * 2**124 + n) for n in range(2, 8)], UUIDS, ["x", UUIDS[1].hex], [5]),
        Type("DATE", "date", DAYS, ["0001-01-01", "9999-12-31"], ["2024/2/29", "2023-02-29", "soon", *INSTANTS], [5]),
        Type("TIME", "time", CLOCKS, ["23:59:59.999999"], ["05:00", "25:00:00", "noon"], [5]),
        Type("TIMESTAMP", "timestamp", STAMPS, EXTREME_STAMPS, FOREIGN_STAMPS, [5]),
        Type("TIMESTAMPTZ", "timestamp", STAMPS, EXTREME_STAMPS, FOREIGN_STAMPS, [5]),
        Type("JSON", "json", JSONS, [], ["{", "[1,]"]),
    ]
}


def _day(number):
    return datetime.date(2024, 1, 1) + datetime.timedelta(number)


# The kinds of keys: the types that hold them, the narrowest last, and a function from a random source and a row number
# to a key. The same key has different types in different tables, which must not break joins or co-location.
KEYS = [
    (["INT", "INT", "BIGINT", "SMALLINT"], lambda _, n: n - 5),
    (["BIGINT", "UNSIGNED"], lambda _, n: n),
    (["BIGINT", "INT"], lambda random, _: random.randrange(-(2**30), 2**30)),
    (["BIGINT"], lambda random, _: random.randrange(-(2**62), 2**62)),
    (["TEXT", "VARCHAR(5)"], lambda random, _: "".join(random.choices("abcB_", k=random.randint(1, 4)))),
    (["CHAR(3)"], lambda random, _: "".join(random.choices("abcdzB!", k=random.randint(1, 3)))),
    (["UUID"], lambda random, _: uuid.UUID(int=random.getrandbits(128))),
    (["DATE"], lambda _, n: str(_day(n - 20))),
    (["TIMESTAMP", "TIMESTAMPTZ"], lambda _, n: f"{_day(n // 4)} {CLOCKS[n % 4]}"),
    (["DECIMAL(20, 4)", "DECIMAL(6, 2)"], lambda _, n: Decimal(25 * n - 200).scaleb(-2)),
]

# The name, shared columns, primary key, sharding key (None for a global table) and largest size of each table.
LAYOUTS = [
    ("parent", "k g n", "k", "k", 100),
    # Co-located with `parent`.
    ("child", "k g id n", "k g", "k", 300),
    # Co-located too, but the sharding key is not a prefix of the primary key.
    ("suffix", "g k n", "g k", "k", 150),
    # Not co-located with the others.
    ("other", "id k g n", "id", "id", 100),
    ("pair", "n g id", "g id", "g id", 100),
    ("everywhere", "g id k n", "g", None, 20),
]


@dataclass(eq=False)
class Column:
    name: str
    type: Type
    # In ascending order.
    values: list
    # Whether arithmetic and functions are safe on all its values.
    is_ordinary: bool
    is_nullable: bool = True
    default: object = None

    @property
    def family(self):
        return self.type.family

    def draw(self, random):
        return None if self.is_nullable and random.random() < NULL_SHARE else random.choice(self.values)

    def definition(self):
        default = "" if self.default is None else f" DEFAULT {literal(self.default)}"
        return f"{self.name} {self.type.name}{'' if self.is_nullable else ' NOT NULL'}{default}"


def names(columns):
    return ", ".join(column.name for column in columns)


def _ascending(values):
    return sorted(set(values), key=lambda value: (value != value, value))


class Table:
    def __init__(self, random, layout, columns):
        self.name, _, key, sharding_key, rows_max = layout
        self.columns = columns
        self.by_name = {column.name: column for column in columns}
        self.key = [self.by_name[name] for name in key.split()]
        self.sharding_key = [self.by_name[name] for name in (sharding_key or "").split()]
        for column in self.key:
            column.is_nullable = False
        # PostgreSQL cannot compare JSON.
        self.comparable = [column for column in columns if column.family != "json"]
        self._choose_indexes(random)
        self.rows = self._rows(random, random.randint(rows_max // 3, rows_max))

    def _choose_indexes(self, random):
        others = [column for column in self.comparable if column not in self.key]
        self.indexes = [[column] for column in random.sample(others, 2)]
        self.indexes.append(random.sample(self.comparable, random.choice([2, 2, 3])))
        if random.random() < 0.5:
            self.indexes.append(self.key[-1:] if len(self.key) > 1 else self.key)
        self.unique = []
        if random.random() < 0.4:
            self.unique = [*self.sharding_key, *random.sample(others, 1 if self.sharding_key else 2)]
            random.shuffle(self.unique)
            self.indexes.append(self.unique)
        for index in self.indexes:
            for column in index:
                # An index rejects NaN.
                column.values = [value for value in column.values if value == value]

    def _rows(self, random, count):
        """Up to `count` rows, without those that would violate a unique key."""
        rows, taken = [], set()
        for _ in range(count):
            row = {column: column.draw(random) for column in self.columns}
            keys = [(at, *(row[column] for column in key)) for at, key in enumerate([self.key, self.unique]) if key]
            keys = [key for key in keys if None not in key]
            if taken.isdisjoint(keys):
                taken.update(keys)
                rows.append(row)
        return rows

    def definitions(self):
        columns = ", ".join(column.definition() for column in self.columns)
        placement = f"BY ({names(self.sharding_key)})" if self.sharding_key else "GLOBALLY"
        yield f"CREATE TABLE {self.name} ({columns}, PRIMARY KEY ({names(self.key)})) DISTRIBUTED {placement}"
        for at, index in enumerate(self.indexes):
            unique = "UNIQUE " if index is self.unique else ""
            yield f"CREATE {unique}INDEX {self.name}_{at} ON {self.name} ({names(index)})"

    def insert(self):
        """The statement that loads the initial rows."""

        def stored(value):
            # Quoted, so that the statement needs no casts.
            return literal(repr(value) if isinstance(value, float) else value)

        rows = ", ".join(f"({', '.join(map(stored, row.values()))})" for row in self.rows)
        return f"INSERT INTO {self.name} VALUES {rows}"


def _key(random, count):
    types, make = random.choice(KEYS)
    values = [make(random, n) for n in range(count)]
    if random.random() < EXTREME_SHARE:
        values += TYPES[types[-1]].extreme
    return types, _ascending(values)


def _column(random, name, ty):
    is_ordinary = random.random() > EXTREME_SHARE
    values = _ascending(ty.ordinary + ([] if is_ordinary else ty.extreme))
    default = random.choice(ty.ordinary) if random.random() < 0.3 else None
    return Column(name, ty, values, is_ordinary, random.random() < 0.8, default)


def tables(random):
    """The tables of one schema. Together they have a column of every type."""
    small = ["SMALLINT", "INT", "BIGINT"]
    shared = {
        "k": _key(random, 90),
        "id": _key(random, 90),
        "g": (small, list(range(20))),
        "n": (small, list(range(10))),
    }
    types = random.sample(list(TYPES.values()), len(TYPES))
    made = []
    for at, layout in enumerate(LAYOUTS):
        columns = []
        for name in layout[1].split():
            key_types, values = shared[name]
            columns.append(Column(name, TYPES[random.choice(key_types)], values, is_ordinary=name in ("g", "n")))
        columns += [_column(random, f"c{n}", ty) for n, ty in enumerate(types[at :: len(LAYOUTS)])]
        if random.random() < 0.5:
            random.shuffle(columns)
        made.append(Table(random, layout, columns))
    return made
