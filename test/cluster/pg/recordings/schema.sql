-- The sample schema of the recordings. PostgreSQL and picodata both accept it, one statement at a time.
CREATE TABLE customers (
    id BIGINT PRIMARY KEY,
    name VARCHAR(40) NOT NULL,
    email TEXT UNIQUE,
    country CHAR(2),
    is_active BOOLEAN NOT NULL DEFAULT true,
    born DATE,
    token UUID
);
CREATE TABLE orders (
    id SERIAL PRIMARY KEY,
    customer_id BIGINT NOT NULL REFERENCES customers (id) ON DELETE CASCADE,
    total NUMERIC(10, 2) NOT NULL DEFAULT 0 CHECK (total >= 0),
    state TEXT DEFAULT 'new',
    placed_at TIMESTAMPTZ DEFAULT now(),
    details JSON
);
CREATE TABLE "Order Lines" (
    order_id INTEGER NOT NULL,
    "Position" SMALLINT NOT NULL,
    weight REAL,
    volume DOUBLE PRECISION,
    packed_at TIMESTAMP,
    pickup TIME,
    label BYTEA,
    PRIMARY KEY (order_id, "Position"),
    FOREIGN KEY (order_id) REFERENCES orders (id)
);
CREATE INDEX orders_by_customer ON orders (customer_id, placed_at);
CREATE VIEW active_customers AS SELECT id, name FROM customers WHERE is_active;
CREATE SEQUENCE invoice_numbers;
CREATE FUNCTION with_tax(amount INTEGER) RETURNS INTEGER LANGUAGE sql AS 'SELECT amount * 2';
COMMENT ON TABLE customers IS 'People who order';
COMMENT ON COLUMN customers.email IS 'For receipts';
