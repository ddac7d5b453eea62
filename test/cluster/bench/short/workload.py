"""The tables and statements of the benchmark. Both databases create and fill the tables with the same SQL."""

import dataclasses
import random
import re

CUSTOMERS, ORDERS_EACH, LINES_EACH = 10_000, 10, 3
SMALL_CUSTOMERS = 100
SBTEST_ROWS, SBTEST_RANGE = 100_000, 100
FEW_ROWS, MANY_ROWS = 10_000, 1_000_000
PAGE = 20
# A scale divisor leaves at least this many rows, so that pages and ranges stay full.
ROWS_MIN = 200
# Multiplying by a prime shuffles the numbers below a row count.
PRIME = 7919


@dataclasses.dataclass(frozen=True)
class Table:
    """`select` computes row number `n`, which counts from 0. Each of `indexes` is a column. `routines` are
    created after the rows."""

    name: str
    definition: str
    rows: int
    select: str
    indexes: tuple[str, ...] = ()
    routines: tuple[str, ...] = ()


@dataclasses.dataclass(frozen=True)
class Statement:
    """`values` and `{unique}` in the text are described in test/bench/src/statement.rs. For a write, `effect` is a
    query that shows what it changed."""

    name: str
    text: str
    values: tuple[int | str, ...] = ()
    effect: str | None = None
    counts_in_mean: bool = True

    def reads(self, table):
        return re.search(rf"\b(FROM|JOIN|UPDATE) {table.name}\b|SELECT {table.name}_\w+\(", self.text) is not None

    def example(self):
        """Returns the text and values of one request, the same at each call."""
        numbers, values = random.Random(self.name), []
        for value in self.values:
            values.append(numbers.randrange(value) if isinstance(value, int) else values[-1] + int(value))
        return self.text.replace("{unique}", "example"), values


class Workload:
    """Tables and statements with all row counts divided by `divisor`."""

    def __init__(self, divisor):
        self.customers, self.sbtest_rows, self.few_rows, self.many_rows = (
            max(rows // divisor, ROWS_MIN) for rows in (CUSTOMERS, SBTEST_ROWS, FEW_ROWS, MANY_ROWS)
        )

    def tables(self):
        cust, *others = shop_tables("", self.customers)
        return [
            cust,
            dataclasses.replace(cust, name="cust_indexed", indexes=("id",)),
            *others,
            *shop_tables("small_", SMALL_CUSTOMERS),
            sbtest_table(self.sbtest_rows),
            *event_tables("few", self.few_rows),
            *event_tables("many", self.many_rows),
            *routine_tables(self.customers),
        ]

    def application(self):
        """Typical statements of an application."""
        any_customer, page_start = (self.customers,), (self.customers - PAGE,)
        page = f"SELECT id, name FROM {{}} WHERE id > $1 ORDER BY id LIMIT {PAGE}"
        update, seen = "UPDATE cust SET seen = seen + 1 WHERE {} = $1", "SELECT id, seen FROM cust WHERE seen > 0"
        return [
            *(Statement(name, text, any_customer) for name, text in shop_queries("", "")),
            Statement("page by key, second index", page.format("cust_indexed"), page_start),
            Statement("page by key, no second index", page.format("cust"), page_start, counts_in_mean=False),
            Statement("no table", "SELECT $1 + 1", any_customer, counts_in_mean=False),
            Statement("UPDATE by key", update.format("id"), any_customer, seen),
            Statement("UPDATE by secondary index", update.format("num"), any_customer, seen),
        ]

    def sysbench(self):
        """The statements of sysbench's oltp_read_only, each by itself instead of in a transaction."""
        between, ends = (
            "FROM sbtest WHERE id BETWEEN $1 AND $2",
            (self.sbtest_rows - SBTEST_RANGE, f"+{SBTEST_RANGE - 1}"),
        )
        return [
            Statement("sysbench point", "SELECT c FROM sbtest WHERE id = $1", (self.sbtest_rows,)),
            Statement("sysbench range", f"SELECT c {between}", ends),
            Statement("sysbench sum", f"SELECT sum(k) {between}", ends),
            Statement("sysbench order", f"SELECT c {between} ORDER BY c", ends),
            Statement("sysbench distinct", f"SELECT DISTINCT c {between} ORDER BY c", ends),
        ]

    def growth(self):
        """Pairs of the same statement on many rows and on few."""
        return zip(event_queries("many", self.many_rows), event_queries("few", self.few_rows), strict=True)

    def unseen(self):
        """Queries on small tables, with a column alias that no earlier request had."""
        return [
            Statement(f"new text: {name}", text, (SMALL_CUSTOMERS,))
            for name, text in shop_queries("small_", " AS a_{unique}")
        ]

    def routines(self):
        """Calls of PL/pgSQL functions, and a write with a trigger."""
        any_row, changed = (self.customers,), "SELECT id, n FROM {} WHERE n > 0"
        return [
            Statement("10,000 additions", "SELECT coded_add(10000)"),
            Statement("1,000 calls", "SELECT coded_call(1000)"),
            Statement("100 SELECTs by an index", "SELECT coded_search(100)"),
            Statement("a SELECT and an UPDATE", "SELECT coded_bump($1)", any_row, changed.format("coded")),
            Statement(
                "UPDATE by key with a trigger that sets a column",
                "UPDATE stamped SET n = n + 1 WHERE id = $1",
                any_row,
                changed.format("stamped") + " AND changed_at IS NOT NULL",
            ),
        ]

    def large(self):
        """Queries that have the form of short ones, but read the whole table."""
        # A random number below 1 is 0: the kind of every row, and the least `num`.
        zero, skewed = (1,), "SELECT count(*), sum(num){} FROM many_events WHERE kind = $1"
        page = f"SELECT id FROM many_events WHERE num >= $1 AND note = 'note 7' ORDER BY num LIMIT {PAGE}"
        return [
            Statement("a value that all rows have", skewed.format(""), zero),
            Statement("a value that all rows have, new texts", skewed.format(" AS a_{unique}"), zero),
            Statement("a page whose filter matches one row", page, zero),
        ]


def shop_tables(prefix, customers):
    """Orders and their lines are stored with their customer. Items are sharded by their own key."""
    orders, items = customers * ORDERS_EACH, customers
    return [
        Table(
            f"{prefix}cust",
            "(id INT PRIMARY KEY, num INT NOT NULL, name TEXT NOT NULL, seen INT)",
            customers,
            f"n, n * {PRIME} % {customers}, 'customer ' || CAST(n AS TEXT), 0",
            ("num",),
        ),
        Table(
            f"{prefix}orders",
            "(cust INT, id INT, total DECIMAL(12,2) NOT NULL, PRIMARY KEY (cust, id)) DISTRIBUTED BY (cust)",
            orders,
            f"n / {ORDERS_EACH}, n, n * {PRIME} % 100000 * 0.01",
        ),
        Table(
            f"{prefix}lines",
            "(cust INT, ord INT, pos INT, item INT NOT NULL, qty INT NOT NULL, PRIMARY KEY (cust, ord, pos))"
            " DISTRIBUTED BY (cust)",
            orders * LINES_EACH,
            f"n / {ORDERS_EACH * LINES_EACH}, n / {LINES_EACH}, n % {LINES_EACH}, n * {PRIME} % {items}, 1 + n % 7",
        ),
        Table(f"{prefix}items", "(id INT PRIMARY KEY, title TEXT NOT NULL)", items, "n, 'item ' || CAST(n AS TEXT)"),
    ]


def shop_queries(prefix, alias):
    """Returns the names and texts of queries about one customer. `alias` follows the last column."""
    cust, orders, lines, items = (prefix + name for name in ("cust", "orders", "lines", "items"))
    return [
        ("by key", f"SELECT name{alias} FROM {cust} WHERE id = $1"),
        ("by key, with expressions", f"SELECT upper(name), seen + 1{alias} FROM {cust} WHERE id = $1"),
        ("by secondary index", f"SELECT id, name{alias} FROM {cust} WHERE num = $1"),
        ("newest 5 orders", f"SELECT id, total{alias} FROM {orders} WHERE cust = $1 ORDER BY id DESC LIMIT 5"),
        ("count and sum of orders", f"SELECT count(*), sum(total){alias} FROM {orders} WHERE cust = $1"),
        (
            "co-located join",
            f"SELECT o.id, o.total, l.item, l.qty{alias} FROM {orders} o"
            f" JOIN {lines} l ON l.cust = o.cust AND l.ord = o.id WHERE o.cust = $1",
        ),
        (
            "join with items elsewhere",
            f"SELECT c.name, i.title, l.qty{alias} FROM {cust} c JOIN {lines} l ON l.cust = c.id"
            f" JOIN {items} i ON i.id = l.item WHERE c.id = $1",
        ),
        (
            "by key, with EXISTS",
            f"SELECT name{alias} FROM {cust} c WHERE id = $1"
            f" AND EXISTS (SELECT 1 FROM {orders} o WHERE o.cust = c.id AND o.total > 500)",
        ),
    ]


def sbtest_table(rows):
    """As in sysbench, `c` and `pad` are groups of 11 digits in no particular order."""

    def digits(groups):
        # A different factor for each group; `n + 1` keeps the first row from being all zeros.
        group = "lpad(CAST((n + 1) * {} % 99999999977 AS TEXT), 11, '0')"
        return " || '-' || ".join(group.format(61_803_398_875 + at * 2_718_281_829) for at in range(groups))

    definition = "(id INT PRIMARY KEY, k INT NOT NULL DEFAULT 0, c CHAR(120) NOT NULL, pad CHAR(60) NOT NULL)"
    return Table("sbtest", definition, rows, f"n, n * {PRIME} % {rows}, {digits(10)}, {digits(5)}", ("k",))


def event_tables(size, rows):
    """The same rows without and with a second index on the primary key."""
    definition = "(id INT PRIMARY KEY, num INT NOT NULL, kind INT NOT NULL, note TEXT NOT NULL)"
    select = f"n, n * {PRIME} % {rows}, 0, 'note ' || CAST(n AS TEXT)"
    return [
        Table(f"{size}_events", definition, rows, select, ("num", "kind")),
        Table(f"{size}_events_indexed", definition, rows, select, ("id",)),
    ]


def event_queries(size, rows):
    for order, table, column in [
        ("secondary column", f"{size}_events", "num"),
        ("key, second index", f"{size}_events_indexed", "id"),
        ("key, no second index", f"{size}_events", "id"),
    ]:
        page = f"SELECT id, num, note FROM {table} WHERE {column} > $1 ORDER BY {column} LIMIT {PAGE}"
        yield Statement(f"page of {PAGE} by {order}", page, (rows - PAGE,))
        yield Statement(f"max of {order}", f"SELECT max({column}) FROM {table}")


def routine_tables(rows):
    """The names of the functions that statements call begin with that of their table."""

    def function(head, declarations, steps):
        return f"CREATE FUNCTION {head} LANGUAGE plpgsql AS $$ DECLARE {declarations} BEGIN {steps}; END $$"

    def loop(name, step):
        steps = f"FOR i IN 1..count LOOP {step}; END LOOP; RETURN total"
        return function(f"coded_{name}(count INT) RETURNS BIGINT", "total BIGINT := 0;", steps)

    bump = "SELECT id INTO one FROM coded WHERE code = wanted; UPDATE coded SET n = n + 1 WHERE id = one; RETURN one"
    functions = (
        loop("add", "total := total + i"),
        function("plus_one(n INT) RETURNS INT", "", "RETURN n + 1"),
        loop("call", "total := plus_one(i)"),
        loop("search", "SELECT id INTO total FROM coded WHERE code = i"),
        function("coded_bump(wanted INT) RETURNS INT", "one INT;", bump),
    )
    trigger = (
        function("stamp() RETURNS trigger", "", "NEW.changed_at := now(); RETURN NEW"),
        "CREATE TRIGGER stamp BEFORE UPDATE ON stamped FOR EACH ROW EXECUTE FUNCTION stamp()",
    )
    return [
        Table("coded", "(id INT PRIMARY KEY, code INT, n INT)", rows, "n, n, 0", ("code",), functions),
        Table("stamped", "(id INT PRIMARY KEY, n INT, changed_at TIMESTAMPTZ)", rows, "n, 0", routines=trigger),
    ]
