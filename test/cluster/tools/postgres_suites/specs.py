"""Reads the spec files of PostgreSQL's isolation tests, and adapts them to what picodata has.

A spec has a setup, sessions with named steps, and permutations of the steps. Without permutations, all interleavings of
the sessions are meant. Both databases run the adapted text, so PostgreSQL remains the reference.
"""

import re
from typing import NamedTuple

from tools.postgres_suites.text import PARTITIONS, Adaptation, adapt, split

# The rows of this table stand for advisory locks, with which specs pause a statement after it has taken its snapshot.
ADVISORY = "advisory_locks"
_ADVISORY_CALL = re.compile(r"pg_advisory_(lock|unlock)\((\d+)\)")
_PLANNER = r"enable_\w+|\w+_cost|\w*parallel\w*|deadlock_timeout"
ADAPTATIONS = [
    *PARTITIONS,
    Adaptation("no planner settings and no deadlock_timeout", rf"^SET (LOCAL |SESSION )?({_PLANNER})\b.*"),
    Adaptation("no EXPLAIN", r"^EXPLAIN\b.*"),
    Adaptation("no VACUUM FREEZE", r"^VACUUM FREEZE\b.*"),
    Adaptation("no storage options", r" WITH \(fillfactor ?= ?\d+\)|^ALTER TABLE \w+ SET \(parallel_workers.*"),
    Adaptation("no INCLUDE in indexes", r" INCLUDE \(\w+\)"),
    Adaptation("a hash index is a tree", r" USING hash\b"),
    Adaptation("a partial index is a full one", r"^(CREATE INDEX .*) WHERE .*", r"\1"),
    Adaptation("no parentheses around the query of an INSERT", r"^(INSERT INTO \w+) \((SELECT .*)\)$", r"\1 \2"),
    Adaptation("a primary key is not added to a table with rows", r"^(ALTER TABLE \w+ ADD) PRIMARY KEY", r"\1 UNIQUE"),
    Adaptation("no generated columns", r", \w+ \w+ GENERATED ALWAYS AS \([^)]*\) STORED"),
    Adaptation("no query of the default isolation level", r"^SELECT current_setting\('default_transaction_iso.*"),
    Adaptation("advisory locks are row locks", r"^SELECT pg_advisory_unlock_all\(\)$"),
    Adaptation(
        "advisory locks are row locks",
        r"WHERE pg_advisory_\w*lock\w*\((\d+)\)",
        rf"WHERE (SELECT id FROM {ADVISORY} WHERE id = \1 FOR SHARE)",
    ),
]
_NO_TRIGGERS = Adaptation("no triggers that only print", r"^(CREATE|DROP) (FUNCTION|TRIGGER) .*")
# For the specs whose setup has objects that only some permutations use.
OF_ONE_SPEC = {
    "eval-plan-qual": [
        Adaptation("no objects that only omitted permutations use", r"^(CREATE|DROP) FUNCTION .*|.* INHERITS .*"),
        Adaptation("no objects that only omitted permutations use", r"^INSERT INTO c\d .*"),
        Adaptation(
            "a table that is locked in a join has a primary key",
            r"^CREATE TABLE jointest AS",
            "CREATE TABLE jointest (id INT PRIMARY KEY, data INT); INSERT INTO jointest",
        ),
    ],
    "merge-delete": [_NO_TRIGGERS],
    "merge-match-recheck": [_NO_TRIGGERS],
    "merge-update": [
        Adaptation("a partitioned table is a plain one", r"^CREATE TABLE part\d .*|.* ATTACH PARTITION .*")
    ],
    "multiple-row-versions": [Adaptation("10,000 rows instead of a million", r"\b(10|5)00000\b", r"\g<1>000")],
    "tuplelock-update": [Adaptation("no sequences, whose values differ", "SET data = DEFAULT", "SET data = data + 1")],
}
# The features that picodata lacks over IPROTO, which the specs use. A permutation with one of these is left out.
MISSING = {
    "triggers": r"\bCREATE (CONSTRAINT )?TRIGGER\b",
    "partitions": r"\b(ATTACH|DETACH) PARTITION\b|\bpg_partition",
    "inheritance": r"\bINHERITS?\b|\b(FROM|UPDATE) p\b",
    "LOCK TABLE": r"^LOCK\b",
    "VACUUM, ANALYZE, CLUSTER and REINDEX": r"^(VACUUM|ANALYZE|CLUSTER|REINDEX)\b",
    "LISTEN, which needs the PostgreSQL port": r"^(UN)?LISTEN\b",
    "PREPARE and PREPARE TRANSACTION": r"^PREPARE\b",
    "temporary tables and schemas": r"^CREATE (TEMP|TEMPORARY|SCHEMA)\b",
    "GIN and GiST indexes": r"\bUSING (gin|gist)\b",
    "PL/pgSQL and functions that write": r"^CREATE (OR REPLACE )?FUNCTION\b|^DO\b|\b(noisy_oper|update_checking)\(",
    "system catalogs and columns": r"\b(pg_(?!advisory_(un)?lock\()\w+|ctid|xmin|tableoid)\b",
    "SET ROLE": r"^SET ROLE\b",
    "SET statement_timeout": r"^SET statement_timeout\b",
    "ALTER SEQUENCE": r"^ALTER SEQUENCE\b",
    "rows as values": r"\bROW\(",
    "DEFERRABLE transactions": r"READ ONLY DEFERRABLE",
}
_SCHEMA_CHANGE = re.compile(r"(CREATE|ALTER|DROP|TRUNCATE|GRANT)\b", re.IGNORECASE)
_TOKEN = re.compile(r'#[^\n]*|(\{[^}]*\}|"[^"]*"|\w+|\([^)]*\))')
_KEYWORDS = ("setup", "teardown", "session", "step", "permutation")


class Step(NamedTuple):
    name: str
    session: str
    statements: tuple


class Spec:
    def __init__(self, path):
        self.name, self.adaptations = path.stem, set()
        self.setup, self.teardown = [], []
        # The steps that surround each permutation, and the other steps by session and by name.
        self.first_steps, self.last_steps, self.sessions, self.steps = [], [], {}, {}
        self.listed = []
        clauses = []
        for token in filter(None, _TOKEN.findall(path.read_text())):
            if token in _KEYWORDS:
                clauses.append([token])
            elif not token.startswith("("):  # Markers only order the lines of PostgreSQL's own report.
                clauses[-1].append(token.strip('"'))
        for clause in clauses:
            self._add(*clause)
        self._add_advisory_locks()

    def _add(self, keyword, *words):
        if keyword == "permutation":
            self.listed.append(words)
            return
        if keyword == "session":
            self.sessions[words[0]] = []
            return
        adaptations = OF_ONE_SPEC.get(self.name, []) + ADAPTATIONS
        statements = tuple(adapt(split(words[-1][1:-1]), adaptations, self.adaptations))
        session = next(reversed(self.sessions), None)
        if keyword == "step":
            self.sessions[session].append(words[0])
            self.steps[words[0]] = Step(words[0], session, statements)
        elif session:
            (self.first_steps if keyword == "setup" else self.last_steps).append(Step(keyword, session, statements))
        else:
            (self.setup if keyword == "setup" else self.teardown).extend(statements)

    def _add_advisory_locks(self):
        text = " ".join(text for step in (*self.first_steps, *self.steps.values()) for text in step.statements)
        if keys := sorted({key for _, key in _ADVISORY_CALL.findall(text)}):
            rows = ", ".join(f"({key})" for key in keys)
            self.setup += [f"CREATE TABLE {ADVISORY} (id INT PRIMARY KEY)", f"INSERT INTO {ADVISORY} VALUES {rows}"]
            self.teardown.append(f"DROP TABLE {ADVISORY}")

    def permutations(self):
        return self.listed or list(_interleavings(list(self.sessions.values())))

    def schedule(self, permutation):
        """Returns all steps of a permutation. Each session ends with COMMIT, where picodata finds some conflicts."""
        steps = [*self.first_steps, *(self.steps[name] for name in permutation), *self.last_steps]
        steps = [part for step in steps for part in _with_row_locks(step)]
        return steps + [Step("end", session, ("COMMIT",)) for session in dict.fromkeys(s.session for s in steps)]

    def missing_feature(self, permutation):
        of_steps = [text for step in self.schedule(permutation) for text in step.statements]
        for feature, pattern in MISSING.items():
            if any(re.search(pattern, text, re.IGNORECASE) for text in self.setup + of_steps):
                return feature
        return "schema changes that take table locks" if any(map(_SCHEMA_CHANGE.match, of_steps)) else None


def _with_row_locks(step):
    """An advisory lock outlives the transactions of its session, so a session of its own holds the row for it."""
    calls = _ADVISORY_CALL.findall(" ".join(step.statements))
    lock = "SELECT id FROM {} WHERE id = {} FOR UPDATE"
    return [
        Step(step.name, f"lock {key}", ("BEGIN", lock.format(ADVISORY, key)) if action == "lock" else ("COMMIT",))
        for action, key in calls
    ] or [step]


def _interleavings(sessions):
    if not any(sessions):
        yield ()
    for at, steps in enumerate(sessions):
        if steps:
            for rest in _interleavings([*sessions[:at], steps[1:], *sessions[at + 1 :]]):
                yield (steps[0], *rest)
