"""Compares the PostgreSQL port with PostgreSQL itself, and prints a table: `python -m bench.pg [PART...]`.

The clients are pgbench, sysbench and psql. Both servers listen on loopback TCP without TLS, have no replicas, and write
their logs without fsync. They run in alternating turns, and each figure is the median of the turns. CPU time is that of
all server processes. A part that fails does not stop the others, but fails the command.
"""

import argparse
import concurrent.futures
import contextlib
import os
import pathlib
import re
import resource
import signal
import statistics
import subprocess
import sys
import tempfile
import threading
import time
import traceback

import psycopg

from bench import imports
from bench.operations import machine
from bench.short.servers import tree_cpu_s
from harness import Cluster, pg, ports, postgres

START_S = 120
WARM_UP_S = 1
CLIENTS = 32
MIB = 1 << 20
# box.snapshot fails while an automatic checkpoint runs, and Tarantool has no event for the end of that.
CHECKPOINT = "while box.info.gc().checkpoint_is_in_progress do require('fiber').sleep(0.1) end box.snapshot()"


class Server:
    """A running database. `parameters` are libpq's, and `pids` are its processes without their children."""

    def __init__(self, parameters, pids, instances=()):
        self.parameters, self.pids, self.instances = parameters, pids, instances

    def checkpoint(self):
        """Otherwise the checkpoint that loading has made due would run during the first turns."""
        if not self.instances:
            self.execute("CHECKPOINT")
        for instance in self.instances:
            instance.eval(CHECKPOINT)

    def connect(self):
        return psycopg.connect(autocommit=True, prepare_threshold=None, **self.parameters)

    def execute(self, *texts):
        with self.connect() as connection:
            for text in texts:
                connection.execute(text)

    def run(self, *words):
        """Runs a client, and returns its output."""
        names = {key: f"PG{'database' if key == 'dbname' else key}".upper() for key in self.parameters}
        env = {"PATH": os.environ["PATH"]} | {names[key]: str(value) for key, value in self.parameters.items()}
        done = subprocess.run(list(map(str, words)), env=env, capture_output=True, text=True, check=False)
        if done.returncode:
            raise RuntimeError(f"{words[0]} failed: {done.stderr[-2000:]}{done.stdout[-2000:]}")
        return done.stdout

    def cpu_s(self):
        return sum(map(tree_cpu_s, self.pids))

    def memory_bytes(self):
        """The physical memory of all processes, in which a shared page counts once."""
        children = (pathlib.Path(f"/proc/{pid}/task/{pid}/children").read_text().split() for pid in self.pids)
        pids = [*self.pids, *(child for some in children for child in some)]
        reports = (pathlib.Path(f"/proc/{pid}/smaps_rollup").read_text() for pid in pids)
        return sum(number_after(r"^Pss:", report) * 1024 for report in reports)


class Servers(contextlib.ExitStack):
    """Stops the databases on exit. Each part has its own, so that idle ones do not compete for the processors."""

    def folder(self):
        return pathlib.Path(self.enter_context(tempfile.TemporaryDirectory(prefix="picodata-bench-")))

    def picodata(self, replicasets=1, tls=False):
        cluster = Cluster(self.folder(), replicasets, memtx_memory=2 << 30)
        self.callback(cluster.kill)
        pg.start(cluster, tls=tls).wait_balanced(START_S)
        # Loading makes the replicasets uneven, and a move would be measured too.
        cluster[0].call("set_setting", "balance", False)
        return Server(pg.parameters(cluster[0]), [instance.process.pid for instance in cluster], list(cluster))

    def postgres(self, **settings):
        server = postgres.Server(listen_addresses="127.0.0.1", port=ports.take(), shared_buffers="1GB", **settings)
        self.callback(server.stop)
        login = {"user": postgres.USER, "password": "", "dbname": "postgres", "sslmode": "disable"}
        return Server({"host": "127.0.0.1", "port": server.start().port, **login}, [server.process.pid])

    def both(self, replicasets=1):
        return self.picodata(replicasets), self.postgres()


def number_after(label, text):
    return float(re.search(label + r"\s*([\d.]+)", text, re.MULTILINE)[1])


def alternate(pair, turns, turn):
    """Calls `turn` for the servers in turns. It returns figures by name; so does this, with a list for each server."""
    results = [[turn(server) for server in pair] for _ in range(turns)]
    return {name: [[figures[at][name] for figures in results] for at in range(len(pair))] for name in results[0][0]}


def cell(values):
    def show(value):
        return f"{value:,.0f}" if value >= 100 else f"{value:.3g}"

    spread = f" ({show(min(values))} to {show(max(values))})" if len(values) > 1 else ""
    return show(statistics.median(values)) + spread


def row(subject, ours, theirs=None):
    ratio = f"{statistics.median(ours) / statistics.median(theirs):.2f}" if theirs else ""
    print(f"| {subject} | {cell(ours)} | {cell(theirs) if theirs else ''} | {ratio} |", flush=True)


def rows(subject, figures):
    for name, values in figures.items():
        row(f"{subject}: {name}", *values)


def compare_load(subject, pair, args, load):
    """`load` runs for so many seconds, and returns the number of transactions and their rate."""

    def turn(server):
        before_s = server.cpu_s()
        count, rate = load(server, args.seconds)
        return {"transactions/s": rate, "server CPU, µs each": (server.cpu_s() - before_s) * 1e6 / count}

    for server in pair:
        server.checkpoint()
        load(server, WARM_UP_S)
    figures = alternate(pair, args.turns, turn)
    rows(subject, figures)
    return figures


def pgbench(*options):
    def load(server, seconds):
        output = server.run("pgbench", "-n", "-M", "prepared", "-T", seconds, *options)
        if number_after("number of failed transactions:", output):
            raise RuntimeError(f"transactions have failed: {output}")
        return number_after("transactions actually processed:", output), number_after("tps =", output)

    return load


def with_pgbench_tables(pair, args):
    for server in pair:
        server.run("pgbench", "-i", "-q", "-s", args.scale)
    return pair


def select(servers, args):
    pair = with_pgbench_tables(servers.both(), args)
    compare_load(f"pgbench -S, {CLIENTS} clients", pair, args, pgbench("-S", "-c", CLIENTS))
    rates = compare_load("pgbench -S, 1 client", pair, args, pgbench("-S"))["transactions/s"]
    row("pgbench -S, 1 client: latency, µs", *([1e6 / rate for rate in turns] for turns in rates))


def tpcb(servers, args):
    compare_load(f"TPC-B, {CLIENTS} clients", with_pgbench_tables(servers.both(), args), args, pgbench("-c", CLIENTS))


def ids(servers, args):
    """Both columns are picodata's: with ordered ids, and with CACHE 100. Each instance has half the clients."""
    cluster, folder = servers.picodata(2), servers.folder()
    gateways = [Server(pg.parameters(instance), []) for instance in cluster.instances]
    scripts = {}
    for name, options in (("ordered", ""), ("cached", "(CACHE 100)")):
        cluster.execute(f"CREATE TABLE {name} (id BIGINT GENERATED ALWAYS AS IDENTITY {options} PRIMARY KEY, v INT)")
        (folder / name).write_text(f"INSERT INTO {name} (v) VALUES (1)")
        scripts[Server(cluster.parameters, cluster.pids, cluster.instances)] = folder / name

    def load(server, seconds):
        half = pgbench("-f", scripts[server], "-c", CLIENTS // 2)
        with concurrent.futures.ThreadPoolExecutor() as pool:
            return map(sum, zip(*pool.map(lambda gateway: half(gateway, seconds), gateways), strict=True))

    compare_load(f"INSERT, {CLIENTS} clients, ordered ids against picodata with CACHE 100", list(scripts), args, load)


def tpcb2(servers, args):
    pair = with_pgbench_tables(servers.both(replicasets=2), args)
    compare_load(f"TPC-B on two replicasets, {CLIENTS} clients", pair, args, pgbench("-c", CLIENTS))


def sysbench(servers, args):
    def run(server, *words):
        names = {"host": "host", "port": "port", "user": "user", "password": "password", "db": "dbname"}
        login = [f"--pgsql-{name}={server.parameters[key]}" for name, key in names.items()]
        size = f"--table-size={args.scale * 100_000}"
        return server.run("sysbench", "oltp_read_write", "--db-driver=pgsql", *login, size, *words)

    def load(server, seconds):
        output = run(server, f"--threads={CLIENTS}", f"--time={seconds}", "run")
        return number_after("transactions:", output), number_after(r"transactions:\s*\d+\s*\(", output)

    pair = servers.both()
    for server in pair:
        run(server, "prepare")
        server.execute("VACUUM ANALYZE")
    compare_load(f"sysbench oltp_read_write, {CLIENTS} clients", pair, args, load)


def copy(servers, args):
    folder = servers.folder()
    imports.write_file(folder / "in.csv", args.rows)

    def timed(server, direction, file):
        before_s, started = server.cpu_s(), time.monotonic()
        output = server.run("psql", "-X", "-c", f"\\copy orders {direction} '{folder / file}' CSV HEADER")
        elapsed_s, used_s = time.monotonic() - started, server.cpu_s() - before_s
        assert output == f"COPY {args.rows}\n", output
        return {
            f"{direction}, rows/s": args.rows / elapsed_s,
            f"{direction}, server CPU, µs a row": used_s * 1e6 / args.rows,
        }

    def turn(server):
        server.execute("DROP TABLE IF EXISTS orders", imports.TABLE)
        return timed(server, "FROM", "in.csv") | timed(server, "TO", "out.csv")

    rows(f"COPY of {args.rows:,} rows", alternate(servers.both(), args.turns, turn))


def idle(servers, args):
    def kilobytes(server):
        with contextlib.ExitStack() as connections:
            # The first connection pays for what all share.
            connections.enter_context(server.connect()).execute("SELECT 1")
            before = server.memory_bytes()
            for _ in range(args.connections):
                connections.enter_context(server.connect()).execute("SELECT 1")
            return [(server.memory_bytes() - before) / args.connections / 1000]

    subject, theirs = f"{args.connections:,} idle connections", servers.postgres(max_connections=args.connections + 10)
    row(f"{subject}: KB each", kilobytes(servers.picodata()), kilobytes(theirs))
    row(f"{subject} with TLS: KB each", kilobytes(servers.picodata(tls=True)))


def slow_reader(servers, args):
    """The reader takes at least `--turns` times `--seconds`, while four clients update rows of the same table."""
    server, is_read = servers.picodata(), threading.Event()
    count, step = args.reader_rows, min(args.reader_rows, 100_000)
    fill = "INSERT INTO t SELECT n, 0 FROM generate_series({}, {}) AS g (n)"
    server.execute("CREATE TABLE t (id INT PRIMARY KEY, v INT)")
    server.execute(*(fill.format(first + 1, min(first + step, count)) for first in range(0, count, step)))
    script = servers.folder() / "update.sql"
    script.write_text(f"\\set id random(1, {count})\nUPDATE t SET v = v + 1 WHERE id = :id\n")
    write = pgbench("-c", 4, "-f", script)

    def keep_writing():
        while not is_read.is_set():
            write(server, 1)

    write(server, WARM_UP_S)
    with server.connect() as connection, concurrent.futures.ThreadPoolExecutor() as pool:
        before = peak = server.memory_bytes()
        writers, read = pool.submit(keep_writing), 0
        try:
            for read, _ in enumerate(connection.cursor().stream("SELECT * FROM t"), 1):
                if read % max(count // 100, 1) == 0:
                    time.sleep(args.turns * args.seconds / 100)
                    peak = max(peak, server.memory_bytes())
        finally:
            is_read.set()
        writers.result()
    assert read == count, read
    row(f"{count:,} rows to a slow reader beside writers: growth, MB", [(peak - before) / MIB])


def describe(servers, args):
    """The time is that of the command within psql, without starting and connecting."""
    table = "CREATE TABLE t{} (id INT PRIMARY KEY, name TEXT NOT NULL, total DECIMAL(12,2) DEFAULT 0)"
    pair, tables = servers.both(), [table.format(number) for number in range(args.tables)]

    def milliseconds(server, command):
        clock = ["-c", "\\! date +clock=%s.%N"]
        output = server.run("psql", "-X", "-v", "ON_ERROR_STOP=1", *clock, "-c", command, *clock)
        start, end = map(float, re.findall(r"clock=([\d.]+)", output))
        return (end - start) * 1e3

    def turn(server):
        return {f"`{command}`, ms": milliseconds(server, command) for command in ("\\d", "\\d t0")}

    for server in pair:
        server.execute(*tables)
        turn(server)
    rows(f"{args.tables:,} tables", alternate(pair, args.turns, turn))


PARTS = {part.__name__: part for part in (select, tpcb, tpcb2, ids, sysbench, copy, idle, slow_reader, describe)}
SIZES = {
    "seconds": (5, "the duration of a turn"),
    "turns": (5, "the number of turns"),
    "scale": (10, "the size of the tables of pgbench and sysbench, in 100,000 rows"),
    "rows": (1_000_000, "the rows of COPY"),
    "connections": (1000, "the idle connections"),
    "reader-rows": (10_000_000, "the rows of the slow reader"),
    "tables": (1000, "the tables for \\d"),
}


def parse_arguments():
    parser = argparse.ArgumentParser(prog="python -m bench.pg", description=__doc__)
    parser.add_argument("parts", nargs="*", metavar="PART", help=f"of {', '.join(PARTS)}; all by default")
    for name, (default, meaning) in SIZES.items():
        parser.add_argument(f"--{name}", type=int, default=default, help=f"{meaning}; {default:,} by default")
    args = parser.parse_args()
    if not set(args.parts) <= set(PARTS):
        parser.error(f"the parts are {', '.join(PARTS)}")
    if any(getattr(args, name.replace("-", "_")) < 1 for name in SIZES):
        parser.error("all sizes must be at least 1")
    return args


def main():
    args, failed = parse_arguments(), []
    # Exiting by an exception stops the servers and removes their folders.
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, lambda number, _: sys.exit(128 + number))
    resource.setrlimit(resource.RLIMIT_NOFILE, [resource.getrlimit(resource.RLIMIT_NOFILE)[1]] * 2)
    print(f"\n## The PostgreSQL protocol\n\n{machine()}; turns: {args.turns} of {args.seconds} s\n")
    print("| figure | picodata | PostgreSQL | ratio |\n|---|---|---|---|", flush=True)
    for name in args.parts or PARTS:
        try:
            with Servers() as servers:
                PARTS[name](servers, args)
        except Exception:
            traceback.print_exc()
            failed.append(name)
    if failed:
        sys.exit(f"failed: {', '.join(failed)}")


if __name__ == "__main__":
    main()
