"""The sessions that are recorded. Each function runs one client through the proxy, and returns its name and version."""

import asyncio
import os
import pathlib
import pty
import subprocess
import sys

import asyncpg
import psycopg
import sqlalchemy

from harness import ROOT, drivers
from harness.recordings import DATABASE, USER

HERE = pathlib.Path(__file__).parent
# pgcli has many dependencies that no test needs, so it gets an environment of its own.
PGCLI_VERSION = "4.7.1"
PGCLI_ENVIRONMENT = ROOT / "build" / f"pgcli-{PGCLI_VERSION}"

PSQL_COMMANDS = r"""
\d | \d+ | \dt | \dt+ | \di | \di+ | \dv | \ds | \dm | \dE | \dt public.cust*
\d customers | \d+ customers | \d orders | \d+ orders | \d "Order Lines" | \d orders_by_customer | \d customers_pkey
\d active_customers | \d+ active_customers | \d invoice_numbers | \d orders_id_seq | \sv active_customers
\df | \df+ | \sf with_tax | \da | \l | \l+ | \dn | \dn+ | \du | \du+ | \dp | \ddp | \drds | \dd | \dT | \dD | \dx | \db
\dA | \dc | \dC with_tax | \do | \dO | \dL | \dy | \dX | \dP | \dRp | \dRs | \dF none | \des | \dew
\det | \dconfig jit
"""
PSQL_COMPLETIONS = [
    "SELECT * FROM cu",
    "SELECT * FROM public.o",
    'SELECT * FROM "Or',
    "SELECT * FROM customers WHERE e",
    "INSERT INTO or",
    "INSERT INTO orders (c",
    "UPDATE orders SET t",
    "ALTER TABLE orders DROP CONSTRAINT o",
    "ALTER TABLE orders ALTER COLUMN state TYPE times",
    "DROP INDEX or",
    "DROP VIEW a",
    "DROP SEQUENCE i",
    "DROP FUNCTION with",
    "DROP FUNCTION with_tax (",
    "DROP USER ad",
    "SET statement_t",
    "SHOW search",
    "\\c sa",
    "\\d cu",
    "\\dn pu",
]
SQLALCHEMY_TABLE_METHODS = [
    "get_columns",
    "get_pk_constraint",
    "get_foreign_keys",
    "get_indexes",
    "get_unique_constraints",
    "get_check_constraints",
    "get_table_comment",
    "get_table_options",
    "has_table",
]


def url(proxy, scheme="postgresql"):
    return f"{scheme}://{USER}@127.0.0.1:{proxy.port}/{DATABASE}"


def output_of(*command):
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout.strip()


def psql_version():
    return "psql " + output_of("psql", "--version").split()[2]


def psql(proxy):
    for command in PSQL_COMMANDS.strip().replace("\n", " | ").split(" | "):
        proxy.step = command
        output_of("psql", "-X", url(proxy), "-c", command)
    return psql_version()


def psql_completion(proxy):
    for line in PSQL_COMPLETIONS:
        proxy.step = line
        terminal, device = pty.openpty()
        environment = {**os.environ, "TERM": "dumb", "PSQL_HISTORY": os.devnull, "INPUTRC": os.devnull}
        with subprocess.Popen(["psql", "-X", url(proxy)], stdin=device, stdout=device, env=environment):
            shown = b""
            while b"=#" not in shown:
                shown += os.read(terminal, 4096)
            # Tab, then Ctrl-U to erase the line.
            os.write(terminal, line.encode() + b"\t\x15\\q\n")
        os.close(terminal)
        os.close(device)
    return f"the Tab key of {psql_version()}"


def pgcli(proxy):
    python = PGCLI_ENVIRONMENT / "bin" / "python"
    if not (PGCLI_ENVIRONMENT / "bin" / "pgcli").exists():
        output_of(sys.executable, "-m", "venv", PGCLI_ENVIRONMENT)
        output_of(python, "-m", "pip", "install", f"pgcli=={PGCLI_VERSION}", f"psycopg[binary]=={psycopg.__version__}")
    output_of(python, HERE / "pgcli_session.py", url(proxy))
    return f"pgcli {PGCLI_VERSION}"


def jdbc(proxy):
    address = f"jdbc:postgresql://127.0.0.1:{proxy.port}/{DATABASE}?user={USER}"
    return "the JDBC driver " + output_of(*drivers.java(HERE / "Metadata.java"), address)


def asyncpg_pool(proxy):
    async def session():
        async with asyncpg.create_pool(url(proxy), min_size=1, max_size=1) as pool, pool.acquire() as connection:
            proxy.step = "look up array types"
            await connection.fetch("SELECT $1::int8[] AS numbers, $2::uuid[] AS tokens", [1, 2], [])
            proxy.step = "set a codec"
            await connection.set_type_codec("json", schema="pg_catalog", encoder=str, decoder=str)
            proxy.step = "release the connection"

    asyncio.run(session())
    return f"asyncpg {asyncpg.__version__}"


def sqlalchemy_reflection(proxy):
    engine = sqlalchemy.create_engine(url(proxy, "postgresql+psycopg"), connect_args={"prepare_threshold": None})
    with engine.connect() as connection:
        inspector = sqlalchemy.inspect(connection)
        lists = ["schema_names", "table_names", "view_names", "materialized_view_names", "sequence_names", "enums"]
        for subject in [*lists, "domains", "temp_table_names"]:
            proxy.step = f"get_{subject}"
            getattr(inspector, proxy.step)()
        for proxy.step in SQLALCHEMY_TABLE_METHODS:
            getattr(inspector, proxy.step)("orders")
        proxy.step = "get_view_definition"
        inspector.get_view_definition("active_customers")
        proxy.step = "has_sequence"
        inspector.has_sequence("invoice_numbers")
        proxy.step = "reflect"
        sqlalchemy.MetaData().reflect(connection, views=True)
    engine.dispose()
    return f"SQLAlchemy {sqlalchemy.__version__} over psycopg {psycopg.__version__}"


# The function and the licence of each client, by the name of its recording.
CLIENTS = {
    "psql": (psql, "the PostgreSQL Licence"),
    "psql_completion": (psql_completion, "the PostgreSQL Licence"),
    "pgcli": (pgcli, "the BSD 3-Clause licence"),
    "jdbc": (jdbc, "the BSD 2-Clause licence"),
    "asyncpg": (asyncpg_pool, "the Apache License 2.0"),
    "sqlalchemy": (sqlalchemy_reflection, "the MIT licence (psycopg's type lookup: LGPL 3.0)"),
}
