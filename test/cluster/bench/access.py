"""Benchmarks users, privileges and procedures: `python -m bench.access`; `many` runs only the last part.

Uses four instances in two replicasets, as the tests do. Times are from request to response. CPU microseconds are per
operation, summed over all instances, read from /proc in alternating runs.
"""

import argparse
import concurrent.futures
import itertools
import pathlib
import statistics
import tempfile
import time

from bench.operations import KEY, Cpu, Pinger, load_calls
from harness import Cluster

PASSWORD = "a good password"
CHANGES = 100
TURNS = 11
LOAD = {"in_flight": 64, "milliseconds": 1000}
ADMIN, APP = "admin:secret", f"app:{PASSWORD}"
ROLES, GRANTS_EACH = 10_000, 10
PROCEDURES, PROCEDURE_BYTES = 64, 250_000
PAY = """CREATE PROCEDURE pay(b INT, src BIGINT, dst BIGINT, amount BIGINT) LANGUAGE plpgsql AS $$
DECLARE have BIGINT;
BEGIN
  SELECT balance INTO have FROM accounts WHERE bank = b AND id = src;
  IF have IS NULL OR have < amount THEN RAISE EXCEPTION 'account % has too little', src; END IF;
  UPDATE accounts SET balance = balance - amount WHERE bank = b AND id = src;
  UPDATE accounts SET balance = balance + amount WHERE bank = b AND id = dst;
END $$"""
TRANSACTION = """BEGIN; SELECT balance FROM accounts WHERE bank = ? AND id = 10;
UPDATE accounts SET balance = balance - ? WHERE bank = ? AND id = 10;
UPDATE accounts SET balance = balance + ? WHERE bank = ? AND id = 11; COMMIT"""
BUMP = """local row = picodata.crud.get('t', id).rows[1] picodata.crud.replace('t', {id, row and row[2] + 1 or 0})"""


def times_ms(instance, texts):
    found = []
    for text in texts:
        started = time.monotonic()
        instance.sql(text)
        found.append((time.monotonic() - started) * 1000)
    return f"{statistics.median(found):.1f} ms, worst {max(found):.1f} ms"


def changes(first):
    numbers = range(first, first + CHANGES)
    return {
        "CREATE USER": [f"CREATE USER u{n} PASSWORD 'a long password {n}'" for n in numbers[:10]],
        "CREATE ROLE": [f"CREATE ROLE r{n}" for n in numbers],
        "GRANT": [f"GRANT SELECT ON t TO r{n}" for n in numbers],
        "REVOKE": [f"REVOKE SELECT ON t FROM r{n}" for n in numbers],
        "CREATE PROCEDURE": [f"CREATE PROCEDURE p{n}() LANGUAGE sql AS 'SELECT 1'" for n in numbers],
        "DROP USER": [f"DROP USER u{n}" for n in numbers[:10]],
    }


def paired(cluster, pairs):
    """Runs two variants alternately, and reports their CPU cost and the median ratio of the second to the first."""
    costs = {name: [] for name in pairs}
    for _ in range(TURNS):
        for name, run in pairs.items():
            cpu = Cpu(cluster)
            done = run()
            costs[name].append(cpu.per(done["operations"])[0])
    first, second = costs.values()
    ratio = statistics.median(b / a for a, b in zip(first, second, strict=True))
    shown = ", ".join(f"{name} {statistics.median(cost):.1f} us" for name, cost in costs.items())
    return f"{shown}: ratio {ratio:.3f}, {done['operations'] / done['seconds']:.0f} a second"


def calls(instance, login, function, *arguments, **settings):
    return lambda: load_calls(instance, function, *arguments, login=login, **{**LOAD, **settings})


def measure_changes(cluster):
    admin = cluster[0]
    admin.sql("CREATE TABLE t (id BIGINT PRIMARY KEY, v INT)")
    for name, texts in changes(0).items():
        print(f"{name}: {times_ms(admin, texts)}", flush=True)
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        writes = pool.submit(calls(cluster[1], ADMIN, "crud.replace", "t", [KEY, 1], milliseconds=8000))
        for name, texts in changes(1000).items():
            print(f"{name} beside writers: {times_ms(admin, texts)}", flush=True)
        print(f"the writers {'ended too early' if writes.done() else 'went on'}: {writes.result()}")


def measure_rights(cluster):
    admin = cluster[0]
    admin.sql(f"CREATE USER app PASSWORD '{PASSWORD}'")
    for number in range(10):
        admin.sql(f"CREATE ROLE chain{number}")
        admin.sql(f"GRANT chain{number} TO {f'chain{number - 1}' if number else 'app'}")
    admin.sql("GRANT ALL ON t TO chain9")
    users = {"admin": ADMIN, "a user with 10 roles": APP}
    gets = {name: calls(admin, login, "crud.get", "t", KEY) for name, login in users.items()}
    print(f"crud.get by {paired(cluster, gets)}", flush=True)
    firsts = itertools.count(10**9, 10**6)

    def inserts(login):
        return lambda: calls(admin, login, "crud.insert", "t", [KEY, 1], first=next(firsts), keys=10**6)()

    print(f"crud.insert by {paired(cluster, {name: inserts(login) for name, login in users.items()})}", flush=True)
    admin.sql("TRUNCATE t")
    admin.sql(f"CREATE USER watched PASSWORD '{PASSWORD}'")
    admin.sql("GRANT chain0 TO watched")
    admin.sql("ALTER USER watched SET audit = 'read,write'")
    users = {"without audit": APP, "with": f"watched:{PASSWORD}"}
    writes = {name: calls(admin, login, "crud.replace", "t", [KEY, 1]) for name, login in users.items()}
    print(f"crud.replace {paired(cluster, writes)}", flush=True)


def measure_procedures(cluster):
    admin = cluster[0]
    admin.sql(
        "CREATE TABLE accounts (bank INT, id BIGINT, balance BIGINT NOT NULL,"
        " PRIMARY KEY (bank, id)) DISTRIBUTED BY (bank)"
    )
    for bank in range(100):
        admin.sql("INSERT INTO accounts VALUES (?, 10, 1000000000), (?, 11, 0)", bank, bank)
    admin.sql(PAY)
    ways = {
        "BEGIN ... COMMIT": calls(admin, ADMIN, "sql", TRANSACTION, [KEY, 1, KEY, 1, KEY], keys=100),
        "CALL": calls(admin, ADMIN, "sql", "CALL pay(?, 10, 11, 1)", [KEY], keys=100),
    }
    print(paired(cluster, ways), flush=True)
    admin.sql(f"CREATE PROCEDURE bump(id BIGINT) LANGUAGE lua ON TABLE t (id) AS $$ {BUMP} $$")
    for instance in cluster:
        instance.eval(f"local picodata = require('picodata') function global_bump(id) {BUMP} end")
    names = {"a global Lua function": "global_bump", "a procedure in Lua": "bump"}
    ways = {way: calls(admin, ADMIN, "call", "t", KEY, "write", name, [KEY]) for way, name in names.items()}
    print(paired(cluster, ways), flush=True)


def measure_conversion(cluster):
    admin, rows = cluster[0], 1_000_000
    admin.sql("TRUNCATE t")
    calls(admin, ADMIN, "crud.replace", "t", [KEY, KEY], keys=rows, requests=rows, milliseconds=600_000)()
    with Pinger(cluster) as pinger:
        taken = times_ms(admin, ["ALTER TABLE t ALTER v TYPE TEXT"])
    print(f"{rows} rows converted in {taken}; longest wait for an instance: {pinger.longest_ms():.1f} ms", flush=True)
    admin.sql("DROP TABLE t")


def restart_s(cluster, instance):
    """Restarts an instance and returns the seconds until the cluster is fully online again."""
    instance.stop()
    started = time.monotonic()
    instance.start()
    cluster.wait_ready()
    return time.monotonic() - started


def memory_mb(instance):
    text = pathlib.Path(f"/proc/{instance.process.pid}/status").read_text()
    return int(text.split("VmRSS:")[1].split()[0]) / 1024


def measure_many(cluster):
    """Measures grants and restarts with the maximum number of roles, privileges and procedures."""
    admin, other = cluster[0], cluster[3]
    before = restart_s(cluster, other), memory_mb(other)
    for number in range(ROLES):
        admin.sql(f"CREATE ROLE many{number}")
    for number in range(GRANTS_EACH):
        admin.sql(f"CREATE TABLE m{number} (id INT PRIMARY KEY)")
    tables = ", ".join(f"m{number}" for number in range(GRANTS_EACH))
    for first in range(0, ROLES, 1000):
        roles = ", ".join(f"many{number}" for number in range(first, first + 1000))
        admin.sql(f"GRANT SELECT ON {tables} TO {roles}")
    grants = [f"GRANT INSERT ON m0 TO many{number}" for number in range(20)]
    print(f"GRANT beside {ROLES * GRANTS_EACH} others: {times_ms(admin, grants)}", flush=True)
    # Enough data to make the Raft log compact.
    with Pinger(cluster) as pinger:
        for number in range(PROCEDURES):
            body = f"SELECT {number} -- {'x' * PROCEDURE_BYTES}"
            admin.sql(f"CREATE PROCEDURE large{number}() LANGUAGE sql AS $${body}$$")
    print(f"longest wait for an instance while the log is compacted: {pinger.longest_ms():.1f} ms", flush=True)
    after = restart_s(cluster, other), memory_mb(other)
    print(f"restart: {before[0]:.2f} s before, {after[0]:.2f} s after; memory: {before[1]:.0f} and {after[1]:.0f} MB")


def on_new_cluster(*parts):
    with tempfile.TemporaryDirectory(prefix="picodata-bench-") as folder:
        cluster = Cluster(pathlib.Path(folder), 4, replication_factor=2, memtx_memory=1 << 30, audit="audit.jsonl")
        try:
            cluster.start().wait_balanced().wait_in_sync()
            for measure in parts:
                measure(cluster)
        finally:
            cluster.kill()


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("part", nargs="?", choices=["many"])
    if not parser.parse_args().part:
        on_new_cluster(measure_changes, measure_rights, measure_procedures, measure_conversion)
    on_new_cluster(measure_many)


if __name__ == "__main__":
    main()
