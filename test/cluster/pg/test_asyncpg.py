"""asyncpg over TLS and SCRAM. Each session yields what it observes, which must be the same as on PostgreSQL.

The driver gives no parameter types, and sends and reads all values in binary.
"""

import asyncio
import datetime
import decimal
import io
import json
import ssl
import uuid

import asyncpg
import pytest

from harness import pg, postgres

MOMENT = datetime.datetime(2024, 2, 29, 5, 0, 0, 123456)
ITEM = {
    "name VARCHAR(20) NOT NULL": "it's ü",
    "size BIGINT": 2**63 - 1,
    "price NUMERIC(10, 2)": decimal.Decimal("19.90"),
    "weight REAL": 0.5,
    "is_new BOOLEAN": True,
    "made DATE": MOMENT.date(),
    "opens TIME": MOMENT.time(),
    "packed TIMESTAMP": MOMENT,
    "seen TIMESTAMPTZ": MOMENT.replace(tzinfo=datetime.UTC),
    "label BYTEA": b"\0\xff",
    "token UUID": uuid.UUID(int=7),
    "more JSONB": '{"a": [1]}',
}


async def failure(awaitable):
    with pytest.raises(asyncpg.PostgresError) as caught:
        await awaitable
    return caught.value.sqlstate, caught.value.table_name, caught.value.constraint_name


async def values(pool):
    async with pool.acquire() as conn:
        await conn.execute(f"CREATE TABLE items (id SERIAL PRIMARY KEY, {', '.join(ITEM)})")
        placeholders = ", ".join(f"${at + 1}" for at in range(len(ITEM)))
        add = await conn.prepare(f"INSERT INTO items VALUES (DEFAULT, {placeholders}) RETURNING *")
        yield add.get_parameters(), add.get_attributes()
        yield dict(await add.fetchrow(*ITEM.values())), add.get_statusmsg()
        # The driver reads the catalog for each array type that it has not seen.
        arrays = "SELECT $1::int8[], $2::uuid[], $3::interval, name FROM items WHERE id = ANY($4) LIMIT $5"
        yield await conn.fetch(arrays, [1, None], [uuid.UUID(int=1)], datetime.timedelta(days=1, seconds=2), [1, 2], 5)
        await conn.set_type_codec("jsonb", schema="pg_catalog", encoder=json.dumps, decoder=json.loads)
        yield await conn.fetchval("UPDATE items SET more = $1 WHERE made <= $2 RETURNING more", [2], MOMENT.date())


async def batches(pool):
    await pool.execute("CREATE TABLE batched (n INT PRIMARY KEY, note TEXT)")
    add = "INSERT INTO batched VALUES ($1, $2)"
    await pool.executemany(add, [(n, str(n)) for n in range(10)])
    yield await failure(pool.executemany(add, [(10, None), (1, None)]))
    yield await pool.fetchmany("SELECT note FROM batched WHERE n = $1", [(1,), (10,), (2,)])
    yield await pool.copy_records_to_table("batched", records=[(20, "a\tb"), (21, None)])
    yield await pool.copy_to_table("batched", source=io.BytesIO(b"n\n22\n"), columns=["n"], format="csv", header=True)
    output = io.BytesIO()
    yield await pool.copy_from_query("SELECT * FROM batched WHERE n > $1 ORDER BY n", 8, output=output, format="csv")
    yield output.getvalue()


async def transactions(pool):
    await pool.execute("CREATE TABLE nested (n INT PRIMARY KEY)")
    async with pool.acquire() as conn, conn.transaction(isolation="repeatable_read"):
        yield await conn.execute("INSERT INTO nested SELECT generate_series(1, $1::int)", 120)
        savepoint = conn.transaction()
        await savepoint.start()
        yield await failure(conn.execute("INSERT INTO nested VALUES ($1)", 1)), await failure(conn.fetch("SELECT 1"))
        await savepoint.rollback()
        yield [row["n"] async for row in conn.cursor("SELECT n FROM nested WHERE n > $1 ORDER BY n", 5)]
        cursor = await conn.cursor("SELECT n FROM nested ORDER BY n")
        yield await cursor.fetch(2), await cursor.forward(10), await cursor.fetchrow()
    yield await pool.fetchval("SELECT count(*) FROM nested")


async def schema_changes(pool):
    """The driver prepares a cached statement again when the server says that its result has changed."""
    await pool.execute("CREATE TABLE changed (n INT PRIMARY KEY); INSERT INTO changed VALUES (1)")
    yield await pool.fetch("SELECT * FROM changed")
    await pool.execute("ALTER TABLE changed ADD COLUMN note TEXT")
    yield await pool.fetch("SELECT * FROM changed")


async def reset_and_timeout(pool):
    async with pool.acquire() as conn:
        await conn.execute("SET statement_timeout = '5min'; SELECT pg_advisory_lock(1)")
        with pytest.raises(TimeoutError):
            await conn.execute("SELECT pg_sleep(600)", timeout=0.2)
        yield await conn.fetchval("SHOW statement_timeout"), conn.get_server_version().major
    yield await pool.fetchval("SHOW statement_timeout"), await pool.fetchval("SELECT pg_advisory_unlock(1)")


def observe(session, **options):
    async def run():
        async with asyncpg.create_pool(min_size=1, max_size=1, **options) as pool:
            return [observation async for observation in session(pool)]

    return asyncio.run(run())


@pytest.mark.parametrize("session", [values, batches, transactions, schema_changes, reset_and_timeout])
def test_session_observes_the_same_as_on_postgresql(pg_cluster, server, session):
    expected = observe(session, host=str(server.folder), port=server.port, user=postgres.USER)
    found = pg.parameters(pg_cluster[0])
    login = {name: found[name] for name in ("host", "port", "user", "password")}
    context = ssl.create_default_context(cafile=found["sslrootcert"])
    assert observe(session, database=found["dbname"], ssl=context, **login) == expected
