"""Sessions on PostgreSQL and on picodata that take the same statements, and whose outcomes can be compared.

An outcome is a list of rows, a number of rows, None, or a `Failure`.
"""

import contextlib
import dataclasses
import decimal
import pathlib
import re
import tempfile
import types

import psycopg
import tarantool
from psycopg.pq import TransactionStatus
from psycopg.types.string import TextLoader

from harness import Cluster, pg, pg_text
from harness.errors import CODES
from harness.transactions import SQLSTATES, PostgresSession, Session
from tools.postgres_suites.text import starts_with

BEGIN = "BEGIN|START TRANSACTION"
COMMIT = "(COMMIT|END)(?! PREPARED)"
END = f"{COMMIT}|ABORT|ROLLBACK(?! PREPARED|( WORK| TRANSACTION)? TO)"
WRITE = "INSERT|UPDATE|DELETE"
# The errors with which picodata refuses what it does not support.
REFUSALS = {"UNSUPPORTED", "SYNTAX", "NO_SUCH_FUNCTION"}
# With this number, two replicasets separate the keys that the suites use together: 1 and 2, 1 and 3, 5 and 7, 'X' and
# 'Y', 'checking' and 'savings'. With the default, most of them would be on the first replicaset.
BUCKET_COUNT = 32
LOG_TAIL_CHARACTERS = 4000

_NAMES = {code: name for name, code in CODES.items()}
_KINDS = SQLSTATES | {
    "21000": "INVALID_STATEMENT",
    "22001": "VALUE_OUT_OF_RANGE",
    "22003": "VALUE_OUT_OF_RANGE",
    "2BP01": "IN_USE",
    "42601": "SYNTAX",
    "42701": "ALREADY_EXISTS",
    "42703": "NO_SUCH_COLUMN",
    "42710": "ALREADY_EXISTS",
    "42804": "WRONG_TYPE",
    "42883": "NO_SUCH_FUNCTION",
    "42P01": "NO_SUCH_TABLE",
    "42P07": "ALREADY_EXISTS",
}


@dataclasses.dataclass(frozen=True)
class Failure:
    # The name of picodata's error code, or a SQLSTATE that has no counterpart.
    kind: str
    message: str = dataclasses.field(default="", compare=False)


def kind_of(outcome):
    return outcome.kind if isinstance(outcome, Failure) else None


def is_chained(statement):
    return statement.upper().endswith("AND CHAIN")


def _value(value):
    if isinstance(value, float):
        # PostgreSQL rounds a REAL to its shortest text, and picodata has no negative zero.
        return f"{value + 0.0:.6g}"
    is_exact = isinstance(value, int | decimal.Decimal) and not isinstance(value, bool)
    return f"{decimal.Decimal(value).normalize():f}" if is_exact else value


def _comparable(statement, result):
    if not isinstance(result, list):
        return result if starts_with(WRITE, statement) else None
    rows = [[_value(value) for value in row] for row in result]
    return rows if re.search(r"ORDER BY [^()]*$", statement, re.IGNORECASE) else sorted(rows, key=repr)


class OnPostgres(PostgresSession):
    def __init__(self, server):
        super().__init__(server)
        # The suites create tables of one name with other columns, which a prepared statement would not survive.
        self.connection.prepare_threshold = None
        # picodata sends a row value as text.
        self.connection.adapters.register_loader("record", TextLoader)

    def is_open(self):
        return self.connection.info.transaction_status != TransactionStatus.IDLE

    def is_aborted(self):
        return self.connection.info.transaction_status == TransactionStatus.INERROR

    def run(self, statement):
        # PostgreSQL reports this with the command tag ROLLBACK, and picodata with an error.
        is_failed_commit = self.is_aborted() and starts_with(COMMIT, statement)
        try:
            result = _comparable(statement, self.sql(statement))
        except psycopg.Error as error:
            return Failure(_KINDS.get(error.sqlstate, error.sqlstate), str(error).partition("\n")[0])
        return Failure("TRANSACTION_ABORTED") if is_failed_commit else result

    def tables(self):
        """Returns the names of the tables in `public`, and of the session's temporary ones."""
        is_own = "schemaname IN ('public', pg_my_temp_schema()::regnamespace::text)"
        return [row[0] for row in self.sql(f"SELECT DISTINCT tablename FROM pg_tables WHERE {is_own} ORDER BY 1")]


class WithMessages(OnPostgres):
    """A session that also takes COPY, with its rows in dollar quotes, and keeps the messages of its last statement."""

    def __init__(self, server):
        super().__init__(server)
        self.messages = []
        self.connection.execute("SET client_min_messages = notice")
        self.connection.add_notice_handler(self._note)

    def _note(self, notice):
        # PostgreSQL's own remarks, such as that on the tables of TRUNCATE CASCADE, have no counterpart.
        if notice.source_file in (None, "pl_exec.c"):
            self.messages.append(notice.message_primary)

    def sql(self, text):
        self.messages = []
        if not (found := re.fullmatch(r"(.*)\$rows\$(.*)\$rows\$", text, re.DOTALL)):
            return super().sql(text)
        with self.connection.cursor().copy(found[1]) as stream:
            stream.write(found[2])
        return None


def on_port(instance):
    """Returns a `WithMessages` on the PostgreSQL port of an instance."""
    connection = pg.connect(instance)
    pg_text.register(connection.adapters)
    return WithMessages(types.SimpleNamespace(connect=lambda: connection))


class OnPicodata(Session):
    def is_open(self):
        return self.handle is not None

    def run(self, statement):
        # PostgreSQL only warns about these. A client of picodata knows from its handle that they are not needed.
        if starts_with(BEGIN, statement) if self.is_open() else re.fullmatch(END, statement, re.IGNORECASE):
            return None
        try:
            result = _comparable(statement, self.sql(statement))
        except tarantool.error.NetworkError:
            raise
        except tarantool.error.DatabaseError as error:
            result = Failure(_NAMES.get(error.args[0], str(error.args[0])), error.args[1])
        if starts_with(END, statement) and not is_chained(statement):
            self.handle = None
        return result


@contextlib.contextmanager
def running_cluster(replicasets):
    with tempfile.TemporaryDirectory(prefix="picodata-suite-") as folder:
        # The catalog shows the cluster's name as that of the database, so it must be the reference's.
        cluster = Cluster(pathlib.Path(folder), replicasets, cluster="postgres", bucket_count=BUCKET_COUNT)
        try:
            yield pg.start(cluster, tls=False).wait_balanced()
        except Exception:
            for instance in cluster:
                print(f"The log of {instance.name} ends with:\n{instance.log()[-LOG_TAIL_CHARACTERS:]}")
            raise
        finally:
            cluster.kill()
