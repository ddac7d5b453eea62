"""TPC-C at a small scale, for the benchmark and for the chaos tool: its tables with their foreign keys, its five
transactions, and its consistency conditions 1 to 4. The same SQL runs on PostgreSQL.

A transaction is a generator that yields `(text, *parameters)`, and is sent the rows or the number of changed rows.
Money is in cents, and there are no addresses, keying times or think times, so results are not comparable with published
ones.
"""

import dataclasses

DISTRICTS = 10
LOADED_LINES = 10
CUSTOMERS_PER_NAME = 3

# Each table's name, columns and constraints, and distribution.
TABLES = [
    ("item", "i_id INT PRIMARY KEY, i_name TEXT, i_price INT NOT NULL, i_data TEXT", "GLOBALLY"),
    ("warehouse", "w_id INT PRIMARY KEY, w_name TEXT, w_tax INT NOT NULL, w_ytd BIGINT NOT NULL", "BY (w_id)"),
    (
        "district",
        """d_w_id INT, d_id INT, d_name TEXT, d_tax INT NOT NULL, d_ytd BIGINT NOT NULL, d_next_o_id INT NOT NULL,
        PRIMARY KEY (d_w_id, d_id),
        FOREIGN KEY (d_w_id) REFERENCES warehouse (w_id)""",
        "BY (d_w_id)",
    ),
    (
        "customer",
        """c_w_id INT, c_d_id INT, c_id INT, c_first TEXT, c_last TEXT, c_credit TEXT, c_discount INT NOT NULL,
        c_balance BIGINT NOT NULL, c_ytd_payment BIGINT NOT NULL, c_payment_cnt INT NOT NULL,
        c_delivery_cnt INT NOT NULL, c_data TEXT, PRIMARY KEY (c_w_id, c_d_id, c_id),
        FOREIGN KEY (c_w_id, c_d_id) REFERENCES district (d_w_id, d_id)""",
        "BY (c_w_id)",
    ),
    (
        "history",
        """h_w_id INT NOT NULL, h_d_id INT, h_c_w_id INT, h_c_d_id INT, h_c_id INT, h_amount INT, h_date TIMESTAMPTZ,
        FOREIGN KEY (h_w_id, h_d_id) REFERENCES district (d_w_id, d_id),
        FOREIGN KEY (h_c_w_id, h_c_d_id, h_c_id) REFERENCES customer (c_w_id, c_d_id, c_id)""",
        "BY (h_w_id)",
    ),
    (
        "stock",
        """s_w_id INT, s_i_id INT, s_quantity INT NOT NULL, s_ytd INT NOT NULL, s_order_cnt INT NOT NULL,
        s_remote_cnt INT NOT NULL, s_dist TEXT, s_data TEXT, PRIMARY KEY (s_w_id, s_i_id),
        FOREIGN KEY (s_w_id) REFERENCES warehouse (w_id),
        FOREIGN KEY (s_i_id) REFERENCES item (i_id)""",
        "BY (s_w_id)",
    ),
    (
        "orders",
        """o_w_id INT, o_d_id INT, o_id INT, o_c_id INT NOT NULL, o_carrier_id INT, o_ol_cnt INT NOT NULL,
        o_entry_d TIMESTAMPTZ, PRIMARY KEY (o_w_id, o_d_id, o_id),
        FOREIGN KEY (o_w_id, o_d_id, o_c_id) REFERENCES customer (c_w_id, c_d_id, c_id)""",
        "BY (o_w_id)",
    ),
    (
        "new_order",
        """no_w_id INT, no_d_id INT, no_o_id INT, PRIMARY KEY (no_w_id, no_d_id, no_o_id),
        FOREIGN KEY (no_w_id, no_d_id, no_o_id) REFERENCES orders (o_w_id, o_d_id, o_id)""",
        "BY (no_w_id)",
    ),
    (
        "order_line",
        """ol_w_id INT, ol_d_id INT, ol_o_id INT, ol_number INT, ol_i_id INT NOT NULL, ol_supply_w_id INT NOT NULL,
        ol_quantity INT, ol_amount INT, ol_dist_info TEXT, ol_delivery_d TIMESTAMPTZ,
        PRIMARY KEY (ol_w_id, ol_d_id, ol_o_id, ol_number),
        FOREIGN KEY (ol_w_id, ol_d_id, ol_o_id) REFERENCES orders (o_w_id, o_d_id, o_id),
        FOREIGN KEY (ol_supply_w_id, ol_i_id) REFERENCES stock (s_w_id, s_i_id)""",
        "BY (ol_w_id)",
    ),
]
DISTRICT = "d_w_id = $1 AND d_id = $2"
CUSTOMER = "c_w_id = $1 AND c_d_id = $2 AND c_id = $3"
LINES = "ol_w_id = $1 AND ol_d_id = $2 AND ol_o_id = $3"


@dataclasses.dataclass(frozen=True)
class Workload:
    """`customers` is for each district, which also starts with as many orders."""

    warehouses: int = 8
    customers: int = 30
    items: int = 1000

    def setup(self):
        """Returns the statements that create and fill the tables."""
        w, d = f"generate_series(1, {self.warehouses}) AS ws(w)", f"generate_series(1, {DISTRICTS}) AS ds(d)"
        c, i = f"generate_series(1, {self.customers}) AS cs(c)", f"generate_series(1, {self.items}) AS items(i)"
        delivered = self.customers * 7 // 10
        rows = {
            "item": f"i, 'item ' || CAST(i AS TEXT), 100 + i * 37 % 9900, repeat('i', 40) FROM {i}",
            "warehouse": f"w, 'warehouse', w * 131 % 2000, {DISTRICTS * 3_000_000} FROM {w}",
            "district": f"w, d, 'district', d * 173 % 2000, 3000000, {self.customers + 1} FROM {w}, {d}",
            "customer": f"""w, d, c, 'first ' || CAST(c AS TEXT), 'last ' || CAST(c % {self.names()} AS TEXT),
                CASE WHEN c % 10 = 0 THEN 'BC' ELSE 'GC' END, c * 53 % 5000, -1000, 1000, 1, 0, repeat('c', 400)
                FROM {w}, {d}, {c}""",
            "history": f"w, d, w, d, c, 1000, now() FROM {w}, {d}, {c}",
            "stock": f"w, i, 10 + i * 7 % 91, 0, 0, 0, repeat('d', 24), repeat('s', 40) FROM {w}, {i}",
            "orders": f"w, d, c, c, CASE WHEN c <= {delivered} THEN 1 END, {LOADED_LINES}, now() FROM {w}, {d}, {c}",
            "new_order": f"w, d, c FROM {w}, {d}, {c} WHERE c > {delivered}",
            "order_line": f"""w, d, c, n, 1 + (c * 97 + n * 13 + d) % {self.items}, w, 5, 500, repeat('d', 24),
                CASE WHEN c <= {delivered} THEN now() END
                FROM {w}, {d}, {c}, generate_series(1, {LOADED_LINES}) AS ns(n)""",
        }
        return [
            *(f"CREATE TABLE {name} ({columns}) DISTRIBUTED {how}" for name, columns, how in TABLES),
            "CREATE INDEX customer_by_name ON customer (c_w_id, c_d_id, c_last, c_first)",
            "CREATE INDEX orders_by_customer ON orders (o_w_id, o_d_id, o_c_id, o_id)",
            *(f"INSERT INTO {name} SELECT {select}" for name, select in rows.items()),
        ]

    def names(self):
        return self.customers // CUSTOMERS_PER_NAME

    def transaction(self, rng):
        """Returns a transaction of the standard mix."""
        kinds = [self.new_order, self.payment, self.order_status, self.delivery, self.stock_level]
        (kind,) = rng.choices(kinds, [45, 43, 4, 4, 4])
        return kind(rng, rng.randint(1, self.warehouses), rng.randint(1, DISTRICTS))

    def maybe_remote(self, rng, w, probability):
        if self.warehouses == 1 or rng.random() >= probability:
            return w
        return (w + rng.randrange(self.warehouses - 1)) % self.warehouses + 1

    def find_customer(self, rng, w, d):
        if rng.random() >= 0.6:
            return skewed(rng, self.customers)
        text = "SELECT c_id FROM customer WHERE c_w_id = $1 AND c_d_id = $2 AND c_last = $3 ORDER BY c_first"
        rows = yield text, w, d, f"last {skewed(rng, self.names()) - 1}"
        return rows[(len(rows) - 1) // 2][0]

    def new_order(self, rng, w, d):
        c = skewed(rng, self.customers)
        # Stock is locked in the order of its keys, so that orders do not deadlock.
        lines = sorted((self.maybe_remote(rng, w, 0.01), skewed(rng, self.items)) for _ in range(rng.randint(5, 15)))
        if rng.random() < 0.01:
            lines[-1] = (w, self.items + 1)
        yield ("BEGIN",)
        yield "SELECT w_tax FROM warehouse WHERE w_id = $1", w
        yield f"SELECT c_discount, c_last, c_credit FROM customer WHERE {CUSTOMER}", w, d, c
        text = f"UPDATE district SET d_next_o_id = d_next_o_id + 1 WHERE {DISTRICT} RETURNING d_next_o_id, d_tax"
        order = (yield text, w, d)[0][0] - 1
        yield "INSERT INTO orders VALUES ($1, $2, $3, $4, NULL, $5, now())", w, d, order, c, len(lines)
        yield "INSERT INTO new_order VALUES ($1, $2, $3)", w, d, order
        for number, (supplier, item) in enumerate(lines, start=1):
            found = yield "SELECT i_price, i_name, i_data FROM item WHERE i_id = $1", item
            if not found:
                yield ("ROLLBACK",)
                return
            quantity, key = rng.randint(1, 10), "s_w_id = $1 AND s_i_id = $2"
            text = f"SELECT s_quantity, s_dist, s_data FROM stock WHERE {key} FOR NO KEY UPDATE"
            ((stocked, info, _),) = yield text, supplier, item
            left = stocked - quantity + (0 if stocked - quantity >= 10 else 91)
            text = f"""UPDATE stock SET s_quantity = $3, s_ytd = s_ytd + $4, s_order_cnt = s_order_cnt + 1,
                s_remote_cnt = s_remote_cnt + $5 WHERE {key}"""
            yield text, supplier, item, left, quantity, int(supplier != w)
            text = "INSERT INTO order_line VALUES ($1, $2, $3, $4, $5, $6, $7, $8, $9, NULL)"
            yield text, w, d, order, number, item, supplier, quantity, quantity * found[0][0], info
        yield ("COMMIT",)

    def payment(self, rng, w, d):
        amount, c_w = rng.randint(100, 500_000), self.maybe_remote(rng, w, 0.15)
        c_d = d if c_w == w else rng.randint(1, DISTRICTS)
        yield ("BEGIN",)
        yield "UPDATE warehouse SET w_ytd = w_ytd + $2 WHERE w_id = $1 RETURNING w_name", w, amount
        yield f"UPDATE district SET d_ytd = d_ytd + $3 WHERE {DISTRICT} RETURNING d_name", w, d, amount
        c = yield from self.find_customer(rng, c_w, c_d)
        text = f"""UPDATE customer SET c_balance = c_balance - $4, c_ytd_payment = c_ytd_payment + $4,
            c_payment_cnt = c_payment_cnt + 1 WHERE {CUSTOMER} RETURNING c_credit, c_first, c_last, c_balance"""
        if (yield text, c_w, c_d, c, amount)[0][0] == "BC":
            ((data,),) = yield f"SELECT c_data FROM customer WHERE {CUSTOMER}", c_w, c_d, c
            yield f"UPDATE customer SET c_data = $4 WHERE {CUSTOMER}", c_w, c_d, c, f"{w} {d} {amount} {data}"[:500]
        yield "INSERT INTO history VALUES ($1, $2, $3, $4, $5, $6, now())", w, d, c_w, c_d, c, amount
        yield ("COMMIT",)

    def order_status(self, rng, w, d):
        yield ("BEGIN",)
        c = yield from self.find_customer(rng, w, d)
        yield f"SELECT c_balance, c_first, c_last FROM customer WHERE {CUSTOMER}", w, d, c
        text = """SELECT o_id, o_carrier_id, o_entry_d FROM orders WHERE o_w_id = $1 AND o_d_id = $2 AND o_c_id = $3
            ORDER BY o_id DESC LIMIT 1"""
        order = (yield text, w, d, c)[0][0]
        text = f"SELECT ol_i_id, ol_supply_w_id, ol_quantity, ol_amount, ol_delivery_d FROM order_line WHERE {LINES}"
        yield text, w, d, order
        yield ("COMMIT",)

    def delivery(self, rng, w, _):
        carrier = rng.randint(1, 10)
        yield ("BEGIN",)
        for d in range(1, DISTRICTS + 1):
            waiting = "new_order WHERE no_w_id = $1 AND no_d_id = $2"
            oldest = yield f"SELECT no_o_id FROM {waiting} ORDER BY no_o_id LIMIT 1", w, d
            # Another delivery may have taken the order meanwhile.
            if not oldest or not (yield f"DELETE FROM {waiting} AND no_o_id = $3", w, d, oldest[0][0]):
                continue
            order = oldest[0][0]
            text = "UPDATE orders SET o_carrier_id = $4 WHERE o_w_id = $1 AND o_d_id = $2 AND o_id = $3"
            ((c,),) = yield f"{text} RETURNING o_c_id", w, d, order, carrier
            text = f"UPDATE order_line SET ol_delivery_d = now() WHERE {LINES} RETURNING ol_amount"
            amounts = yield text, w, d, order
            text = "UPDATE customer SET c_balance = c_balance + $4, c_delivery_cnt = c_delivery_cnt + 1"
            yield f"{text} WHERE {CUSTOMER}", w, d, c, sum(amount for (amount,) in amounts)
        yield ("COMMIT",)

    def stock_level(self, rng, w, d):
        yield ("BEGIN",)
        ((order,),) = yield f"SELECT d_next_o_id FROM district WHERE {DISTRICT}", w, d
        text = """SELECT count(DISTINCT s_i_id) FROM order_line JOIN stock ON s_w_id = ol_w_id AND s_i_id = ol_i_id
            WHERE ol_w_id = $1 AND ol_d_id = $2 AND ol_o_id >= $3 AND ol_o_id < $4 AND s_quantity < $5"""
        yield text, w, d, order - 20, order, rng.randint(10, 20)
        yield ("COMMIT",)


def skewed(rng, count):
    """Returns a number from 1 to `count` with TPC-C's non-uniform distribution, scaled to the range."""
    return (rng.randrange(1 << max(count.bit_length() - 3, 1)) | rng.randint(1, count)) % count + 1


def check(violations):
    """A transaction that reads one snapshot, and appends the consistency conditions that it violates to a list."""

    def by_district(table, prefix, figures):
        rows = yield (f"SELECT {prefix}_w_id, {prefix}_d_id, {figures} FROM {table} GROUP BY 1, 2",)
        return {(w, d): rest for w, d, *rest in rows}

    yield ("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY",)
    warehouses = yield ("SELECT w_id, w_ytd FROM warehouse",)
    districts = yield ("SELECT d_w_id, d_id, d_ytd, d_next_o_id FROM district",)
    orders = yield from by_district("orders", "o", "max(o_id), CAST(sum(o_ol_cnt) AS BIGINT)")
    waiting = yield from by_district("new_order", "no", "min(no_o_id), max(no_o_id), count(*)")
    lines = yield from by_district("order_line", "ol", "count(*)")
    if not warehouses or len(districts) != DISTRICTS * len(warehouses):
        violations.append(f"{len(warehouses)} warehouses have {len(districts)} districts")
    for w, total in warehouses:
        if total != (of_districts := sum(row[2] for row in districts if row[0] == w)):
            violations.append(f"condition 1: warehouse {w} has {total}, and its districts have {of_districts}")
    for w, d, _, next_order in districts:
        last, line_count = orders.get((w, d), (None, None))
        # The conditions on new orders do not apply to a district that has none.
        first_new, last_new, new_count = waiting.get((w, d), (next_order, next_order - 1, 0))
        if not next_order - 1 == last == last_new:
            violations.append(f"condition 2: district {w, d}: next order {next_order}, last {last}, new {last_new}")
        if last_new - first_new + 1 != new_count:
            violations.append(f"condition 3: district {w, d}: {new_count} new orders from {first_new} to {last_new}")
        if [line_count] != lines.get((w, d)):
            violations.append(f"condition 4: district {w, d}: {lines.get((w, d))} lines instead of {line_count}")
    yield ("COMMIT",)
