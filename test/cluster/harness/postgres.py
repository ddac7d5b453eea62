"""A private PostgreSQL server to compare results with.

It runs Debian's build in a temporary folder, on a Unix socket, as an unprivileged user (PostgreSQL refuses to run as
root), with the C locale so that strings sort as bytes. It dies with the process that started it.
"""

import ctypes
import os
import pathlib
import pwd
import re
import shutil
import signal
import subprocess
import tempfile

import psycopg

from harness import pg_text

USER = "postgres"
START_TIMEOUT_S = 30
PR_SET_PDEATHSIG = 1
_libc = ctypes.CDLL(None)


def _programs():
    """Returns the folder with initdb and postgres of the newest installed version, or PICODATA_POSTGRES_BIN."""
    if chosen := os.environ.get("PICODATA_POSTGRES_BIN"):
        return pathlib.Path(chosen)
    folders = sorted(pathlib.Path("/usr/lib/postgresql").glob("*/bin"), key=lambda p: int(p.parent.name))
    if not folders:
        raise RuntimeError("PostgreSQL is not installed: run `make deps`")
    return folders[-1]


def _as_user():
    """Returns the subprocess options that switch to an unprivileged user when running as root."""
    return {"user": USER, "group": pwd.getpwnam(USER).pw_gid, "extra_groups": []} if os.getuid() == 0 else {}


def die_with_parent():
    _libc.prctl(PR_SET_PDEATHSIG, signal.SIGKILL)


class Server:
    """`settings` are PostgreSQL's configuration parameters, and override those of `start`."""

    def __init__(self, port=5432, **settings):
        self.port, self.settings = port, settings
        self.folder = pathlib.Path(tempfile.mkdtemp(prefix="picodata-pg-"))
        self.process = None

    def start(self):
        programs, data = _programs(), self.folder / "data"
        if os.getuid() == 0:
            os.chown(self.folder, pwd.getpwnam(USER).pw_uid, -1)
        options = {"cwd": self.folder, "env": {"PATH": os.environ["PATH"], "TZ": "UTC"}, **_as_user()}
        initdb = [programs / "initdb", "-D", data, "-A", "trust", "-U", USER, "-E", "UTF8", "--locale=C", "-N"]
        subprocess.run(initdb, check=True, stdout=subprocess.DEVNULL, **options)
        settings = {"listen_addresses": "", "unix_socket_directories": self.folder, "timezone": "UTC"}
        # The tables are small, and durability does not matter.
        settings |= {"fsync": "off", "jit": "off", "port": self.port, **self.settings}
        words = [word for name, value in settings.items() for word in ("-c", f"{name}={value}")]
        self.process = subprocess.Popen(
            [programs / "postgres", "-D", data, *words],
            stdout=open(self.folder / "log", "ab"),  # noqa: SIM115 (the server's own, until it ends)
            stderr=subprocess.STDOUT,
            preexec_fn=die_with_parent,
            **options,
        )
        ready = [programs / "pg_isready", "-h", self.folder, "-p", str(self.port), "-U", USER, "-t", "1"]
        for _ in range(START_TIMEOUT_S * 20):
            if self.process.poll() is not None:
                raise RuntimeError((self.folder / "log").read_text())
            if subprocess.run(ready, stdout=subprocess.DEVNULL, check=False).returncode == 0:
                return self
            try:
                self.process.wait(0.05)
            except subprocess.TimeoutExpired:
                continue
        raise RuntimeError("PostgreSQL did not start: " + (self.folder / "log").read_text())

    def stop(self):
        if self.process and self.process.poll() is None:
            self.process.send_signal(signal.SIGINT)
            self.process.wait(START_TIMEOUT_S)
        shutil.rmtree(self.folder, ignore_errors=True)

    def connect(self, schema=None):
        """Opens a session. With `schema`, that schema is recreated and becomes the search path."""
        connection = psycopg.connect(
            host=str(self.folder), port=self.port, user=USER, dbname="postgres", autocommit=True
        )
        pg_text.register(connection.adapters)
        connection.execute("SET client_min_messages = error")
        if schema:
            connection.execute(f"DROP SCHEMA IF EXISTS {schema} CASCADE")
            connection.execute(f"CREATE SCHEMA {schema}")
            connection.execute(f"SET search_path = {schema}")
        return connection


_PLACEMENT = re.compile(
    r"\s+(DISTRIBUTED\s+(GLOBALLY|BY\s*\([^)]*\)(\s+IN\s+TIER\s+\w+)?)|USING\s+(memtx|vinyl)|OPTION\s*\([^)]*\))",
    re.IGNORECASE,
)


def without_placement(sql):
    return _PLACEMENT.sub("", sql) if re.match(r"\s*CREATE\s+TABLE", sql, re.IGNORECASE) else sql


def run(connection, sql):
    """Runs a statement without picodata's placement clauses. Returns rows as tuples, or the number of rows
    changed."""
    return execute(connection, without_placement(sql))


def execute(connection, sql, **options):
    """Like `run`, for the statement as it is. `options` are those of psycopg."""
    cursor = connection.cursor()
    # Without parameters, psycopg treats a percent sign literally.
    cursor.execute(sql.encode(), **options)
    return cursor.fetchall() if cursor.description is not None else cursor.rowcount
