"""Creates the shop's tables and fills them with generated rows, which depend only on the scale.

The scale is the number of months of history. Each month has its own customers, products and purchases, and ids and
times count back from fixed ends. So a larger scale only adds older rows: a recorded id or time finds the same rows at
every scale, and a parent has the same children. Only the tags are shared by all months.
"""

import datetime
import json
import pathlib
import random

FOLDER = pathlib.Path(__file__).parent
LAST_ID = 10_000_000
END = datetime.datetime(2025, 1, 1, tzinfo=datetime.UTC)
MONTH = datetime.timedelta(days=30)
# The rows of each table in a month. Parents come before their children.
ROWS = {
    "customer": 500,
    "address": 500,
    "category": 21,
    "product": 400,
    "tag": 20,
    "product_tag": 800,
    "purchase": 1500,
    "line": 3000,
    "review": 1200,
    "job": 1000,
}
SCALE_MAX = LAST_ID // max(ROWS.values())
NAMES = ["anna", "boris", "chen", "dara", "emil", "farah", "goran", "hana"]
COLORS = ["black", "white", "green", "amber", "violet"]
GOODS = ["lamp", "kettle", "chair", "blanket", "clock", "basket", "mirror"]
CITIES = ["Porto", "Graz", "Turku", "Ghent", "Brno", "Lyon"]


class Month:
    """Has a method for each table, which returns a row without its id. `at` counts from the month's newest row."""

    def __init__(self, number, table):
        self.number, self.table = number, table
        self.rng = random.Random(f"{table} {number}")

    def rows(self):
        """Yields the rows in the order in which an application would have inserted them."""
        for at in reversed(range(ROWS[self.table])):
            yield self.id(self.table, at), *getattr(self, self.table)(at)

    def id(self, table, at):
        return LAST_ID - self.number * ROWS[table] - at

    def time(self, at):
        return END - MONTH * self.number - MONTH * at // ROWS[self.table]

    def popular(self, table):
        """Returns an id of this month. The newest rows are chosen far more often."""
        return self.id(table, int(ROWS[table] * self.rng.random() ** 2))

    def one_of(self, **weights):
        return self.rng.choices(list(weights), list(weights.values()))[0]

    def money(self):
        return f"{self.rng.randrange(100, 50_000) / 100:.2f}"

    def customer(self, at):
        name, number = NAMES[at % len(NAMES)], self.id("customer", at)
        referrer = self.id("customer", at // 8) if at and at % 4 == 0 else None
        country = self.one_of(DE=60, FR=25, PT=10, FI=4, IS=1)
        return f"{name}_{number}", f"{name.title()}.{number}@shop.test", country, at % 20 != 19, referrer, self.time(at)

    def address(self, at):
        return self.id("customer", at), self.rng.choice(CITIES), f"{self.rng.randrange(1, 200)} Mill Street"

    def category(self, at):
        # A root with four children, each of which has four leaves.
        return self.id("category", (at - 1) // 4) if at else None, f"Section {self.id('category', at)}"

    def product(self, at):
        number, color = self.id("product", at), self.rng.choice(COLORS)
        name = f"{GOODS[at % len(GOODS)].title()} {number}"
        details = {"color": color, "weight": self.rng.randrange(1, 40)} | ({"gift": True} if at % 3 == 0 else {})
        status = "draft" if at % 50 == 49 else self.one_of(active=92, retired=8)
        category, stock = self.id("category", 5 + at % 16), self.rng.randrange(30)
        return category, f"SKU-{number}", name, status, self.money(), stock, json.dumps(details), self.time(at)

    def tag(self, at):
        return (f"tag{at}",)

    def product_tag(self, at):
        # Each product has one of four common tags, and one of the rarer ones.
        tag = self.rng.randrange(4, ROWS["tag"]) if at % 2 else self.rng.randrange(4)
        return self.id("product", at // 2), LAST_ID - tag

    def purchase(self, at):
        # Only recent purchases are still open, so these statuses get rarer as the shop grows.
        is_open = self.number == 0 and at < 300 and at % 5 == 0
        status = self.one_of(new=1, paid=2) if is_open else self.one_of(delivered=95, returned=4, disputed=1)
        customer = self.popular("customer")
        shipped_at = None if is_open else self.time(at) + datetime.timedelta(hours=20)
        # A customer's address has the same id. A purchase without one is collected at the shop.
        return customer, customer if at % 10 != 9 else None, status, self.money(), self.time(at), shipped_at

    def line(self, at):
        return self.id("purchase", at // 2), self.popular("product"), self.rng.randrange(1, 5), self.money()

    def review(self, at):
        customer = self.popular("customer") if at % 25 != 24 else None
        rating = self.rng.choices([1, 2, 3, 4, 5], [4, 4, 12, 30, 50])[0]
        body = " ".join(self.rng.choices(COLORS + GOODS, k=12))
        return self.popular("product"), customer, rating, at % 40 == 7, body, self.time(at)

    def job(self, at):
        state = "queued" if self.number == 0 and at < 200 else self.one_of(done=98, failed=2)
        payload = json.dumps({"purchase": self.id("purchase", at)})
        return self.one_of(mail=80, export=15, billing=5), state, self.rng.randrange(3), payload, self.time(at)


def _run_file(connection, name):
    for text in (FOLDER / name).read_text().split(";\n")[:-1]:
        connection.execute(text)


def create(connection, scale):
    """Replaces the shop's tables through a psycopg connection in autocommit mode, and analyzes them."""
    for table in reversed(ROWS):
        connection.execute(f"DROP TABLE IF EXISTS {table}")
    _run_file(connection, "tables.sql")
    for table in ROWS:
        for number in reversed(range(1 if table == "tag" else scale)):
            with connection.cursor().copy(f"COPY {table} FROM STDIN") as copy:
                for row in Month(number, table).rows():
                    copy.write_row(row)
    _run_file(connection, "indexes.sql")
    for table in ROWS:
        connection.execute(f"ANALYZE {table}")
