"""Random requests to `picodata.crud`, each with the SQL that means the same.

A request is two functions. The first is given `crud(function, *arguments)` and asks the first of two equal tables, the
second `sql(text, *parameters)` and asks the other. Both return the same or raise `Refused`; SQL may also return how
many rows there are, or an `Ordered`.
"""

from collections import Counter
from decimal import Decimal

import engines
from twins import CRUD, PROBE, SQL, addend, parameter

# A search is many requests.
FUNCTIONS = {
    "get": 18,
    "write": 20,
    "update": 20,
    "upsert": 3,
    "delete": 10,
    "search": 8,
    "border": 2,
    "many": 3,
    "whole": 2,
}
OPERATORS = ["=", "==", "<", "<=", ">", ">="]
BITS = {"&": "&", "|": "|", "^": "#"}
MASKS = [0, 1, 5, 255, 2**31, 2**63 - 1]
# Ways to say that a column has a value: by the key's own path, and now and then by the engine, which takes its time.
EQUALITIES = ["{0} = {1}"] * 14 + ["NOT {0} <> {1}", "{0} BETWEEN {1} AND {1}"]


def plain(answer):
    """A result in a form in which equal values are equal and others are not: 1 is not 1.0, and NaN is itself."""
    return tuple(map(plain, answer)) if isinstance(answer, (list, tuple)) else repr(answer)


def exact(column, value):
    """A double for a DECIMAL column as the decimal that it spells: beside one SQL would make doubles of decimals."""
    is_spelled = isinstance(value, float) and (value == 0 or 1e-9 <= abs(value) <= 1e17)
    return Decimal(repr(value + 0.0)) if is_spelled and column.type.startswith("DECIMAL") else value


class Ordered:
    """Rows in the order of some columns. Those that are equal in these come in any order."""

    def __init__(self, rows, columns):
        self.rows, self.columns = rows, columns

    def agrees(self, answers):
        """`answers` has counts, and pairs of rows and how many of them were wanted."""
        everything = list(map(plain, self.rows))

        def keys(rows):
            return [[row[at] for at in self.columns] for row in rows]

        for answer in answers:
            if isinstance(answer, int):
                is_same = answer == len(everything)
            else:
                rows, most = list(map(plain, answer[0])), answer[1]
                is_same = keys(rows) == keys(everything[:most]) and not Counter(rows) - Counter(everything)
            if not is_same:
                return False
        return True


class Words:
    """A condition or an assignment in the making, with its parameters."""

    def __init__(self, columns, values):
        # `values` are noted with their columns for all words of a request.
        self.columns, self.values, self.parameters = columns, values, []

    def value(self, at, value):
        self.values.append((at, value))
        self.parameters.append(parameter(self.columns[at], value))
        return f"${len(self.parameters)}"

    def compare(self, operator, at, value):
        """A comparison in which null is less than everything (docs/crud.md)."""
        name = self.columns[at].name
        if value is None:
            return {"=": f"{name} IS NULL", "<": "FALSE", ">": f"{name} IS NOT NULL"}[operator]
        text = f"{name} {operator} {self.value(at, value)}"
        return f"({text} OR {name} IS NULL)" if operator == "<" else text

    def in_turn(self, operator, columns, values):
        """Columns compared with values as the letters of words in a dictionary are."""
        parts = []
        pairs = list(zip(columns, values, strict=False))
        if operator[0] != "=":
            for count in range(len(pairs)):
                equal = [self.compare("=", *pair) for pair in pairs[:count]]
                parts.append(" AND ".join([*equal, self.compare(operator[0], *pairs[count])]))
        if "=" in operator:
            parts.append(" AND ".join(self.compare("=", *pair) for pair in pairs))
        return "(" + " OR ".join(f"({part})" for part in parts) + ")"


class Requests:
    def __init__(self, random, twins):
        self.random, self.twins = random, twins
        # What SQL may not have looked at in the request at hand: values with their columns, and statements.
        self.values, self.doubt = [], None

    def next(self):
        """What asks `crud`, and what asks SQL."""
        self.values.clear()
        self.doubt = None
        name = self.random.choices(list(FUNCTIONS), FUNCTIONS.values())[0]
        return getattr(self, f"_{name}")()

    def fill(self):
        """Requests that write some rows to begin with. Of those in one request a global table takes all or none."""
        rows = [self.twins.held_row() for _ in range(self.random.randint(1, 40))]
        if self.twins.is_global:
            return [self._row(row, "replace") for row in rows[:10]]
        return [self._rows(rows, "replace", False)]

    def is_refused_when_looked_at(self, sql):
        """Whether SQL, which leaves out what decides nothing, refuses some of the request when it has to look at it."""
        try:
            for at, value in list(self.values):
                sql(f"SELECT {self.twins.columns[at].name} = $1 FROM {SQL}", value)
            if self.doubt:
                self.doubt(sql)
        except engines.Refused:
            return True
        return False

    # What requests have in common

    def _words(self):
        return Words(self.twins.columns, self.values)

    def _fields(self):
        """Columns to return, as options and as a clause. Mostly SQL says only how many there are, which is quicker."""
        if self.random.random() < 0.9:
            return {}, self.random.choice(["", "", "", " RETURNING *"])
        columns = self.random.choices(self.twins.columns, k=self.random.randint(1, 3))
        names = list(dict.fromkeys(column.name for column in columns))
        return {"fields": names}, f" RETURNING {', '.join(names)}"

    def _key(self):
        """A key as `crud` takes it, and what makes the condition that means it."""
        key = self.twins.searched_key()
        if self.random.random() < 0.02:
            key = self.random.choice([key[:-1], [*key, 1]])
        form = self.random.choice(EQUALITIES)

        def condition(words):
            if len(key) != len(self.twins.key) or None in key:
                raise engines.Refused("a key has a value for each of its columns")
            pairs = zip(self.twins.key, key, strict=True)
            return " AND ".join(form.format(words.columns[at].name, words.value(at, value)) for at, value in pairs)

        is_bare = len(key) == 1 and self.random.random() < 0.5
        return key[0] if is_bare else key, condition

    def _get(self):
        key, condition = self._key()
        options, returning = self._fields()
        shown = returning.removeprefix(" RETURNING ") or "*"

        def mean(sql):
            words = self._words()
            return sql(f"SELECT {shown} FROM {SQL} WHERE {condition(words)}", *words.parameters)

        return lambda crud: crud("get", CRUD, key, options)["rows"], mean

    def _delete(self):
        key, condition = self._key()
        options, returning = self._fields()

        def mean(sql):
            words = self._words()
            return sql(f"DELETE FROM {SQL} WHERE {condition(words)}{returning}", *words.parameters)

        return lambda crud: crud("delete", CRUD, key, options)["rows"], mean

    # One row

    def _form(self, row):
        """A row as it is or as an object, and whether it is one."""
        if self.random.random() < 0.7:
            return row, False
        pairs = [(column.name, value) for column, value in zip(self.twins.columns, row, strict=False)]
        return dict(self.random.sample(pairs, len(pairs))), True

    def _insert(self, words, row, verb="insert", table=SQL):
        values = ", ".join(words.value(at, value) for at, value in enumerate(row))
        conflict = " ON CONFLICT DO REPLACE" if verb == "replace" else ""
        return f"INSERT INTO {table} ({self.twins.names(range(len(row)))}) VALUES ({values}){conflict}"

    def _write(self):
        return self._row(self.twins.row(), self.random.choice(["insert", "replace"]))

    def _row(self, row, verb):
        given, is_object = self._form(row)
        options, returning = self._fields()

        def mean(sql):
            words = self._words()
            return sql(f"{self._insert(words, row, verb)}{returning}", *words.parameters)

        function = f"{verb}_object" if is_object else verb
        return lambda crud: crud(function, CRUD, given, options)["rows"], mean

    def _operations(self, is_upsert=False):
        """Operations on different columns: (operator, column, argument)."""
        chance = self.random
        is_wrong = not is_upsert and chance.random() < 0.02
        others = [at for at in range(len(self.twins.columns)) if at not in self.twins.key or is_wrong]
        operations = []
        for at in chance.sample(others, min(len(others), chance.choice([1, 1, 1, 2, 3]))):
            column = self.twins.columns[at]
            # An upsert looks at its operations beforehand, SQL when the row is there: so these fit.
            argument = self.twins.held(column) if is_upsert else self.twins.written(column)
            operator = "="
            if column.is_summable() and not (is_upsert and (column.nullable or argument is None)):
                has_bits = column.type == "UNSIGNED" or column.is_whole() and not is_upsert
                operator = chance.choice("==+++---&|^" if has_bits else "==+++---")
            if operator in BITS:
                argument = chance.choice(MASKS if is_upsert else [*MASKS, 2**63, 2**64 - 1, -1, 4.5])
            operations.append((operator, at, argument))
        return operations

    def _given(self, operations):
        """Columns go by their names or numbers."""
        width = len(self.twins.columns)
        naming = self.random.choice([lambda at: self.twins.columns[at].name, lambda at: at + 1, lambda at: at - width])
        return [[operator, naming(at), argument] for operator, at, argument in operations]

    def _assignments(self, words, operations, old=""):
        parts = []
        for operator, at, argument in operations:
            name = self.twins.columns[at].name
            if operator != "=" and isinstance(argument, str):
                argument = addend(self.twins.columns[at], argument)
            if operator != "=" and (argument is None or isinstance(argument, bool)):
                raise engines.Refused("only numbers are added")
            if operator in BITS and not (isinstance(argument, int) and argument >= 0):
                raise engines.Refused("a mask is a whole number that is not negative")
            before = "" if operator == "=" else f"{old}{name} {BITS.get(operator, operator)} "
            shown = words.value(at, exact(self.twins.columns[at], argument) if before else argument)
            if before and self.twins.columns[at].is_whole():
                # What is added to a column of integers is rounded first.
                shown = f"CAST({shown} AS BIGINT)"
            parts.append(f"{name} = {before}{shown}")
        return ", ".join(parts)

    def _update(self):
        key, condition = self._key()
        operations = self._operations()
        given = self._given(operations)
        options, returning = self._fields()

        def mean(sql):
            if any(at in self.twins.key for _, at, _ in operations):
                raise engines.Refused("only SQL gives rows other keys")
            words = self._words()
            assignments = self._assignments(words, operations)
            summed = [self.twins.columns[at].name for operator, at, _ in operations if operator != "="]
            if summed:
                old = self._words()
                rows = sql(f"SELECT {', '.join(summed)} FROM {SQL} WHERE {condition(old)}", *old.parameters)
                if rows and None in rows[0]:
                    raise engines.Refused("nothing is added to null")
                if rows and self._has_negative_bits(operations, rows[0]):
                    raise engines.Refused("bits are those of numbers that are not negative")
            self.doubt = lambda sql: self._look_at_assignments(sql, operations)
            return sql(f"UPDATE {SQL} SET {assignments} WHERE {condition(words)}{returning}", *words.parameters)

        return lambda crud: crud("update", CRUD, key, given, options)["rows"], mean

    @staticmethod
    def _has_negative_bits(operations, row):
        operators = [operator for operator, _, _ in operations if operator != "="]
        return any(operator in BITS and value < 0 for operator, value in zip(operators, row, strict=True))

    def _look_at_assignments(self, sql, operations):
        """Makes them in another table that has a row."""
        words = self._words()
        sql(self._insert(words, self.twins.whole_row(), "replace", PROBE), *words.parameters)
        words = self._words()
        sql(f"UPDATE {PROBE} SET {self._assignments(words, operations)}", *words.parameters)

    def _mean_upsert(self, sql, row, operations):
        words = self._words()
        insert, key = self._insert(words, row), self.twins.names(self.twins.key)
        assignments = self._assignments(words, operations, f"{SQL}.")
        sql(f"{insert} ON CONFLICT ({key}) DO UPDATE SET {assignments}", *words.parameters)

    def _upsert(self):
        row, operations = self.twins.row(), self._operations(is_upsert=True)
        given, is_object = self._form(row)
        arguments = CRUD, given, self._given(operations)
        function = "upsert_object" if is_object else "upsert"

        def mean(sql):
            self._mean_upsert(sql, row, operations)
            return []

        return lambda crud: crud(function, *arguments)["rows"], mean

    # Many rows

    def _many(self):
        if self.twins.is_global:
            return self._whole()
        rows = [self.twins.row() for _ in range(self.random.randint(1, 6))]
        return self._rows(rows, self.random.choice(["insert", "replace", "upsert"]), self.random.random() < 0.3)

    def _rows(self, rows, verb, is_object):
        """Rows of which each is written or not; none is when the values of one do not fit."""
        names = [column.name for column in self.twins.columns]
        given = [dict(zip(names, row, strict=False)) for row in rows] if is_object else rows
        operations = [self._operations(is_upsert=True) for _ in rows]
        if verb == "upsert":
            given = [[row, self._given(some)] for row, some in zip(given, operations, strict=True)]
        function = f"{verb}_object_many" if is_object else f"{verb}_many"

        def ask(crud):
            answer = crud(function, CRUD, given, {"return_errors": True})
            return answer["rows"], [error["row"] for error in answer["errors"]]

        def mean(sql):
            for row in rows:
                words = self._words()
                sql(self._insert(words, row, "replace", PROBE), *words.parameters)
            written, failed = [], []
            for number, row in enumerate(rows, 1):
                try:
                    if verb == "upsert":
                        self._mean_upsert(sql, row, operations[number - 1])
                    else:
                        words = self._words()
                        written += sql(f"{self._insert(words, row, verb)} RETURNING *", *words.parameters)
                except engines.Refused:
                    failed.append(number)
            return written, failed

        return ask, mean

    def _whole(self):
        """Rows of which all or none are written."""
        width = self.random.choice([len(self.twins.columns)] * 9 + [1])
        rows = [self.twins.held_row()[:width] for _ in range(self.random.randint(1, 6))]
        if self.random.random() < 0.2:
            rows[-1] = [self.twins.written(column) for column in self.twins.columns][:width]

        def mean(sql):
            words = self._words()
            columns = self.twins.columns
            values = [
                ", ".join(words.value(at, exact(columns[at], value)) for at, value in enumerate(row)) for row in rows
            ]
            text = f"INSERT INTO {SQL} VALUES ({'), ('.join(values)}) RETURNING *"
            return Ordered(sql(text, *words.parameters), [])

        return lambda crud: [(crud("insert_many", CRUD, rows, is_atomic=True)["rows"], None)], mean

    # Rows that are looked for

    def _search(self):
        """The same conditions in `count` and in several `select`."""
        twins, chance = self.twins, self.random
        given, meant, order = [], [], None
        for _ in range(chance.choice([0, 1, 1, 1, 2, 2, 3])):
            operator, index = chance.choice(OPERATORS), chance.choice([None, None, *twins.indexes, twins.key])
            if index is None:
                at = chance.randrange(len(twins.columns))
                name, columns, ordered = twins.columns[at].name, [at], twins.index_beginning_with(at)
            else:
                name, columns = ("primary", index) if index is twins.key else (f"{CRUD}_{index.name}", index.columns)
                ordered = columns
            values = [twins.searched(twins.columns[at]) for at in columns][: chance.randint(1, len(columns))]
            given.append([operator, name, values[0] if len(values) == 1 and chance.random() < 0.7 else values])
            meant.append((operator.replace("==", "="), columns, values))
            if order is None and ordered is not None:
                order = ordered, operator in ("<", "<=")
        first, place, is_turned = chance.choice([0, 1, 2, 3, 7]), chance.random(), chance.random() < 0.5

        def ask(crud):
            def select(**options):
                return crud("select", CRUD, given, options)["rows"]

            rows = select()
            yield crud("count", CRUD, given)
            yield rows, None
            yield select(first=first), first
            if rows and first and is_turned:
                at = int(place * len(rows))
                yield rows[: max(at - first, 0)] + select(first=-first, after=rows[at]) + rows[at:], None
            elif first:
                pages = page = select(first=first)
                while page and len(pages) <= len(rows):
                    page = select(first=first, after=page[-1])
                    pages = pages + page
                yield pages, None

        def mean(sql):
            words = self._words()
            condition = " AND ".join(words.in_turn(*one) for one in meant) or "TRUE"
            return self._ordered(sql, condition, words.parameters, *(order or (twins.key, False)))

        return lambda crud: list(ask(crud)), mean

    def _ordered(self, sql, condition, parameters, columns, is_descending):
        way = "DESC NULLS LAST" if is_descending else "NULLS FIRST"
        order = ", ".join(f"{self.twins.columns[at].name} {way}" for at in columns)
        return Ordered(sql(f"SELECT * FROM {SQL} WHERE {condition} ORDER BY {order}", *parameters), columns)

    def _border(self):
        index, function = self.random.choice([None, *self.twins.indexes]), self.random.choice(["min", "max"])
        name = f"{CRUD}_{index.name}" if index else self.random.choice([None, "primary", 0])
        columns = index.columns if index else self.twins.key
        return (
            lambda crud: [(crud(function, CRUD, name)["rows"], 1), crud("len", CRUD)],
            lambda sql: self._ordered(sql, "TRUE", [], columns, function == "max"),
        )
