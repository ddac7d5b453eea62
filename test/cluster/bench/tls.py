"""Compares a cluster that has the option `tls` with one that has not: `python -m bench.tls [PART...]`.

They run in alternating turns, and each figure is the median of the turns. CPU time is that of all server processes.
The PostgreSQL port has no TLS in either, so its figures show only the path between instances.
"""

import argparse
import contextlib
import multiprocessing
import socket
import ssl
import time

from bench import pg as pg_bench
from bench.operations import load, machine, make_router
from bench.pg import Server, Servers, alternate, row, rows
from bench.short.servers import LOGIN, tree_cpu_s
from harness import Cluster, certificates, pg

KEYS = 100_000
HANDSHAKES_PER_S = 500
TABLE = "CREATE TABLE kv (id BIGINT PRIMARY KEY, value TEXT)"


def new_clusters(servers, size, replication_factor=1):
    """Returns a cluster with TLS and one without. They are not started yet."""
    folder = servers.folder()
    options = {"tls": certificates.for_loopback(folder / "certs"), "plain": None}
    pair = [Cluster(folder / it, size, replication_factor, memtx_memory=1 << 30, tls=options[it]) for it in options]
    for cluster in pair:
        servers.callback(cluster.kill)
    return pair


def with_rows(instance):
    instance.sql(TABLE)
    load(instance, "put", in_flight=64, keys=KEYS, requests=KEYS, milliseconds=600_000, login=LOGIN)
    return instance


def compare(subject, targets, args, operation, in_flight):
    """`targets` has a cluster and the instance that takes the requests, with TLS and without."""

    def turn(target):
        cluster, instance = target

        def cpu_s():
            return sum(tree_cpu_s(each.process.pid) for each in cluster)

        before_s, milliseconds = cpu_s(), int(args.seconds * 1000)
        result = load(instance, operation, in_flight=in_flight, keys=KEYS, milliseconds=milliseconds, login=LOGIN)
        return {"CPU, µs": (cpu_s() - before_s) * 1e6 / result["operations"], "median latency, µs": result["p50_us"]}

    rows(f"{subject}, {in_flight} in flight", alternate(targets, args.turns, turn))


def routed(servers, args):
    pair = [cluster.start().wait_balanced() for cluster in new_clusters(servers, 3)]
    targets = [(cluster, with_rows(make_router(cluster)[0])) for cluster in pair]
    for operation in ("put", "get"):
        for in_flight in (1, 64):
            compare(f"{operation} through a router", targets, args, operation, in_flight)


def replicated(servers, args):
    targets = []
    for cluster in new_clusters(servers, 2, replication_factor=2):
        cluster.start().wait_in_sync()
        targets.append((cluster, with_rows(cluster.master_of("default_1"))))
    for in_flight in (1, 64):
        compare("a replicated write", targets, args, "put", in_flight)
    compare("get on the master", targets, args, "get", 64)


def port(servers, args):
    pair = []
    for cluster in new_clusters(servers, 2):
        for instance in pg.with_pg(cluster, tls=False):
            instance.config["pg"]["tls"] = False
        cluster.start().wait_balanced()
        cluster[0].call("set_setting", "balance", False)
        pg.wait_ready(cluster[0])
        pair.append(Server(pg.parameters(cluster[0]), [instance.process.pid for instance in cluster], list(cluster)))
    pg_bench.with_pgbench_tables(pair, args)
    for name, options in [("pgbench -S", ["-S"]), ("TPC-B", [])]:
        for clients in (1, 8):
            subject = f"{name} on two replicasets, {clients} clients"
            pg_bench.compare_load(subject, pair, args, pg_bench.pgbench(*options, "-c", clients))


def shake_hands(instance, count):
    context, due = ssl.create_default_context(cafile=instance.config["tls"]["ca"]), time.monotonic()
    # With P-384, which some machines prefer, this client would need two processors.
    context.set_ecdh_curve("prime256v1")
    while True:
        with context.wrap_socket(
            socket.create_connection((instance.host, instance.port)), server_hostname=instance.host
        ):
            count.value += 1
        due += 1 / HANDSHAKES_PER_S
        time.sleep(max(0, due - time.monotonic()))


@contextlib.contextmanager
def handshaking(instance):
    count, began = multiprocessing.Value("q"), time.monotonic()
    process = multiprocessing.Process(target=shake_hands, args=(instance, count))
    process.start()
    try:
        yield
    finally:
        process.kill()
        process.join()
    if count.value < 0.9 * HANDSHAKES_PER_S * (time.monotonic() - began):
        raise RuntimeError(f"only {count.value} handshakes were made")


def handshakes(servers, args):
    instance = with_rows(new_clusters(servers, 1)[0].start()[0])

    def p99_us(beside, in_flight):
        with beside(instance):
            milliseconds = int(args.seconds * 1000)
            result = load(instance, "get", in_flight=in_flight, keys=KEYS, milliseconds=milliseconds, login=LOGIN)
        return {"p99": result["p99_us"]}

    for in_flight in (1, 32):
        figures = alternate([handshaking, contextlib.nullcontext], args.turns, lambda it, n=in_flight: p99_us(it, n))
        row(f"p99 of gets, {in_flight} in flight, µs: beside handshakes, and at rest", *figures["p99"])


PARTS = {part.__name__: part for part in (routed, replicated, port, handshakes)}


def main():
    parser = argparse.ArgumentParser(prog="python -m bench.tls", description=__doc__)
    parser.add_argument("parts", nargs="*", metavar="PART", help=f"of {', '.join(PARTS)}; all by default")
    parser.add_argument("--seconds", type=int, default=2, help="duration of one turn")
    parser.add_argument("--turns", type=int, default=3)
    parser.add_argument("--scale", type=int, default=2, help="pgbench's scale")
    args = parser.parse_args()
    if not set(args.parts) <= set(PARTS):
        parser.error(f"the parts are {', '.join(PARTS)}")
    print(f"\n## TLS\n\n{machine()}\n\n| | with TLS | without | ratio |\n|---|---|---|---|", flush=True)
    for name in args.parts or PARTS:
        with Servers() as servers:
            PARTS[name](servers, args)


if __name__ == "__main__":
    main()
