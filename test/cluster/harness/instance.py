"""One tarantool process in its own folder, started with one call of `picodata.start`."""

import contextlib
import ctypes
import os
import pathlib
import re
import signal
import socket
import subprocess

import tarantool

from harness import certificates, ports
from harness.crashes import CrashMonitor
from harness.waiting import WAIT_S, ClusterNotReady, wait_until

ROOT = pathlib.Path(__file__).resolve().parents[3]
PASSWORD = "secret"
# The stored format that this build writes.
FORMAT = 28
# The version of the tarantool that comes first on PATH, such as (2, 6).
TARANTOOL = tuple(
    int(number)
    for number in re.findall(r"\d+", subprocess.run(["tarantool", "-v"], capture_output=True, text=True).stdout)[:2]
)

# Walks the list of triggers in `struct space`. Since Tarantool 3.0, those in Lua are kept elsewhere.
COUNT_TRIGGERS = """
local ffi, space = require('ffi'), box.space[...]
local head = ffi.cast('void **', ffi.cast('char *', ffi.C.space_by_id(space.id)) + 160)
local node, count = ffi.cast('void **', head[1]), _TARANTOOL >= '3' and #space:on_replace() or 0
while node ~= head do node, count = ffi.cast('void **', node[1]), count + 1 end
return count
"""

# The startup script. If the start fails, it prints the error in a form that tests parse.
START = """
local ok, err = pcall(require('picodata').start, {})
if not ok then
    io.stderr:write(('refused with %s: %s\\n'):format(err.code, err.message or err))
    os.exit(1)
end
"""

PR_SET_PDEATHSIG = 1
PF_EXITING = 0x4
_libc = ctypes.CDLL(None)


def die_with_parent():
    _libc.prctl(PR_SET_PDEATHSIG, signal.SIGKILL)


def environment():
    """Returns the environment in which tarantool finds the build of this checkout."""
    tls = certificates.default_option()
    return {
        **os.environ,
        **({"PICODATA_TLS_CA": tls["ca"]} if tls else {}),
        "LUA_PATH": f"{ROOT}/lua/?.lua;;",
        "LUA_CPATH": f"{ROOT}/build/?.so;;",
        "RUST_BACKTRACE": "1",
    }


def lua(value):
    """Converts a Python value to Lua source."""
    if value is None:
        return "nil"
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, (int, float)):
        return repr(value)
    if isinstance(value, str):
        return '"' + "".join(c if c.isprintable() and c not in '"\\' else f"\\{ord(c):03}" for c in value) + '"'
    if isinstance(value, dict):
        return "{" + ", ".join(f"[{lua(k)}]={lua(v)}" for k, v in value.items()) + "}"
    return "{" + ", ".join(lua(v) for v in value) + "}"


def plain_storage(options):
    """Returns Lua code that calls box.cfg in a plain Tarantool, with telemetry off."""
    quiet = "if box.internal.feedback_daemon then options.feedback_enabled = false end"
    # Without this, C functions return an array of their results from 2.11 on.
    plain = "pcall(function() require('compat').c_func_iproto_multireturn = 'new' end)"
    return f"local options = {{{options}}} {quiet} {plain} box.cfg(options)"


def connect(host, port, user="admin", password=PASSWORD, timeout_s=WAIT_S, **options):
    """`options` are the connector's, and `tls`, the instance's option of that name."""
    options = certificates.connector_options(options.pop("tls", certificates.default_option())) | options
    return tarantool.Connection(
        host,
        port,
        user=user,
        password=password,
        socket_timeout=timeout_s,
        connection_timeout=2,
        reconnect_max_attempts=0,
        fetch_schema=False,
        **options,
    )


class Instance:
    """One tarantool process. `config` holds the options of `picodata.start`, `prefix` the words that precede the
    command, and `env` extra environment variables."""

    def __init__(self, folder, prefix=(), env=None, **config):
        self.folder = pathlib.Path(folder)
        self.folder.mkdir(parents=True, exist_ok=True)
        listen = config.get("listen") or f"127.0.0.1:{ports.take()}"
        self.host, self.port = listen.rsplit(":", 1)[0], int(listen.rsplit(":", 1)[1])
        self.prefix, self.env = list(prefix), env or {}
        self.config = {
            "data_dir": str(self.folder / "data"),
            "listen": listen,
            "admin_password": PASSWORD,
            "cluster_secret": PASSWORD,
            # Large rows take more memory in Tarantool 2.11 and later.
            "memtx_memory": (128 if TARANTOOL < (2, 11) else 256) << 20,
            **({"tls": tls} if (tls := certificates.default_option()) else {}),
            **config,
        }
        self.connector_options = {}
        self.name = self.config["name"]
        self.address = self.config["listen"]
        self.log_path = self.folder / f"{self.name}.log"
        self.process = None
        self._monitor = None
        self._connection = None

    def startup_script(self):
        return START.format(lua(self.config))

    def start(self):
        """Starts the process and does not wait for it."""
        assert not self.is_running()
        script = self.folder / f"{self.name}.lua"
        script.write_text(self.startup_script())
        with open(self.log_path, "ab") as log:
            offset = log.tell()
            self.process = subprocess.Popen(
                [*self.prefix, "tarantool", str(script)],
                cwd=self.folder,
                env={**environment(), **self.env},
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=subprocess.STDOUT,
                preexec_fn=die_with_parent,
            )
        self._monitor = CrashMonitor(self.name, self.process, self.log_path, offset)
        return self

    def is_running(self):
        """Whether the process has started and has not begun to exit. After an exit, its status is known."""
        if self.process is None or self.process.poll() is not None:
            return False
        if not self._is_exiting():
            return True
        self.process.wait(WAIT_S)
        return False

    def _is_exiting(self):
        """Linux closes a process's sockets before it reports the exit. A whole failover can happen in between."""
        try:
            return bool(int(self._stat_fields("stat")[6]) & PF_EXITING)
        except (FileNotFoundError, ProcessLookupError):
            # Another thread has just collected the exit status.
            return True

    def is_listening(self):
        """Whether a process accepts connections at the instance's address."""
        with socket.socket() as probe:
            return probe.connect_ex((self.host, self.port)) == 0

    def stop(self, timeout_s=WAIT_S):
        """Sends SIGTERM and waits for the process to exit."""
        self._end(signal.SIGTERM, timeout_s)

    def kill(self):
        """Sends SIGKILL and waits for the process to exit."""
        self._end(signal.SIGKILL, WAIT_S)

    def send_signal(self, number):
        """Sends a signal that may end the process, and does not wait."""
        # The benchmarks start other systems' processes themselves, without a monitor.
        if self._monitor:
            self._monitor.planned_statuses.add(-number)
        self.process.send_signal(number)

    def _end(self, number, timeout_s):
        self.disconnect()
        if self.is_running():
            self.send_signal(number)
            self.process.wait(timeout_s)
        if self._monitor:
            self._monitor.scan_log()

    def pause(self):
        """Sends SIGSTOP and waits until all threads have stopped."""
        self.process.send_signal(signal.SIGSTOP)
        if self.process.returncode is None:
            os.waitid(os.P_PID, self.process.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)

    def resume(self):
        self.process.send_signal(signal.SIGCONT)

    def exit_code(self, timeout_s=WAIT_S):
        """Waits for the process to exit by itself, and returns its exit code. This makes the exit a planned one."""
        status = self.process.wait(timeout_s)
        self._monitor.planned_statuses.add(status)
        self._monitor.scan_log()
        return status

    def log(self):
        return self.log_path.read_text(errors="replace") if self.log_path.exists() else ""

    def connect(self, user="admin", password=None, timeout_s=WAIT_S):
        """Opens a new connection. The password defaults to `admin_password` from the configuration."""
        password = self.config["admin_password"] if password is None else password
        options = {"tls": self.config.get("tls"), **self.connector_options}
        return connect(self.host, self.port, user, password, timeout_s, **options)

    @property
    def connection(self):
        if self._connection is None or self._connection.is_closed():
            self._connection = self.connect()
        return self._connection

    def disconnect(self):
        if self._connection is not None:
            with contextlib.suppress(Exception):
                self._connection.close()
        self._connection = None

    def call(self, function, *args):
        """Calls a function by its name under `picodata` and returns its result."""
        try:
            result = self.connection.call(f"picodata.{function}", args)
        except (tarantool.error.NetworkError, OSError):
            self.disconnect()
            raise
        return result[0] if len(result) else None

    def sql(self, text, *params, **options):
        """Runs a statement and returns its rows as lists, or the number of rows changed."""
        result = self.call("sql", text, list(params), *([options] if options else []))
        return result["rows"] if "rows" in result else result["row_count"]

    def eval(self, code, *args):
        return list(self.connection.eval(code, args))

    def trigger_count(self, table):
        """Returns the number of a table's on_replace triggers. Lua's API does not list the native ones."""
        return self.eval(COUNT_TRIGGERS, table)[0]

    def status(self):
        return self.call("status")

    def replicaset(self, name):
        """Returns a replicaset's entry in this instance's status."""
        return {r["name"]: r for r in self.status()["replicasets"]}[name]

    def state_of(self, other):
        """Returns the state of another instance according to this one."""
        return {i["name"]: i["state"] for i in self.status()["instances"]}[other.name]

    def in_sync(self, name):
        """Returns the names of a replicaset's in-sync members."""
        return set(self.replicaset(name)["in_sync"])

    def wait_for_failover(self, name, old):
        """Waits until this instance knows that replicaset `name` has another master and `old` is not in sync.

        These are two changes of the catalog. Between them, a wait for `old` to be in sync again would end at once.
        """

        def has_failed_over():
            replicaset = self.replicaset(name)
            return replicaset["master"] not in (None, old.name) and old.name not in replicaset["in_sync"]

        wait_until(has_failed_over, f"a failover from {old.name}", expired=ClusterNotReady)

    def resident_bytes(self):
        """The size of the process in physical memory."""
        pages = pathlib.Path(f"/proc/{self.process.pid}/statm").read_text().split()[1]
        return int(pages) * os.sysconf("SC_PAGE_SIZE")

    def cpu_s(self):
        """CPU seconds that the process has used, all threads."""
        return self._cpu_s("stat")

    def tx_cpu_s(self):
        """CPU seconds of the thread that runs Tarantool's fibers."""
        return self._cpu_s(f"task/{self.process.pid}/stat")

    def _cpu_s(self, file):
        fields = self._stat_fields(file)
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")

    def _stat_fields(self, file):
        """Returns the fields of a `stat` file in /proc that follow the process's name."""
        return pathlib.Path(f"/proc/{self.process.pid}/{file}").read_text().rsplit(")", 1)[1].split()
