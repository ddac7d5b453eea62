"""Instances and clusters of real processes, for tests and benchmarks.

An `Instance` is one tarantool process in its own folder, started with one call of `picodata.start`. A `Cluster` is a
set of instances that list each other as peers. All requests use the public API, over IPROTO with the official
connector.
"""

import contextlib
import ctypes
import os
import pathlib
import re
import signal
import socket
import subprocess
import time

import ports
import tarantool

ROOT = pathlib.Path(__file__).resolve().parents[2]
PASSWORD = "secret"
# The version of the tarantool that comes first on PATH, such as (2, 6).
TARANTOOL = tuple(
    int(number)
    for number in re.findall(r"\d+", subprocess.run(["tarantool", "-v"], capture_output=True, text=True).stdout)[:2]
)
WAIT_S = 30
POLL_S = 0.02
LOG_TAIL_CHARS = 6000

# The startup script. If the start fails, it prints the error in a form that tests parse.
START = """
local ok, err = pcall(require('picodata').start, {})
if not ok then
    io.stderr:write(('refused with %s: %s\\n'):format(err.code, err.message or err))
    os.exit(1)
end
"""

PR_SET_PDEATHSIG = 1
_libc = ctypes.CDLL(None)


def _die_with_parent():
    _libc.prctl(PR_SET_PDEATHSIG, signal.SIGKILL)


def environment():
    """Returns the environment in which tarantool finds the build of this checkout."""
    return {
        **os.environ,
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


def wait_until(condition, what, timeout_s=WAIT_S):
    """Polls `condition` and returns its first true result. Connector, OS and lookup errors count as 'not yet'."""
    deadline = time.monotonic() + timeout_s
    last = None
    while True:
        try:
            result = condition()
            if result:
                return result
            last = f"it answered {result!r}"
        except (tarantool.error.Error, OSError, KeyError, IndexError) as error:
            last = f"it raised {error!r}"
        if time.monotonic() > deadline:
            raise AssertionError(f"waited {timeout_s} s for {what}; last {last}")
        time.sleep(POLL_S)


def connect(host, port, user="admin", password=PASSWORD, timeout_s=10):
    return tarantool.Connection(
        host,
        port,
        user=user,
        password=password,
        socket_timeout=timeout_s,
        connection_timeout=2,
        reconnect_max_attempts=0,
        fetch_schema=False,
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
            **config,
        }
        self.name = self.config["name"]
        self.address = self.config["listen"]
        self.log_path = self.folder / f"{self.name}.log"
        self.process = None
        self._connection = None

    def start(self):
        """Starts the process and does not wait for it."""
        assert not self.is_running()
        script = self.folder / f"{self.name}.lua"
        script.write_text(START.format(lua(self.config)))
        with open(self.log_path, "ab") as log:
            self.process = subprocess.Popen(
                [*self.prefix, "tarantool", str(script)],
                cwd=self.folder,
                env={**environment(), **self.env},
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=subprocess.STDOUT,
                preexec_fn=_die_with_parent,
            )
        return self

    def is_running(self):
        return self.process is not None and self.process.poll() is None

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

    def _end(self, number, timeout_s):
        self.disconnect()
        if self.is_running():
            self.process.send_signal(number)
            self.process.wait(timeout_s)

    def pause(self):
        """Sends SIGSTOP and waits until all threads have stopped."""
        self.process.send_signal(signal.SIGSTOP)
        if self.process.returncode is None:
            os.waitid(os.P_PID, self.process.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)

    def resume(self):
        self.process.send_signal(signal.SIGCONT)

    def exit_code(self, timeout_s=WAIT_S):
        """Waits for the process to exit by itself, and returns its exit code."""
        return self.process.wait(timeout_s)

    def log(self):
        return self.log_path.read_text(errors="replace") if self.log_path.exists() else ""

    def connect(self, user="admin", password=None, timeout_s=10):
        """Opens a new connection. The password defaults to `admin_password` from the configuration."""
        password = self.config["admin_password"] if password is None else password
        return connect(self.host, self.port, user, password, timeout_s)

    @property
    def connection(self):
        if self._connection is None or self._connection.is_closed():
            self._connection = self.connect(timeout_s=60)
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

    def sql(self, text, *params):
        """Runs a statement and returns its rows as lists, or the number of rows changed."""
        result = self.call("sql", text, list(params))
        return result["rows"] if "rows" in result else result["row_count"]

    def eval(self, code, *args):
        return list(self.connection.eval(code, args))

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

    def cpu_s(self):
        """CPU seconds that the process has used, all threads."""
        return self._cpu_s("stat")

    def tx_cpu_s(self):
        """CPU seconds of the thread that runs Tarantool's fibers."""
        return self._cpu_s(f"task/{self.process.pid}/stat")

    def _cpu_s(self, file):
        fields = pathlib.Path(f"/proc/{self.process.pid}/{file}").read_text().rsplit(")", 1)[1].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


class Cluster:
    """Instances i1, i2, ... that list each other as peers. With a `network`, each runs on its own host."""

    def __init__(self, folder, size, replication_factor=1, network=None, **config):
        self.folder = pathlib.Path(folder)
        self.config = {"cluster": "test", "replication_factor": replication_factor, **config}
        self.instances = []
        hosts = [network.address(i) if network else "127.0.0.1" for i in range(size)]
        self.peers = [f"{host}:{3301 if network else ports.take()}" for host in hosts]
        for i, listen in enumerate(self.peers):
            self.add(listen=listen, prefix=network.prefix(i) if network else ())

    def __getitem__(self, index):
        return self.instances[index]

    def __iter__(self):
        return iter(self.instances)

    def __len__(self):
        return len(self.instances)

    def add(self, **config):
        """Adds an instance without starting it."""
        name = f"i{len(self.instances) + 1}"
        config = {"name": name, "peers": self.peers, **self.config, **config}
        instance = Instance(self.folder / config["name"], **config)
        self.instances.append(instance)
        return instance

    def replace(self, old):
        """Replaces a stopped instance with a new one at the same address, without starting it."""
        at = self.instances.index(old)
        name = f"{old.name}n"
        config = {"name": name, "peers": self.peers, **self.config, "tier": old.config.get("tier")}
        new = Instance(self.folder / name, listen=old.address, prefix=old.prefix, env=old.env, **config)
        self.instances[at] = new
        return new

    def start(self):
        """Starts all instances at once and waits for them: see `wait_whole`."""
        for instance in self.instances:
            instance.start()
        return self.wait_whole()

    def stop(self):
        for instance in self.instances:
            if instance.is_running():
                instance.process.send_signal(signal.SIGTERM)
        for instance in self.instances:
            instance.stop()

    def kill(self):
        for instance in self.instances:
            instance.kill()

    def by_name(self, name):
        return next(i for i in self.instances if i.name == name)

    def running(self):
        return [i for i in self.instances if i.is_running()]

    def wait_whole(self, timeout_s=WAIT_S):
        """Waits until every running instance sees all of them online, a leader, and all buckets with masters."""
        for instance in self.running():
            self.wait_on(instance, lambda i: self._is_whole(i.status()), "a whole cluster", timeout_s)
        return self

    def is_whole(self):
        """Whether the condition of `wait_whole` holds now. Raises if an instance does not respond."""
        return all(self._is_whole(instance.status()) for instance in self.running())

    def _is_whole(self, status):
        online = {i["name"] for i in status["instances"] if i["state"] == "Online"}
        served = all(r["master"] for r in status["replicasets"]) and any(r["buckets"] for r in status["replicasets"])
        return status["leader"] and served and online >= {i.name for i in self.running()}

    def wait_balanced(self, timeout_s=WAIT_S):
        """Waits until the replicasets own equal shares of the buckets, as far as their number allows."""

        def balanced(instance):
            shares = [r["buckets"] for r in instance.status()["replicasets"]]
            return max(shares) - min(shares) <= 1

        for instance in self.running():
            self.wait_on(instance, balanced, "equal shares of the buckets", timeout_s)
        return self

    def wait_in_sync(self, timeout_s=WAIT_S):
        """Waits until all members of all replicasets are in sync."""

        def all_in_sync():
            status = self.running()[0].status()
            replicasets = [i["replicaset"] for i in status["instances"] if i["state"] != "Expelled"]
            return all(len(r["in_sync"]) == replicasets.count(r["name"]) for r in status["replicasets"])

        wait_until(all_in_sync, "all members to be in sync", timeout_s)

    def wait_one_schema(self, timeout_s=WAIT_S):
        """Waits until all running instances report the same Tarantool schema, and it matches the catalog."""

        def one_schema():
            status, names = self.running()[0].status(), {i.name for i in self.running()}
            found = {(i["schema_version"], i["schema_digest"]) for i in status["instances"] if i["name"] in names}
            if status["differs"] or len(found) > 1:
                raise KeyError(status["differs"], found)
            return found.pop()[1]

        return wait_until(one_schema, "one schema", timeout_s)

    def wait_on(self, instance, condition, what, timeout_s=WAIT_S):
        """Waits for a condition on one instance; fails at once if its process exits."""

        def checked():
            if not instance.is_running():
                raise AssertionError(f"{instance.name} ended with {instance.process.poll()} during the wait for {what}")
            return condition(instance)

        return wait_until(checked, f"{what} on {instance.name}", timeout_s)

    def leader(self):
        """Waits until all running instances agree on the Raft leader, and returns it."""

        def agreed():
            leaders = {i.status()["leader"] for i in self.running()}
            return leaders.pop() if len(leaders) == 1 else None

        return self.by_name(wait_until(agreed, "one leader"))

    def master_of(self, replicaset):
        return self.by_name(self.running()[0].replicaset(replicaset)["master"])

    def pick(self, with_leader=False):
        """Picks a replicaset with or without the Raft leader. Returns its name, master, replica and an outside
        instance."""
        leader = self.leader().name
        status = self.running()[0].status()
        replicaset_of = {i["name"]: i["replicaset"] for i in status["instances"]}
        name = next(r["name"] for r in status["replicasets"] if (r["name"] == replicaset_of[leader]) == with_leader)
        master = self.master_of(name)
        replica = next(i for i in self if replicaset_of[i.name] == name and i is not master)
        return name, master, replica, next(i for i in self if replicaset_of[i.name] != name)
