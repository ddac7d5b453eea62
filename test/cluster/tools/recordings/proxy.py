"""A proxy on the loopback interface that notes the statements which clients send to a PostgreSQL server."""

import contextlib
import dataclasses
import io
import socket
import socketserver
import struct
import threading

from harness import recordings

# The codes of SSLRequest and GSSENCRequest.
ENCRYPTION_REQUESTS = (80877103, 80877104)
# A client in another process names its next step by sending this comment, with the name, as a statement.
STEP_PREFIX = "-- step: "


@dataclasses.dataclass
class Sent:
    """A statement as it was sent. `parameters` are pairs of a format code and bytes; None for a simple query."""

    step: str
    text: str
    types: tuple | None = None
    parameters: list | None = None


def as_statement(connection, sent):
    """Converts binary parameters to text. PostgreSQL infers their types and prints them."""
    if sent.parameters is None:
        return recordings.Statement(sent.step, sent.text)
    server, values = connection.pgconn, []
    server.prepare(b"", sent.text.encode(), sent.types)
    described = server.describe_prepared(b"")
    for at, (is_binary, value) in enumerate(sent.parameters):
        if is_binary:
            value = server.exec_params(b"SELECT $1", [value], [described.param_type(at)], [1]).get_value(0, 0)
        values.append(None if value is None else value.decode())
    return recordings.Statement(sent.step, sent.text, sent.types, tuple(values))


class Proxy(socketserver.ThreadingTCPServer):
    daemon_threads = True

    def __init__(self, socket_path):
        super().__init__(("127.0.0.1", 0), _Connection)
        self.socket_path, self.port = socket_path, self.server_address[1]
        self.step, self.sent = "connect", []
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def note(self, text, types=None, parameters=None):
        if text.startswith(STEP_PREFIX):
            self.step = text.removeprefix(STEP_PREFIX).strip()
        else:
            self.sent.append(Sent(self.step, text, types, parameters))

    def take(self):
        """Returns the statements since the last call."""
        sent, self.sent, self.step = self.sent, [], "connect"
        return sent


class _Connection(socketserver.StreamRequestHandler):
    def handle(self):
        with socket.socket(socket.AF_UNIX) as server:
            server.connect(self.server.socket_path)
            server.sendall(self.startup_message())
            answers = threading.Thread(target=self.relay_answers, args=[server])
            answers.start()
            prepared = {}
            while header := self.rfile.read(5):
                body = self.rfile.read(int.from_bytes(header[1:]) - 4)
                self.note(header[:1], io.BytesIO(body), prepared)
                server.sendall(header + body)
            answers.join()

    def startup_message(self):
        """Declines encryption, which would hide the statements."""
        while True:
            length = self.rfile.read(4)
            body = self.rfile.read(int.from_bytes(length) - 4)
            if int.from_bytes(body[:4]) not in ENCRYPTION_REQUESTS:
                return length + body
            self.request.sendall(b"N")

    def relay_answers(self, server):
        while data := server.recv(65536):
            self.request.sendall(data)
        with contextlib.suppress(OSError):  # The client may have closed first.
            self.request.shutdown(socket.SHUT_WR)

    def note(self, kind, body, prepared):
        if kind == b"Q":
            self.server.note(_string(body))
        elif kind == b"P":
            name, text = _string(body), _string(body)
            prepared[name] = (text, tuple(_number(body, "!I") for _ in range(_number(body, "!H"))))
        elif kind == b"B":
            _portal, name = _string(body), _string(body)
            formats = [_number(body, "!H") for _ in range(_number(body, "!H"))] or [0]
            values = [_value(body) for _ in range(_number(body, "!H"))]
            self.server.note(*prepared[name], [(formats[at % len(formats)], value) for at, value in enumerate(values)])


def _string(body):
    return b"".join(iter(lambda: body.read(1), b"\0")).decode()


def _number(body, layout):
    return struct.unpack(layout, body.read(struct.calcsize(layout)))[0]


def _value(body):
    length = _number(body, "!i")
    return None if length < 0 else body.read(length)
