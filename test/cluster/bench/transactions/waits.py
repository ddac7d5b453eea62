"""How long rows stay locked in a deadlock, and when the home of a commit fails."""

import pathlib
import select
import statistics
import tempfile
import time

from bench.operations import table
from bench.transactions import sessions
from bench.transactions.parts import UPDATE, key_on_each
from bench.transactions.sessions import execute
from harness import wait_until
from harness.errors import CODES
from harness.programs import keys_on

SETTLE_S = 60
# The monotonic clock is the same in all processes of a machine.
WATCH_PROMOTION = """
    local fiber, clock = require('fiber'), require('clock')
    rawset(_G, 'promoted_at', false)
    fiber.create(function()
        while box.info.ro do fiber.sleep(0.001) end
        promoted_at = clock.monotonic()
    end)
"""


def summary(title, times, target):
    rows = [(len(times), f"{statistics.median(times):.3f}", f"{max(times):.3f}", target)]
    return f"### {title}\n\n{table(['times', 'median s', 'longest s', 'target'], rows)}"


def break_deadlock_s(pair, keys):
    """Makes two sessions wait for each other. Returns the time until one of them has the error."""
    for session, key in zip(pair, keys, strict=True):
        execute(session, "BEGIN")
        execute(session, UPDATE, key, "first")
    for session, key in zip(pair, reversed(keys), strict=True):
        session.send((UPDATE, key, "second"))
    started, waiting, failures = time.perf_counter(), list(pair), []
    while waiting:
        session = (select.select(waiting, [], [], sessions.ANSWER_TIMEOUT_S)[0] or waiting)[0]
        waiting.remove(session)
        try:
            sessions.wait(session)
        except sessions.Failure as failure:
            failures.append((failure.args, time.perf_counter() - started))
        execute(session, "ROLLBACK")
    if [code for (code, _), _ in failures] != [CODES["DEADLOCK"]]:
        raise RuntimeError(f"a deadlock must have one victim: {failures}")
    return failures[0][1]


def deadlock(servers, settings):
    database = servers.picodata(2)
    keys, pair = key_on_each(database), servers.sessions(database, 2)
    times = [break_deadlock_s(pair, keys) for _ in range(2 * settings.turns)]
    return summary("A deadlock across 2 replicasets is broken", times, 0.4)


def release_in_doubt_s(servers, database, keys, failpoints, point):
    """Ends the home's master at a failpoint of a commit. Returns the time from the promotion of its replica until
    another session can lock the transaction's row on the other replicaset."""
    cluster = database.cluster
    home, participant = map(cluster.master_of, database.replicasets)
    (name,) = participant.in_sync(database.replicasets[0]) - {home.name}
    replica = cluster.by_name(name)
    writer, waiter = (servers.connect(participant) for _ in range(2))
    for session in (writer, waiter):
        execute(session, "BEGIN")
    for key in keys:
        execute(writer, UPDATE, key, point)
    replica.eval(WATCH_PROMOTION)
    waiter.send(("SELECT v FROM t WHERE id = $1 FOR UPDATE", keys[-1]))
    failpoints.write_text(f"{point} exit\n")
    writer.send(("COMMIT",))
    sessions.wait(waiter)
    released_at = time.monotonic()
    execute(waiter, "ROLLBACK")
    home.exit_code()
    promoted_at = wait_until(lambda: replica.eval("return promoted_at")[0], "the promotion", SETTLE_S)
    home.disconnect()
    home.start()
    cluster.wait_ready(SETTLE_S).wait_in_sync(SETTLE_S)
    return released_at - promoted_at


def in_doubt(servers, settings):
    failpoints = pathlib.Path(servers.enter_context(tempfile.TemporaryDirectory())) / "failpoints"
    database = servers.picodata(2, 2, env={"PICODATA_FAILPOINTS": str(failpoints)})
    first, last = key_on_each(database)
    # The replicaset with more changed rows is the home.
    (second,) = keys_on(database.masters[0], database.replicasets[0], 1, first + 1)
    database.sql(f"INSERT INTO t VALUES ({second}, '')")
    times = [
        release_in_doubt_s(servers, database, (first, second, last), failpoints, point)
        for point in (["home.deciding", "home.decided"] * settings.turns)[: settings.turns + 1]
    ]
    return summary("Rows in doubt are released after their home has a new master", times, 0.1)
