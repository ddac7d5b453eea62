// A session of node-postgres with the server at the URL in the argument. It prints what it observes, one line a step.

const { Client, Pool } = require('pg');
const Cursor = require('pg-cursor');

const connectionString = process.argv[2];

function show(step, value) {
  console.log(`${step}: ${JSON.stringify(value)}`);
}

async function failure(promise) {
  const error = await promise.then(() => ({}), (thrown) => thrown);
  return [error.code, error.table, error.constraint];
}

async function values(client) {
  await client.query(`CREATE TABLE node_items (id SERIAL PRIMARY KEY, name VARCHAR(20) NOT NULL, size BIGINT,
    price NUMERIC(10, 2), weight DOUBLE PRECISION, is_new BOOLEAN, made DATE, seen TIMESTAMPTZ, label BYTEA, more JSON)`);
  const row = ["it's ü", '9007199254740993', 19.9, 0.1, true, '2024-02-29', new Date(Date.UTC(2024, 1, 29, 5)),
    Buffer.from([0, 255]), { a: [1] }];
  const added = await client.query(`INSERT INTO node_items (name, size, price, weight, is_new, made, seen, label, more)
    VALUES ($1, $2, $3, $4, $5, $6, $7, $8, $9) RETURNING *`, row);
  show('values', [added.command, added.rowCount, added.rows]);
  show('types', added.fields.map((field) => [field.name, field.dataTypeID, field.dataTypeModifier]));
  show('arrays', (await client.query('SELECT name, $2::int[] AS a FROM node_items WHERE id = ANY($1)', [[1, 5], [1, null]])).rows);
}

async function statements(client) {
  await client.query('CREATE TABLE node_numbers (n INT PRIMARY KEY)');
  for (let n = 1; n <= 5; n++) {
    await client.query({ name: 'add', text: 'INSERT INTO node_numbers VALUES ($1)', values: [n] });
  }
  const several = await client.query('SELECT count(*) FROM node_numbers; DELETE FROM node_numbers WHERE n > 9; SELECT 1');
  show('several statements', several.map((result) => [result.command, result.rowCount, result.rows]));
  show('duplicate key', await failure(client.query({ name: 'add', values: [1] })));
  const cursor = client.query(new Cursor('SELECT n FROM node_numbers WHERE n > $1 ORDER BY n', [0]));
  show('cursor', [await cursor.read(2), await cursor.read(2), await cursor.read(2)]);
  await cursor.close();
}

async function transactions(client) {
  await client.query('BEGIN');
  await client.query('DELETE FROM node_numbers');
  const errors = [await failure(client.query('SELECT 1 / 0')), await failure(client.query('SELECT 1'))];
  const end = await client.query('COMMIT');
  show('failed transaction', [errors, end.command, (await client.query('SELECT count(*) FROM node_numbers')).rows]);
}

async function pool() {
  const connections = new Pool({ connectionString, max: 3 });
  const ask = (n) => connections.query('SELECT n * 2 AS twice FROM node_numbers WHERE n = $1', [n]);
  show('pool', (await Promise.all([1, 2, 3, 4, 5].map(ask))).map((result) => result.rows));
  await connections.end();
}

async function main() {
  const client = new Client({ connectionString, enableChannelBinding: true });
  await client.connect();
  for (const part of [values, statements, transactions, pool]) {
    await part(client);
  }
  await client.end();
}

main();
