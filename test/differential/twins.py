"""Two tables of one random definition: `picodata.crud` is asked of the first, SQL of the second."""

import json
import random
import uuid
from dataclasses import dataclass
from decimal import Decimal

import engines
from values import KINDS, STRANGERS, STRUCTURES, pick

# The third takes rows to see whether their values fit.
CRUD, SQL, PROBE = "by_crud", "by_sql", "by_none"
DEFAULTS = {
    "INT": "5",
    "TEXT": "'ab'",
    "DECIMAL(6, 2)": "4.60",
    "DOUBLE": "0.1",
    "DATE": "'2024-02-29'",
    "BOOLEAN": "TRUE",
}
TYPES = list(KINDS)
# JSON stands in no index.
KEY_TYPES = [ty for ty in TYPES if ty != "JSON"]
WHOLE = ["SMALLINT", "INT", "BIGINT", "UNSIGNED"]


@dataclass
class Column:
    name: str
    type: str
    nullable: bool
    default: str | None = None

    def __post_init__(self):
        self.kind = KINDS[self.type]

    def is_whole(self):
        return self.type in WHOLE

    def is_summable(self):
        return self.kind.is_number and self.type != "BOOLEAN" or self.type.startswith("DECIMAL")

    def definition(self):
        default = f" DEFAULT {self.default}" if self.default else ""
        return f"{self.name} {self.type}{'' if self.nullable else ' NOT NULL'}{default}"


@dataclass
class Index:
    name: str
    columns: list
    unique: bool = False


class Twins:
    """`number` decides about the type of the first column of the key, so that each has its turn."""

    def __init__(self, chance, number):
        self.random = chance
        # At least one column is not in the key.
        width = chance.randint(4, 6)
        types = [chance.choice(TYPES) for _ in range(width)]
        self.key = chance.sample(range(width), chance.choice([1, 1, 1, 2, 2, 3]))
        for at in self.key:
            types[at] = chance.choice(KEY_TYPES)
        types[self.key[0]] = KEY_TYPES[number % len(KEY_TYPES)]
        self.columns = [self._column(at, ty) for at, ty in enumerate(types)]
        self.is_global = chance.random() < 0.1
        self.sharding = chance.sample(self.key, chance.randint(1, len(self.key)))
        self.indexes = [self._index(f"i{at}") for at in range(chance.choice([0, 1, 1, 2]))]
        self.engine = chance.choice(["memtx", "memtx", "memtx", "vinyl"]) if not self.is_global else "memtx"
        # The rows of the second table, as they were when last compared.
        self.rows = []

    def _column(self, at, ty):
        default = DEFAULTS.get(ty) if self.random.random() < 0.4 else None
        return Column(f"c{at}", ty, at not in self.key and self.random.random() < 0.7, default)

    def _index(self, name):
        takes = [at for at, column in enumerate(self.columns) if column.type != "JSON"]
        columns = self.random.sample(takes, min(len(takes), self.random.choice([1, 1, 2])))
        unique = self.random.random() < 0.4
        if unique and not self.is_global:
            columns += [column for column in self.sharding if column not in columns]
        return Index(name, columns, unique)

    def names(self, columns):
        return ", ".join(self.columns[column].name for column in columns)

    def is_indexed(self, column):
        return any(self.columns.index(column) in columns for columns in [self.key, *(i.columns for i in self.indexes)])

    def index_beginning_with(self, column):
        """The columns of the index that a condition on this column picks."""
        everyone = [self.key, *(index.columns for index in self.indexes)]
        return next((columns for columns in everyone if columns[0] == column), None)

    def setup(self):
        clause = "GLOBALLY" if self.is_global else f"BY ({self.names(self.sharding)})"
        columns = ", ".join(column.definition() for column in self.columns)
        columns = f"{columns}, PRIMARY KEY ({self.names(self.key)})"
        for table in (CRUD, SQL):
            yield f"CREATE TABLE {table} ({columns}) USING {self.engine} DISTRIBUTED {clause}"
            for index in self.indexes:
                unique = "UNIQUE " if index.unique else ""
                yield f"CREATE {unique}INDEX {table}_{index.name} ON {table} ({self.names(index.columns)})"
        yield f"CREATE TABLE {PROBE} ({columns})"
        for index in self.indexes:
            yield f"CREATE INDEX {PROBE}_{index.name} ON {PROBE} ({self.names(index.columns)})"

    # Values

    def written(self, column):
        """A value for a column, mostly one that it takes."""
        chance = self.random.random()
        if chance < (0.2 if column.nullable else 0.01):
            return None
        if chance < 0.95:
            return self.held(column)
        if column.type == "JSON" and chance < 0.98:
            return self.random.choice(STRUCTURES)
        return pick(self.random, column.kind.near if chance < 0.99 else STRANGERS)

    def searched(self, column, null=0.1):
        """A value that a column is compared with."""
        chance = self.random.random()
        if chance < null:
            return None
        if chance < 0.5 and self.rows:
            return self.random.choice(self.rows)[self.columns.index(column)]
        return pick(
            self.random, column.kind.holds if chance < 0.7 else column.kind.near if chance < 0.97 else STRANGERS
        )

    def held(self, column):
        if column.nullable and self.random.random() < 0.2:
            return None
        value = pick(self.random, column.kind.holds)
        # An index does not take NaN.
        return 1 if value != value and self.is_indexed(column) else value

    def whole_row(self):
        """A row without nulls, always the same."""
        values = [pick(random.Random(0), column.kind.holds) for column in self.columns]
        return [1 if value != value else value for value in values]

    def held_row(self):
        """Values that their columns take."""
        return [self.held(column) for column in self.columns]

    def row(self):
        """Values for all columns, now and then for fewer."""
        row = [self.written(column) for column in self.columns]
        return row[: self.random.randint(1, len(row))] if self.random.random() < 0.1 else row

    def searched_key(self):
        """A primary key, mostly of a row that is there or close to one."""
        key = [self.searched(self.columns[at], 0.01) for at in self.key]
        if self.rows and self.random.random() < 0.8:
            row = self.random.choice(self.rows)
            key = [row[at] if self.random.random() < 0.85 else value for at, value in zip(self.key, key, strict=True)]
        return key


def _is_json(text):
    try:
        json.loads(text, parse_constant=int)
    except ValueError:
        return False
    return True


def addend(column, text):
    """The number that a text stands for when it is added to a column: it keeps all its digits."""
    read = int if column.is_whole() else Decimal if column.type.startswith("DECIMAL") else float
    try:
        return read(text)
    except (ValueError, ArithmeticError):
        raise engines.Refused("only numbers are added") from None


def parameter(column, value):
    """The value as a parameter of the statement that means the same.

    Raises `Refused` where `crud` takes less than SQL (docs/crud.md): bytes and UUIDs are nothing else, and what is
    compared with a JSON column is JSON.
    """
    if column.type == "JSON" and isinstance(value, str) and not _is_json(value):
        raise engines.Refused("no JSON")
    if (
        isinstance(value, bytes)
        and column.type != "VARBINARY"
        or isinstance(value, uuid.UUID)
        and column.type != "UUID"
    ):
        raise engines.Refused("bytes are no text, and a UUID is neither")
    if column.type == "VARBINARY" and isinstance(value, str):
        return value.encode()
    if column.is_whole() and isinstance(value, float) and 2**53 <= abs(value) < 1e38:
        # SQL compares integers with doubles as doubles, which do not tell these from their neighbours.
        return Decimal(int(value))
    return json.dumps(value, ensure_ascii=False, separators=(",", ":")) if isinstance(value, (list, dict)) else value
