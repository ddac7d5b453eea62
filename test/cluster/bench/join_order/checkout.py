"""Reads the queries from a checkout of the Join Order Benchmark, and creates its tables and indexes unchanged."""

import itertools
import pathlib

from bench.join_order import imdb
from bench.pg import Server

TIMEOUT_S = 600
# picodata limits the size of a transaction.
BATCH_ROWS = 100_000


def queries(checkout: pathlib.Path) -> dict[str, str]:
    """Returns the texts by name, from 1a to 33c."""
    files = sorted(checkout.glob("[0-9]*[a-z].sql"), key=lambda file: (len(file.stem), file.stem))
    return {file.stem: file.read_text() for file in files}


def _statements(file: pathlib.Path) -> list[str]:
    return [text for text in file.read_text().split(";") if text.strip()]


def load(server: Server, checkout: pathlib.Path, data: pathlib.Path) -> int:
    """Loads the files of `imdb.generate`, indexes and analyzes the tables, and returns the number of rows."""
    if server.instances:
        server.instances[0].call("set_setting", "schema_timeout_s", TIMEOUT_S)
    rows = 0
    with server.connect() as connection:
        connection.execute(f"SET statement_timeout = '{TIMEOUT_S}s'")
        for text in _statements(checkout / "schema.sql"):
            connection.execute(text)
        for table in imdb.TABLES:
            with open(data / f"{table}.csv", "rb") as file:
                columns = file.readline().decode().strip()
                while lines := list(itertools.islice(file, BATCH_ROWS)):
                    with connection.cursor().copy(f"COPY {table} ({columns}) FROM STDIN (FORMAT csv)") as copy:
                        copy.write(b"".join(lines))
                    rows += len(lines)
        for text in _statements(checkout / "fkindexes.sql"):
            connection.execute(text)
        for table in imdb.TABLES:
            connection.execute(f"ANALYZE {table}")
        if not server.instances:
            # Index-only scans need the visibility map, which a running database would have.
            connection.execute("VACUUM")
    server.checkpoint()
    return rows
