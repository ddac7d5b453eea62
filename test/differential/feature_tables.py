"""The schemas of `features.py`: types, tables with generated columns, indexes, triggers and functions.

Every table has the column `id`, whose values are unique, and `g`, which is `id % 3`. Each unique index has a part that
is computed from one of the columns in `SERIALS`. Those differ in all initial rows, so that the rows can be loaded.
"""

import re
from collections.abc import Callable
from typing import NamedTuple

from feature_expressions import ARRAY_OF, INDEXABLE, KINDS, LABELS, Expressions
from short_tables import literal

ROWS = 20
NULL_SHARE = 0.12
TYPED_CONSTANT = re.compile(r"CAST\(('|TRUE|FALSE|-?\d)")
DOMAINS = {
    "small": "INT DEFAULT 7 CHECK (VALUE BETWEEN -40 AND 2100)",
    "word": "TEXT CHECK (length(VALUE) < 30)",
    "document": "JSONB CHECK (jsonb_typeof(VALUE) = 'object')",
    "numbers": "INT[] CHECK (cardinality(VALUE) < 7)",
    "period": "INTERVAL CHECK (VALUE < '50 years')",
}
# The types of columns, where a kind has others than its own.
COLUMN_TYPES = {
    "int": ["INT", "small"],
    "text": ["TEXT", "word"],
    "object": ["JSONB", "JSONB", "document"],
    "ints": ["INT[]", "INT[]", "numbers"],
    "interval": ["INTERVAL", "INTERVAL", "period"],
    "varbit": ["VARBIT", "VARBIT(8)"],
    "stamp": ["TIMESTAMP(0)", "TIMESTAMP(3)"],
    "instant": ["TIMESTAMPTZ(0)", "TIMESTAMPTZ(2)"],
}


class Serial(NamedTuple):
    kind: str
    # Returns the value for a number.
    value: Callable
    # The expressions that can be keys of a unique index, and functions that return their values for a number.
    keys: dict


def _address(number):
    return f"10.0.{number // 200}.{number % 200}"


SERIALS = {
    "num": Serial("int", int, {"num": int, "(num % 1000)": int}),
    "code": Serial("text", "Code{}".format, {"code": "Code{}".format, "lower(code)": "code{}".format}),
    "peer": Serial("inet", _address, {"peer": _address, "host(peer)": _address}),
    "meta": Serial("object", '{{"k": "v{0}", "a": [{0}]}}'.format, {"(meta ->> 'k')": "v{}".format}),
}
# The values that those keys have in the initial rows.
KEY_VALUES = {
    key: [value(number) for number in range(1, ROWS + 1)] for it in SERIALS.values() for key, value in it.keys.items()
}
# The table that AFTER triggers write.
AUDIT = "CREATE TABLE audit (source TEXT, action TEXT, detail JSONB)"


class Column(NamedTuple):
    name: str
    kind: str
    type_name: str
    clause: str = ""


class Index(NamedTuple):
    # Pairs of an expression and its kind. These and the predicate have unqualified columns.
    keys: list
    predicate: str | None
    is_unique: bool
    # The name of its UNIQUE constraint, if it has one.
    constraint: str | None = None


class Function(NamedTuple):
    name: str
    parameters: list
    result: str
    returns_rows: bool
    definition: str


class Table:
    def __init__(self, random, name):
        self.random, self.name = random, name
        self.placement = random.choice(["BY (id)", "BY (id)", "BY (g)", "BY (g)", "GLOBALLY"])
        self.key = "g, id" if self.placement == "BY (g)" else "id"
        self.serials = random.sample(list(SERIALS), 2)
        # Queries follow PostgreSQL's rules for arrays and intervals only if one of their tables has such a column.
        kinds = [random.choice(list(ARRAY_OF.values())), "interval", *random.choices(list(KINDS), k=6)]
        self.plain = [self._column(f"c{at}", kind) for at, kind in enumerate(kinds)]
        serials = [Column(name, SERIALS[name].kind, KINDS[SERIALS[name].kind].type_name) for name in self.serials]
        self.stored = [Column("id", "int", "INT"), Column("g", "int", "INT"), *serials, *self.plain]
        self.columns = self.stored + [self._generated(f"d{at}") for at in range(random.randint(0, 2))]
        self.indexes = [self._unique_index(serial) for serial in self.serials[: random.randint(0, 2)]]
        in_unique = " ".join(f"{index.keys} {index.predicate}" for index in self.indexes)
        # A write of several rows may set these. With the others, its success would depend on the order of the rows.
        self.free = [column for column in self.plain if column.name not in in_unique]
        self.indexes += [self._index() for _ in range(random.randint(2, 4))]
        self.rows = [self.row(number, number) for number in range(1, ROWS + 1)]
        self.last_id = ROWS
        self.has_triggers = random.random() < 0.3

    def scope(self, qualifier=None, columns=None):
        prefix = f"{qualifier}." if qualifier else ""
        return [(prefix + column.name, column.kind) for column in columns or self.columns]

    def draw(self, column):
        return None if self.random.random() < NULL_SHARE else self.random.choice(KINDS[column.kind].values)

    def row(self, row_id, number):
        """The values of the stored columns. Those in `SERIALS` are made from `number`."""
        serials = [SERIALS[name].value(number) for name in self.serials]
        return [row_id, row_id % 3, *serials, *map(self.draw, self.plain)]

    def _column(self, name, kind):
        type_name = self.random.choice(COLUMN_TYPES.get(kind, [KINDS[kind].type_name]))
        default = f" DEFAULT {literal(self.random.choice(KINDS[kind].values))}"
        return Column(name, kind, type_name, default if self.random.random() < 0.3 else "")

    def _immutable(self, columns):
        return Expressions(self.random, self.scope(columns=columns), excluded="~")

    def _computed(self, columns, kinds):
        """An expression that reads one of the columns, and its kind. It can cast only to an enum of the table."""
        made, has_enum = self._immutable(columns), any("mood" in column.kind for column in self.stored)
        while True:
            kind = made.kind(kinds)
            text = made.computed(kind)
            if made.reads(text) and (has_enum or "mood" not in text):
                return text, kind

    def _generated(self, name):
        text, kind = self._computed(self.stored, KINDS)
        # PostgreSQL folds the constants of this expression before they have collations, and then cannot compare them.
        while TYPED_CONSTANT.search(text):
            text, kind = self._computed(self.stored, KINDS)
        types = [ty for ty in COLUMN_TYPES.get(kind, [KINDS[kind].type_name]) if ty not in DOMAINS]
        return Column(name, kind, self.random.choice(types), f" GENERATED ALWAYS AS ({text}) STORED")

    def _key(self, columns):
        plain = [(column.name, column.kind) for column in columns if column.kind in INDEXABLE]
        if plain and self.random.random() < 0.55:
            return self.random.choice(plain)
        text, kind = self._computed(columns, INDEXABLE)
        return f"({text})", kind

    def _predicate(self, columns):
        column, pick = self.random.choice(columns), self.random.random()
        if pick < 0.5:
            return None
        if pick < 0.6:
            return f"{column.name} IS NOT NULL"
        if pick < 0.75:
            return self._immutable(columns).fill(f"{column.name} IN (#{column.kind}, #{column.kind}, #{column.kind})")
        tests = [self._computed(columns, ["bool"])[0] for _ in range(self.random.choice([1, 2, 2]))]
        return f"({self.random.choice([' OR ', ' OR ', ' OR ', ' AND ']).join(tests)})"

    def _index(self):
        columns = self.columns[1:]
        keys = dict(self._key(columns) for _ in range(self.random.choice([1, 1, 2, 3])))
        return Index(list(keys.items()), self._predicate(columns), is_unique=False)

    def _unique_index(self, serial):
        key, columns = self.random.choice(list(SERIALS[serial].keys)), self.plain[:3]
        keys = [(key, SERIALS[serial].kind if key == serial or serial == "num" else "text")]
        if self.random.random() < 0.3:
            keys.append(self._key(columns))
        if self.random.random() < 0.4:
            keys.insert(0, ("g", "int"))
        if all(text.isidentifier() for text, _ in keys) and self.random.random() < 0.6:
            return Index(keys, None, is_unique=True, constraint=f"{self.name}_{serial}_unique")
        return Index(keys, self._predicate(columns), is_unique=True)

    def _index_definition(self, index):
        directions = ["", "", "", " DESC", " DESC NULLS LAST", " NULLS FIRST"]
        classes = {"text": ["", "", " text_pattern_ops"]}
        pick = self.random.choice
        keys = ", ".join(text + pick(classes.get(kind, [""])) + pick(directions) for text, kind in index.keys)
        include = f" INCLUDE ({pick(self.columns).name})" if self.random.random() < 0.3 else ""
        where = f" WHERE {index.predicate}" if index.predicate else ""
        return f"CREATE {'UNIQUE ' * index.is_unique}INDEX ON {self.name} ({keys}){include}{where}"

    def load(self):
        rows = ", ".join(f"({', '.join(map(literal, row))})" for row in self.rows)
        return f"INSERT INTO {self.name} ({', '.join(column.name for column in self.stored)}) VALUES {rows}"

    def setup(self):
        """The statements that create and fill the table. Some indexes are built from its rows."""
        parts = [f"{column.name} {column.type_name}{column.clause}" for column in self.columns]
        parts.append(f"PRIMARY KEY ({self.key})")
        before, after = [], []
        for index in self.indexes:
            if index.constraint:
                parts.append(f"CONSTRAINT {index.constraint} UNIQUE ({', '.join(text for text, _ in index.keys)})")
                continue
            # docs/indexes.md: a global table with rows needs more steps for a unique one.
            is_early = (index.is_unique and self.placement == "GLOBALLY") or self.random.random() < 0.5
            (before if is_early else after).append(self._index_definition(index))
        creation = f"CREATE TABLE {self.name} ({', '.join(parts)}) DISTRIBUTED {self.placement}"
        return [creation, *before, self.load(), *after, *(self._triggers() if self.has_triggers else [])]

    def _triggers(self):
        pick, name = self.random.choice, self.name
        # Domains are checked after BEFORE triggers, so these do not set such columns, and skip only deletions.
        new = Expressions(self.random, self.scope("NEW", self.stored), excluded="!")
        old = Expressions(self.random, self.scope("OLD"), excluded="!")
        columns = [column for column in self.free if column.type_name not in DOMAINS]
        changes = "".join(f"NEW.{column.name} := {new.computed(column.kind)}; " for column in columns[-2:]) or "NULL; "
        watched = pick(self.columns).name
        audit = "INSERT INTO audit SELECT TG_TABLE_NAME, TG_OP,"
        triggers = [
            (
                f"BEFORE {pick(['INSERT', 'UPDATE', 'INSERT OR UPDATE'])} ON {name} FOR EACH ROW",
                f"IF ({new.condition()}) THEN {changes}END IF; RETURN NEW;",
            ),
            (f"BEFORE DELETE ON {name} FOR EACH ROW WHEN ({old.condition()})", "RETURN NULL;"),
            (
                f"AFTER UPDATE ON {name} FOR EACH ROW WHEN (OLD.{watched} IS DISTINCT FROM NEW.{watched})",
                f"{audit} jsonb_build_array(NEW.id, OLD.{watched}, NEW.{watched}); RETURN NULL;",
            ),
            (
                f"AFTER INSERT OR DELETE ON {name} FOR EACH ROW",
                f"{audit} coalesce(to_jsonb(NEW), to_jsonb(OLD)); RETURN NULL;",
            ),
            (
                f"AFTER UPDATE ON {name} REFERENCING NEW TABLE AS changed FOR EACH STATEMENT",
                f"{audit} jsonb_agg({watched} ORDER BY id) FROM changed HAVING count(*) > 0; RETURN NULL;",
            ),
        ]
        for at, (event, body) in enumerate(self.random.sample(triggers, 3)):
            yield f"CREATE FUNCTION {name}_f{at}() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN {body} END $$"
            yield f"CREATE TRIGGER {name}_t{at} {event} EXECUTE FUNCTION {name}_f{at}()"


def function(random, name):
    """A PL/pgSQL function with a loop over an array, a variable and a condition."""
    element = random.choice(list(ARRAY_OF))
    parameters, result = [ARRAY_OF[element], random.choice(list(KINDS))], random.choice(list(KINDS))
    returns_rows = random.random() < 0.4
    scope = [("items", parameters[0]), ("other", parameters[1]), ("item", element), ("total", result)]
    # An interval that is multiplied in each iteration would soon pass the limit in docs/types.md.
    made = Expressions(random, scope[:-1] if result == "interval" else scope, excluded="!")
    types = [KINDS[kind].type_name for _, kind in scope]
    step, end = ("RETURN NEXT total; ", "") if returns_rows else ("", f"RETURN {made.value(result)}; ")
    body = (
        f"DECLARE item {types[2]}; total {types[3]} := {made.constant(result)}; BEGIN "
        f"IF items IS NOT NULL THEN FOREACH item IN ARRAY items LOOP CONTINUE WHEN {made.condition()}; "
        f"total := {made.computed(result)}; {step}END LOOP; END IF; {end}END"
    )
    head = f"{name}(items {types[0]}, other {types[1]}) RETURNS {'SETOF ' * returns_rows}{types[3]}"
    return Function(name, parameters, result, returns_rows, f"CREATE FUNCTION {head} LANGUAGE plpgsql AS $$ {body} $$")


def type_definitions():
    """One label is added later, so that the order of the labels is not that of their creation."""
    first, second, *others = map(literal, LABELS)
    yield f"CREATE TYPE mood AS ENUM ({', '.join([first, *others])})"
    yield f"ALTER TYPE mood ADD VALUE {second} AFTER {first}"
    yield from (f"CREATE DOMAIN {name} AS {definition}" for name, definition in DOMAINS.items())
