"""psql itself, over TLS and SCRAM: its describing commands and the Tab key, on the sample schema of the recordings."""

import os
import pty
import re
import subprocess

import pytest

from harness import pg, recordings

# The output of these commands has no sizes, storage details or built-in objects, so it equals that for PostgreSQL.
SAME_OUTPUT = r"""
\d | \dt | \di | \dv | \ds | \dt public.cust* | \d customers | \d orders | \d "Order Lines" | \d orders_by_customer
\d customers_pkey | \d active_customers | \df
"""
COMPLETIONS = {
    "SELECT * FROM cu": "SELECT * FROM customers",
    "SELECT * FROM public.or": "SELECT * FROM public.orders",
    'SELECT * FROM "Or': 'SELECT * FROM "Order Lines"',
    "SELECT * FROM customers WHERE em": "SELECT * FROM customers WHERE email",
    "UPDATE orders SET t": "UPDATE orders SET total",
    "ALTER TABLE orders DROP CONSTRAINT orders_t": "ALTER TABLE orders DROP CONSTRAINT orders_total_check",
    "DROP INDEX orders_b": "DROP INDEX orders_by_customer",
    "DROP FUNCTION with": "DROP FUNCTION with_tax",
    "DROP USER ad": "DROP USER admin",
    "SET statement_t": "SET statement_timeout",
}


@pytest.fixture(scope="module")
def instance(shared_factory):
    instance = pg.start(shared_factory.cluster(1, cluster=recordings.DATABASE))[0]
    with pg.connect(instance) as connection:
        recordings.create_schema(connection)
    return instance


def script(commands):
    return "".join(f"\\echo == {at}\n{command}\n" for at, command in enumerate(commands))


def test_every_recorded_command_succeeds(instance):
    commands = dict.fromkeys(statement.step for statement in recordings.read(recordings.FOLDER / "psql.sql"))
    done = pg.psql(instance, "-v", "ON_ERROR_STOP=1", input=script(commands))
    assert (done.returncode, re.findall("ERROR.*", done.stderr)) == (0, [])
    assert f"== {len(commands) - 1}\n" in done.stdout


def test_commands_print_the_same_as_for_postgresql(instance, server):
    commands = script(SAME_OUTPUT.strip().replace("\n", " | ").split(" | "))
    with recordings.sample_database(server) as theirs:
        psql = ["psql", "-X", "-h", theirs.info.host, "-p", str(theirs.info.port), recordings.DATABASE, recordings.USER]
    expected = subprocess.run(psql, input=commands, capture_output=True, text=True, check=True).stdout
    assert '"orders_pkey" PRIMARY KEY, btree (id)' in expected
    done = pg.psql(instance, input=commands)
    assert (done.stderr, done.stdout.splitlines()) == ("", expected.splitlines())


def test_tab_completes_names(instance, tmp_path):
    terminal, device = pty.openpty()
    history = tmp_path / "history"
    env = pg.environment(instance) | {"TERM": "dumb", "PSQL_HISTORY": str(history), "INPUTRC": os.devnull}

    def read_until(end):
        shown = b""
        while end not in shown:
            shown += os.read(terminal, 4096)

    # The prompt counts lines. Each line ends in \r, so that it goes into the history without being run.
    command = ["psql", "-X", "-w", "-v", "PROMPT1=<%:line:>", "-v", "line=0"]
    with subprocess.Popen(command, stdin=device, stdout=device, env=env):
        os.close(device)
        for at, typed in enumerate(COMPLETIONS):
            read_until(f"<{at}>".encode())
            os.write(terminal, f"{typed}\t\\r \\set line {at + 1}\n".encode())
        read_until(f"<{len(COMPLETIONS)}>".encode())
        os.write(terminal, b"\\q\n")
    os.close(terminal)
    # libedit writes spaces and backslashes in octal.
    lines = history.read_text().replace("\\040", " ").replace("\\134", "\\")
    assert re.findall(r"^(.*?) *\\r ", lines, re.MULTILINE) == list(COMPLETIONS.values())
