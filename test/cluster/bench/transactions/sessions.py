"""Connections to both databases that do not block, and a loop that runs transactions on many of them at once.

Threads with the ordinary connectors would be slower than the servers, and so would not keep requests concurrent.

A program is a generator that yields requests, and is sent the rows or the number of changed rows. A request is
`(text, *parameters)`, or a `Call`.
"""

import collections
import dataclasses
import select
import time
from typing import NamedTuple

import msgpack
from psycopg import pq

IPROTO_CALL, IPROTO_ERROR_BIT = 0x0A, 0x8000
KEY_TYPE, KEY_TUPLE, KEY_FUNCTION, KEY_DATA, KEY_ERROR = 0x00, 0x21, 0x22, 0x30, 0x31
CALL_HEADER = msgpack.packb({KEY_TYPE: IPROTO_CALL})
# PostgreSQL's bigint, smallint and integer.
INTEGER_TYPES = {20, 21, 23}
ENDS = ("COMMIT", "ROLLBACK")
ANSWER_TIMEOUT_S = 120
# What `receive` returns until the whole answer has arrived.
PENDING = object()


class Call(NamedTuple):
    """A call of a function under `picodata`."""

    function: str
    arguments: tuple


class Failure(Exception):
    """An error of a server. Its arguments are the code and the message."""


class PicodataSession:
    def __init__(self, instance):
        # The connector only logs in.
        self.connection = instance.connect()
        self.socket = self.connection._socket
        self.socket.settimeout(None)
        self.unpacker, self.parts = msgpack.Unpacker(strict_map_key=False), []
        self.pack = msgpack.Packer().pack
        self.options = None

    def fileno(self):
        return self.socket.fileno()

    def close(self):
        self.connection.close()

    def is_in_transaction(self):
        return self.options is not None

    def send(self, *requests):
        self.socket.sendall(b"".join(map(self._encode, requests)))

    def _encode(self, request):
        if isinstance(request, Call):
            function, arguments = f"picodata.{request.function}", request.arguments
        else:
            function, arguments = "picodata.sql", [request[0], request[1:], self.options]
            if request[0] in ENDS:
                self.options = None
        packet = CALL_HEADER + self.pack({KEY_FUNCTION: function, KEY_TUPLE: arguments})
        return b"\xce" + len(packet).to_bytes(4) + packet

    def receive(self):
        if not (received := self.socket.recv(1 << 16)):
            raise ConnectionError("the instance closed the connection")
        self.unpacker.feed(received)
        self.parts.extend(self.unpacker)
        return self.take_answer()

    def take_answer(self):
        if len(self.parts) < 3:
            return PENDING
        (_, header, body), self.parts = self.parts[:3], self.parts[3:]
        if header[KEY_TYPE] & IPROTO_ERROR_BIT:
            raise Failure(header[KEY_TYPE] - IPROTO_ERROR_BIT, body[KEY_ERROR])
        result = body[KEY_DATA][0]
        if "transaction" in result:
            self.options = {"transaction": result["transaction"]}
        return result["rows"] if "rows" in result else result["row_count"]


class PostgresSession:
    """Uses prepared statements over loopback TCP."""

    def __init__(self, server):
        self.connection = pq.PGconn.connect(f"host=127.0.0.1 port={server.port} user=postgres sslmode=disable".encode())
        if self.connection.status != pq.ConnStatus.OK:
            raise ConnectionError(self.connection.error_message.decode())
        self.names, self.result = {}, None

    def fileno(self):
        return self.connection.socket

    def close(self):
        self.connection.finish()

    def is_in_transaction(self):
        return self.connection.transaction_status != pq.TransactionStatus.IDLE

    def send(self, request):
        text = request[0]
        if text not in self.names:
            self.names[text] = b"s%d" % len(self.names)
            if message := self.connection.prepare(self.names[text], text.encode()).error_message:
                raise RuntimeError(f"{message.decode()}: {text}")
        self.connection.send_query_prepared(self.names[text], [str(value).encode() for value in request[1:]])

    def receive(self):
        self.connection.consume_input()
        while not self.connection.is_busy():
            if (result := self.connection.get_result()) is None:
                return self._decode(self.result)
            self.result = result
        return PENDING

    @staticmethod
    def _decode(result):
        if result.status == pq.ExecStatus.COMMAND_OK:
            return result.command_tuples
        if result.status != pq.ExecStatus.TUPLES_OK:
            raise Failure(result.error_field(pq.DiagnosticField.SQLSTATE).decode(), result.error_message.decode())
        readers = [int if result.ftype(at) in INTEGER_TYPES else bytes.decode for at in range(result.nfields)]
        return [
            [None if (value := result.get_value(row, at)) is None else read(value) for at, read in enumerate(readers)]
            for row in range(result.ntuples)
        ]


def wait(session):
    """Returns the answer to the request that a session has sent."""
    while True:
        if not select.select([session], [], [], ANSWER_TIMEOUT_S)[0]:
            raise TimeoutError(f"no answer in {ANSWER_TIMEOUT_S} s")
        if (answer := session.receive()) is not PENDING:
            return answer


def execute(session, *request):
    session.send(request)
    return wait(session)


def execute_batch(session, requests):
    """Sends requests to picodata in one write, and waits for all their answers."""
    session.send(*requests)
    for _ in requests:
        if session.take_answer() is PENDING:
            wait(session)


@dataclasses.dataclass
class Outcome:
    """`latencies_s` has the time of the last request of each completed program: the COMMIT of a transaction."""

    seconds: float = 0
    latencies_s: list = dataclasses.field(default_factory=list)
    errors: collections.Counter = dataclasses.field(default_factory=collections.Counter)
    messages: dict = dataclasses.field(default_factory=dict)

    def completed(self):
        return len(self.latencies_s)


def _client(session, make_program, deadline, outcome):
    """Runs at least one program, and more until the deadline. Yields whenever it waits for its socket."""

    def answer_to(request):
        session.send(request)
        yield
        while (answer := session.receive()) is PENDING:
            yield
        return answer

    while True:
        program, answer, sent = make_program(), None, 0
        try:
            while True:
                request = program.send(answer)
                sent = time.perf_counter()
                answer = yield from answer_to(request)
        except StopIteration:
            outcome.latencies_s.append(time.perf_counter() - sent)
        except Failure as failure:
            code, message = failure.args
            outcome.errors[code] += 1
            outcome.messages[code] = message
            if session.is_in_transaction():
                yield from answer_to(("ROLLBACK",))
        if time.perf_counter() >= deadline:
            return


def run(clients, seconds):
    """Runs programs for some time. Each client is a session, and a function that returns its next program."""
    outcome, started, running = Outcome(), time.perf_counter(), {}
    with select.epoll() as poll:
        for session, make_program in clients:
            running[session.fileno()] = _client(session, make_program, started + seconds, outcome)
            next(running[session.fileno()])
            poll.register(session.fileno(), select.EPOLLIN)
        while running:
            if not (events := poll.poll(ANSWER_TIMEOUT_S)):
                raise TimeoutError(f"no answer in {ANSWER_TIMEOUT_S} s")
            for descriptor, _ in events:
                try:
                    next(running[descriptor])
                except StopIteration:
                    poll.unregister(descriptor)
                    del running[descriptor]
    outcome.seconds = time.perf_counter() - started
    return outcome
