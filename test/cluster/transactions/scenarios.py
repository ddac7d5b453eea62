"""Scenarios for test_isolation.py. interleaving.py explains their notation, and has their tables."""

# The anomalies that Martin Kleppmann's Hermitage looks for, and more of their kind. They run at all three levels.
ANOMALIES = {
    "G0 write cycle": """a: UPDATE t SET v = 11 WHERE id = #1; b: UPDATE t SET v = 12 WHERE id = #1
        a: UPDATE t SET v = 21 WHERE id = #2; a: COMMIT; x: SELECT * FROM t
        b: UPDATE t SET v = 22 WHERE id = #2; b: COMMIT""",
    "G1a aborted read": """a: UPDATE t SET v = 99 WHERE id = #1; b: SELECT * FROM t; a: ROLLBACK
        b: SELECT * FROM t; b: COMMIT""",
    "G1b intermediate read": """a: UPDATE t SET v = 99 WHERE id = #1; b: SELECT * FROM t
        a: UPDATE t SET v = 11 WHERE id = #1; a: COMMIT; b: SELECT * FROM t; b: COMMIT""",
    "G1c circular information flow": """a: UPDATE t SET v = 11 WHERE id = #1; b: UPDATE t SET v = 22 WHERE id = #2
        a: SELECT v FROM t WHERE id = #2; b: SELECT v FROM t WHERE id = #1; a: COMMIT; b: COMMIT""",
    "OTV observed transaction vanishes": """a: UPDATE t SET v = 11 WHERE id = #1; a: UPDATE t SET v = 19 WHERE id = #2
        b: UPDATE t SET v = 12 WHERE id = #1; a: COMMIT; c: SELECT v FROM t WHERE id = #1
        b: UPDATE t SET v = 18 WHERE id = #2; c: SELECT v FROM t WHERE id = #2; b: COMMIT
        c: SELECT v FROM t WHERE id = #2; c: SELECT v FROM t WHERE id = #1; c: COMMIT""",
    "PMP in a read": """a: SELECT * FROM t WHERE v = 30; b: INSERT INTO t VALUES (#4, 30); b: COMMIT
        a: SELECT * FROM t WHERE v % 3 = 0; a: COMMIT""",
    "PMP in a write": """a: UPDATE t SET v = v + 10; b: DELETE FROM t WHERE v = 20; a: COMMIT
        b: SELECT * FROM t WHERE v = 20; b: COMMIT""",
    "P4 lost update": """a: SELECT v FROM t WHERE id = #1; b: SELECT v FROM t WHERE id = #1
        a: UPDATE t SET v = 11 WHERE id = #1; b: UPDATE t SET v = 12 WHERE id = #1; a: COMMIT; b: COMMIT""",
    "P4 with equal values": """a: SELECT v FROM t WHERE id = #1; b: SELECT v FROM t WHERE id = #1
        a: UPDATE t SET v = 11 WHERE id = #1; b: UPDATE t SET v = 11 WHERE id = #1; a: COMMIT; b: COMMIT""",
    "G-single read skew": """a: SELECT v FROM t WHERE id = #1; b: SELECT * FROM t
        b: UPDATE t SET v = 12 WHERE id = #1; b: UPDATE t SET v = 18 WHERE id = #2; b: COMMIT
        a: SELECT v FROM t WHERE id = #2; a: COMMIT""",
    "G-single in a predicate": """a: SELECT * FROM t WHERE v % 5 = 0; b: UPDATE t SET v = 12 WHERE v = 10; b: COMMIT
        a: SELECT * FROM t WHERE v % 3 = 0; a: COMMIT""",
    "G-single in a write": """a: SELECT v FROM t WHERE id = #1; b: UPDATE t SET v = 12 WHERE id = #1
        b: UPDATE t SET v = 18 WHERE id = #2; b: COMMIT; a: DELETE FROM t WHERE v = 20; a: COMMIT""",
    "G-single in a write that is undone": """a: SELECT v FROM t WHERE id = #1; b: UPDATE t SET v = 12 WHERE id = #1
        a: DELETE FROM t WHERE v = 20; b: UPDATE t SET v = 18 WHERE id = #2; a: ROLLBACK; b: COMMIT""",
    "G2-item write skew": """a: SELECT * FROM t WHERE id IN (#1, #2); b: SELECT * FROM t WHERE id IN (#1, #2)
        a: UPDATE t SET v = 11 WHERE id = #1; b: UPDATE t SET v = 21 WHERE id = #2; a: COMMIT; b: COMMIT""",
    "G2 phantoms": """a: SELECT * FROM t WHERE v % 3 = 0; b: SELECT * FROM t WHERE v % 3 = 0
        a: INSERT INTO t VALUES (#3, 30); b: INSERT INTO t VALUES (#4, 42); a: COMMIT; b: COMMIT""",
    "G2 read-only anomaly": """a: SELECT * FROM t; b: UPDATE t SET v = v + 5 WHERE id = #2; b: COMMIT
        c: SELECT * FROM t; c: COMMIT; a: UPDATE t SET v = 0 WHERE id = #1; a: COMMIT""",
    "G2 with absent keys": """a: SELECT v FROM t WHERE id = #3; b: SELECT v FROM t WHERE id = #4
        a: INSERT INTO t VALUES (#4, 1); b: INSERT INTO t VALUES (#3, 2); a: COMMIT; b: COMMIT""",
    "G2 with key ranges": """a: SELECT count(*) FROM t WHERE id > #4; b: SELECT count(*) FROM t WHERE id > #4
        a: INSERT INTO t VALUES (#5, 1); b: INSERT INTO t VALUES (#6, 2); b: COMMIT; a: COMMIT""",
    "G2 with deletions": """a: SELECT count(*) FROM t; b: SELECT count(*) FROM t
        a: DELETE FROM t WHERE id = #1; b: DELETE FROM t WHERE id = #2; a: COMMIT; b: COMMIT""",
    "G2 with swapped values": """a: UPDATE t SET v = 20 WHERE v = 10; b: UPDATE t SET v = 10 WHERE v = 20
        a: COMMIT; b: COMMIT""",
    "G2 across tables": """a: INSERT INTO jobs SELECT #5, max(v) FROM t
        b: INSERT INTO t SELECT #6, max(v) + 50 FROM jobs; a: COMMIT; b: COMMIT""",
    "G2 of three": """a: SELECT v FROM jobs WHERE id = #1; b: SELECT v FROM jobs WHERE id = #2
        c: SELECT v FROM jobs WHERE id = #3; a: UPDATE jobs SET v = 1 WHERE id = #2
        b: UPDATE jobs SET v = 1 WHERE id = #3; c: UPDATE jobs SET v = 1 WHERE id = #1
        a: COMMIT; b: COMMIT; c: COMMIT""",
}

# These run at READ COMMITTED and at REPEATABLE READ.
CHANGED_ROWS = {
    "increments queue": """a: UPDATE t SET v = v + 1 WHERE id = #1; b: UPDATE t SET v = v * 2 WHERE id = #1 RETURNING v
        a: COMMIT; b: COMMIT""",
    "the holder rolls back": """a: UPDATE t SET v = 0; b: UPDATE t SET v = v + 1 WHERE v > 5; a: ROLLBACK; b: COMMIT""",
    "the holder only locks": """a: SELECT * FROM t FOR UPDATE; b: UPDATE t SET v = v + 1; a: COMMIT; b: COMMIT""",
    "a row stops matching": """a: UPDATE t SET v = 0 WHERE id = #2; b: UPDATE t SET v = v + 1 WHERE v > 5 RETURNING *
        a: COMMIT; b: COMMIT""",
    "a row by key stops matching": """a: UPDATE t SET v = 0 WHERE id = #2
        b: UPDATE t SET v = v - 15 WHERE id = #2 AND v >= 15; a: COMMIT; b: COMMIT""",
    "a row starts matching": """a: UPDATE t SET v = v + 10; b: UPDATE t SET v = -v WHERE v >= 20 RETURNING *
        a: COMMIT; b: COMMIT""",
    "update of a deleted row": """a: DELETE FROM t WHERE id = #1; b: UPDATE t SET v = v + 1; a: COMMIT; b: COMMIT""",
    "delete of an updated row": """a: UPDATE t SET v = 11 WHERE id = #1; b: DELETE FROM t WHERE id = #1 RETURNING v
        a: COMMIT; b: COMMIT""",
    "two deletes": "a: DELETE FROM t WHERE id = #2; b: DELETE FROM t WHERE id = #2; a: COMMIT; b: COMMIT",
    "FOR UPDATE returns the newest row": """a: UPDATE t SET v = v + 1; b: SELECT * FROM t WHERE v < 21 FOR UPDATE
        a: COMMIT; b: COMMIT""",
    "FOR SHARE of a deleted row": "a: DELETE FROM t WHERE id = #1; b: SELECT * FROM t FOR SHARE; a: COMMIT; b: COMMIT",
    "LIMIT takes the next row": """a: UPDATE jobs SET v = 1 WHERE id = #1
        b: SELECT id FROM jobs WHERE v = 0 ORDER BY id LIMIT 1 FOR UPDATE; a: COMMIT; b: COMMIT""",
    "DO NOTHING after a commit": """a: INSERT INTO t VALUES (#3, 1)
        b: INSERT INTO t VALUES (#3, 2), (#4, 2) ON CONFLICT DO NOTHING; a: COMMIT; b: COMMIT""",
    "DO NOTHING after a rollback": """a: INSERT INTO t VALUES (#3, 1)
        b: INSERT INTO t VALUES (#3, 2) ON CONFLICT DO NOTHING; a: ROLLBACK; b: COMMIT""",
    "DO UPDATE of a new row": """a: INSERT INTO t VALUES (#3, 1)
        b: INSERT INTO t VALUES (#3, 2) ON CONFLICT (id) DO UPDATE SET v = t.v + excluded.v; a: COMMIT; b: COMMIT""",
    "a child of a deleted parent": """a: DELETE FROM parent WHERE id = #1; b: INSERT INTO child VALUES (#4, #1)
        a: COMMIT; b: COMMIT""",
    "a parent of a new child": """a: INSERT INTO child VALUES (#4, #1); b: DELETE FROM parent WHERE id = #1
        a: COMMIT; b: COMMIT""",
    "a parent that is newer than the snapshot": """a: SELECT * FROM parent; x: INSERT INTO parent VALUES (#3, 0)
        a: INSERT INTO child VALUES (#4, #3); a: COMMIT""",
    "a parent that was updated after the snapshot": """a: SELECT * FROM parent; x: UPDATE parent SET v = 1
        a: INSERT INTO child VALUES (#4, #1); a: COMMIT""",
    "FOR KEY SHARE keeps the version of the snapshot": """a: SELECT id FROM t WHERE id = #1 FOR UPDATE
        b: SELECT * FROM t ORDER BY id FOR KEY SHARE; x: UPDATE t SET v = 0 WHERE id = #2; a: COMMIT; b: COMMIT""",
    "a child that is newer than the snapshot": """a: SELECT * FROM child; x: INSERT INTO child VALUES (#4, #1)
        a: DELETE FROM parent WHERE id = #1; a: COMMIT""",
}

MODES = ("KEY SHARE", "SHARE", "NO KEY UPDATE", "UPDATE")
WRITES = {
    "an update": "UPDATE users SET v = 1 WHERE id = #2",
    "an update of a unique column": "UPDATE users SET email = 'eve' WHERE id = #2",
    "a delete": "DELETE FROM users WHERE id = #2",
}
_INSERT, _DELETE = "INSERT INTO t VALUES (#3, 1)", "DELETE FROM t WHERE id = #1"
_TRY_EACH_MODE = "; ".join(f"b: SELECT id FROM users WHERE id = #2 FOR {mode} NOWAIT; b: ROLLBACK" for mode in MODES)

# Each waits for a transaction that changes both its rows and what its subquery or join would find.
RECHECKED = {
    "a scalar subquery": "b: UPDATE t SET v = v + 100 WHERE id = (SELECT max(id) FROM t) RETURNING *",
    "a statement by itself": "x: UPDATE t SET v = v + (SELECT sum(v) + 1 FROM jobs) WHERE id = #2",
    "a correlated subquery": "b: UPDATE t SET v = v + (SELECT v FROM jobs WHERE id = t.id) WHERE v < 21",
    "FROM": "b: UPDATE t SET v = t.v + jobs.v + 1 FROM jobs WHERE jobs.id = t.id AND jobs.v = 0",
    "LIMIT": "b: DELETE FROM t WHERE id IN (SELECT id FROM t ORDER BY v LIMIT 2) RETURNING v % 10",
    "WITH": "b: WITH w AS (SELECT id FROM t ORDER BY v LIMIT 1) UPDATE t SET v = -v FROM w WHERE w.id = t.id",
    "a locking query": "b: SELECT * FROM t WHERE id = (SELECT max(id) FROM t) FOR UPDATE",
    "a locking join": "b: SELECT * FROM t JOIN jobs USING (id) WHERE jobs.v = 0 FOR UPDATE OF t",
    "two locked tables": "b: SELECT * FROM t JOIN jobs USING (id) WHERE t.v < 21 FOR UPDATE",
    "the next row": "b: SELECT * FROM t JOIN jobs USING (id) WHERE t.v <> 11 ORDER BY id LIMIT 1 FOR UPDATE OF t",
}

# These run at READ COMMITTED.
LOCKS = {
    **{
        f"a recheck with {name}": f"""a: UPDATE t SET v = v + 1; a: INSERT INTO t VALUES (#3, 0)
            a: UPDATE jobs SET v = 5; {step}; a: COMMIT; b: COMMIT"""
        for name, step in RECHECKED.items()
    },
    **{
        f"FOR {mode} against each mode": f"a: SELECT id FROM users FOR {mode}; {_TRY_EACH_MODE}; a: COMMIT"
        for mode in MODES
    },
    **{f"{name} against each mode": f"a: {write}; {_TRY_EACH_MODE}; a: COMMIT" for name, write in WRITES.items()},
    **{
        f"FOR {mode} against {name}": f"a: SELECT id FROM users FOR {mode}; b: {write}; a: COMMIT; b: COMMIT"
        for mode in MODES[:2]
        for name, write in WRITES.items()
    },
    **{
        f"{name} locks in order": f"""a: UPDATE jobs SET v = 1 WHERE id = #{held}; b: {statement}
            a: UPDATE jobs SET v = 1 WHERE id = #{later}; a: COMMIT; b: COMMIT"""
        for name, held, later, statement in (
            ("ORDER BY", 2, 3, "SELECT * FROM jobs ORDER BY id FOR UPDATE"),
            ("ORDER BY DESC", 2, 1, "SELECT * FROM jobs ORDER BY id DESC FOR UPDATE"),
            ("an update", 2, 3, "UPDATE jobs SET v = v + 2 WHERE id IN (#1, #2, #3)"),
            ("an upsert", 2, 3, "INSERT INTO jobs VALUES (#2, 0), (#3, 0) ON CONFLICT (id) DO UPDATE SET v = 7"),
        )
    },
    **{
        f"{name} leaves no lock after its wait": f"""a: {change}; b: {statement}; a: COMMIT
            c: INSERT INTO t VALUES (#1, 0) ON CONFLICT DO NOTHING; c: SELECT * FROM t FOR {mode} NOWAIT
            c: COMMIT; b: COMMIT"""
        for name, change, statement, mode in (
            ("DO NOTHING", _INSERT, f"{_INSERT} ON CONFLICT DO NOTHING", "UPDATE"),
            ("DO NOTHING with RETURNING", _INSERT, f"{_INSERT} ON CONFLICT DO NOTHING RETURNING v", "UPDATE"),
            ("the insert of an upsert", _INSERT, f"{_INSERT} ON CONFLICT (id) DO UPDATE SET v = 2", "KEY SHARE"),
            ("a second DELETE", _DELETE, _DELETE, "UPDATE"),
            ("FOR UPDATE of a deleted row", _DELETE, "SELECT * FROM t WHERE id = #1 FOR UPDATE", "UPDATE"),
        )
    },
    "an insert does not wait for a row that is only locked": """a: SELECT * FROM t FOR UPDATE
        b: INSERT INTO t VALUES (#1, 0), (#2, 0), (#3, 0) ON CONFLICT DO NOTHING
        x: INSERT INTO t VALUES (#2, 0) ON CONFLICT DO NOTHING; c: INSERT INTO t VALUES (#1, 0); c: COMMIT
        a: COMMIT; b: COMMIT""",
    "many rows are locked in order": """x: INSERT INTO t SELECT -n, 0 FROM generate_series(1, 600) AS g (n)
        a: UPDATE t SET v = 1 WHERE id = -550; b: SELECT * FROM t ORDER BY id DESC FOR UPDATE
        a: UPDATE t SET v = 1 WHERE id < -550; a: COMMIT; b: COMMIT""",
    "waiters keep their order": """a: SELECT * FROM t FOR UPDATE; b: SELECT v FROM t WHERE id = #1 FOR UPDATE
        c: UPDATE t SET v = v * 10 + 3 WHERE id = #1; a: COMMIT; b: UPDATE t SET v = v * 10 + 2 WHERE id = #1
        b: COMMIT; c: COMMIT""",
    "a statement by itself waits": """a: UPDATE t SET v = v + 1; x: UPDATE t SET v = v * 2; a: COMMIT
        a: UPDATE t SET v = v + 1; x: UPDATE t SET v = v * 2 WHERE id = #2; a: COMMIT""",
    "a writer waits for all sharers": """a: SELECT * FROM t FOR SHARE; b: SELECT * FROM t FOR SHARE
        c: DELETE FROM t WHERE id = #2; a: COMMIT; b: COMMIT; c: COMMIT""",
    "an upgrade passes a waiter": """a: SELECT * FROM t FOR SHARE; b: UPDATE t SET v = v * 2 WHERE id = #1
        a: UPDATE t SET v = v + 1 WHERE id = #1; a: COMMIT; b: COMMIT""",
    "a sharer passes a waiter": """a: SELECT id FROM t FOR KEY SHARE; b: DELETE FROM t WHERE id = #1
        c: SELECT id FROM t FOR KEY SHARE NOWAIT; c: UPDATE t SET v = 1 WHERE id = #1
        a: COMMIT; c: COMMIT; b: COMMIT""",
    "a key lock outlives an update": """a: SELECT * FROM t FOR KEY SHARE; x: UPDATE t SET v = 0
        b: DELETE FROM t WHERE id = #2; a: COMMIT; b: COMMIT""",
    "FOR UPDATE OF locks one table": """a: SELECT t.id FROM t JOIN jobs ON jobs.id = t.id FOR UPDATE OF t
        x: UPDATE jobs SET v = 1; b: UPDATE t SET v = 1; a: COMMIT; b: COMMIT""",
    "LIMIT locks only its rows": """a: SELECT id FROM jobs ORDER BY id LIMIT 1 FOR UPDATE
        b: SELECT id FROM jobs WHERE id > #1 FOR UPDATE NOWAIT; b: SELECT id FROM jobs FOR UPDATE NOWAIT
        a: COMMIT; b: COMMIT""",
    "SKIP LOCKED shares out a queue": """a: SELECT id FROM jobs ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED
        b: SELECT id FROM jobs ORDER BY id LIMIT 2 FOR UPDATE SKIP LOCKED; c: SELECT id FROM jobs FOR UPDATE SKIP LOCKED
        x: SELECT id FROM jobs FOR UPDATE SKIP LOCKED; a: DELETE FROM jobs WHERE id = #1; a: COMMIT; b: ROLLBACK
        c: SELECT id FROM jobs FOR UPDATE SKIP LOCKED; c: COMMIT""",
    "SKIP LOCKED skips only conflicts": """a: SELECT id FROM jobs WHERE id = #1 FOR SHARE
        a: UPDATE jobs SET v = 1 WHERE id = #2; b: SELECT id FROM jobs FOR SHARE SKIP LOCKED; a: COMMIT; b: COMMIT""",
    "SKIP LOCKED in a subquery": """a: SELECT id FROM jobs WHERE id = #1 FOR UPDATE
        b: DELETE FROM jobs WHERE id = (SELECT id FROM jobs ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED) RETURNING id
        a: COMMIT; b: COMMIT""",
    "a lock timeout": """a: UPDATE t SET v = 1 WHERE id = #2; b: SET LOCAL lock_timeout = '50ms'
        b: UPDATE t SET v = 2; b: COMMIT; a: UPDATE t SET v = 1 WHERE id = #1; a: COMMIT""",
    "a lock timeout in a savepoint": """a: UPDATE t SET v = 1 WHERE id = #2; b: SET lock_timeout = '50ms'
        b: UPDATE t SET v = 2 WHERE id = #1; b: SAVEPOINT s; b: DELETE FROM t WHERE id = #2; b: SELECT 1
        b: ROLLBACK TO s; b: COMMIT; a: COMMIT""",
    "ROLLBACK TO releases later locks": """a: UPDATE t SET v = 11 WHERE id = #1; a: SAVEPOINT s
        a: UPDATE t SET v = 21 WHERE id = #2; b: UPDATE t SET v = v * 2 WHERE id = #2; a: ROLLBACK TO s
        b: UPDATE t SET v = v * 2 WHERE id = #1; a: COMMIT; b: COMMIT""",
    "ROLLBACK TO weakens a lock": """a: SELECT * FROM t FOR KEY SHARE; a: SAVEPOINT s; a: DELETE FROM t WHERE id = #2
        b: UPDATE t SET v = 1 WHERE id = #2; a: ROLLBACK TO s; b: DELETE FROM t WHERE id = #2; a: COMMIT; b: COMMIT""",
    "RELEASE keeps locks": """a: SAVEPOINT s; a: UPDATE t SET v = 1; a: RELEASE s
        b: UPDATE t SET v = v + 1 WHERE id = #2; a: COMMIT; b: COMMIT""",
    "a deadlock of two": """a: UPDATE t SET v = 1 WHERE id = #1; b: UPDATE t SET v = 2 WHERE id = #2
        a: UPDATE t SET v = 1 WHERE id = #2; b: UPDATE t SET v = 2 WHERE id = #1; a: COMMIT; b: COMMIT""",
    "a deadlock of upgrades": """a: SELECT * FROM t FOR SHARE; b: SELECT * FROM t FOR SHARE
        a: DELETE FROM t WHERE id = #1; b: DELETE FROM t WHERE id = #1; a: COMMIT; b: COMMIT""",
    "a deadlock of inserts": """a: INSERT INTO t VALUES (#3, 1); b: INSERT INTO t VALUES (#4, 2)
        a: INSERT INTO t VALUES (#4, 1); b: INSERT INTO t VALUES (#3, 2); a: COMMIT; b: COMMIT""",
    "two inserts of a key": "a: INSERT INTO t VALUES (#3, 1); b: INSERT INTO t VALUES (#3, 2); a: COMMIT; b: COMMIT",
    "an insert of a deleted key": """a: DELETE FROM t WHERE id = #1; x: INSERT INTO t VALUES (#1, 1); a: ROLLBACK
        a: DELETE FROM t WHERE id = #1; x: INSERT INTO t VALUES (#1, 2); a: COMMIT""",
    "two inserts of a unique value": """a: INSERT INTO users VALUES (#3, 'eve', 1)
        b: INSERT INTO users VALUES (#4, 'eve', 2); a: COMMIT; b: COMMIT""",
    "a unique value becomes free": """a: UPDATE users SET email = 'eve' WHERE id = #1
        b: INSERT INTO users VALUES (#4, 'ann', 2); a: COMMIT; b: COMMIT""",
    "DO UPDATE of a deleted row": """a: DELETE FROM t WHERE id = #1
        b: INSERT INTO t VALUES (#1, 2) ON CONFLICT (id) DO UPDATE SET v = t.v + 1; a: COMMIT; b: COMMIT""",
    "DO UPDATE checks its condition again": """a: UPDATE t SET v = 50 WHERE id = #1
        b: INSERT INTO t VALUES (#1, 2) ON CONFLICT (id) DO UPDATE SET v = 0 WHERE t.v < 50; a: COMMIT; b: COMMIT""",
    "DO UPDATE by a unique value": """a: INSERT INTO users VALUES (#3, 'eve', 1)
        b: INSERT INTO users VALUES (#4, 'eve', 2) ON CONFLICT (email) DO UPDATE SET v = users.v + 2 RETURNING *
        a: COMMIT; b: COMMIT""",
    "DO UPDATE returns the stored row": """a: UPDATE users SET v = 30 WHERE id = #1
        b: INSERT INTO users VALUES (#1, 'eve', 0) ON CONFLICT (id) DO UPDATE SET email = excluded.email RETURNING *
        a: COMMIT; b: COMMIT""",
    "children do not block updates of their parent": """a: INSERT INTO child VALUES (#3, #1)
        b: INSERT INTO child VALUES (#4, #1); a: UPDATE parent SET v = v + 1 WHERE id = #1
        b: UPDATE parent SET v = v + 1 WHERE id = #1; a: COMMIT; b: COMMIT""",
    "a child blocks a change of the key": """a: INSERT INTO child VALUES (#4, #1)
        b: UPDATE parent SET id = #5 WHERE id = #1; a: ROLLBACK; b: COMMIT""",
    "a parent is not committed yet": """a: INSERT INTO parent VALUES (#3, 0); b: INSERT INTO child VALUES (#4, #3)
        a: COMMIT; b: COMMIT""",
    "the last child is being deleted": """a: DELETE FROM child; b: DELETE FROM parent WHERE id = #2
        a: COMMIT; b: COMMIT""",
    "a cascade finds a new child": """a: INSERT INTO item VALUES (#4, #1, 0); b: DELETE FROM owner WHERE id = #1
        a: COMMIT; b: COMMIT""",
    "a cascade spares a child that left": """a: UPDATE item SET owner_id = #1 WHERE id = #1
        b: DELETE FROM owner WHERE id = #2; a: COMMIT; b: COMMIT""",
}
