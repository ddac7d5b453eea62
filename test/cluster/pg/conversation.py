"""Sends the same messages to picodata and to PostgreSQL, and checks that both answer alike."""

import socket
import struct

from harness import pg, postgres
from harness.waiting import WAIT_S


class ReferenceClient(pg.RawClient):
    """A raw client of the `server` fixture, which asks for no password."""

    def __init__(self, server):
        self.socket = socket.socket(socket.AF_UNIX)
        self.socket.settimeout(WAIT_S)
        self.socket.connect(f"{server.folder}/.s.PGSQL.{server.port}")
        self.send_startup(user=postgres.USER)
        self.until_ready()


def columns(body):
    """Returns the name, type and format of each column of a RowDescription."""
    rest = body[2:]
    while rest:
        name, _, rest = rest.partition(b"\0")
        _, _, oid, _, _, is_binary = struct.unpack_from("!IhIhih", rest)
        yield f"{name.decode()}:{oid}{'b' * is_binary}"
        rest = rest[18:]


def summary(message):
    """Returns a message as one line, without the wording of errors and the OIDs of tables."""
    match message.type:
        case "E" | "N":
            words = [message.fields["S"], message.fields["C"]]
        case "T":
            words = columns(message.body)
        case "D":
            words = ["NULL" if value is None else value.decode("latin-1") for value in message.values]
        case "t":
            words = [str(oid) for (oid,) in struct.iter_unpack("!I", message.body[2:])]
        case _:
            words = message.body.decode().split("\0")
    return " ".join([message.type, *words]).strip()


def summaries(messages):
    return [summary(message) for message in messages]


class Conversation:
    """Has the methods of `RawClient`. Those that wait for answers compare them, and return their summaries."""

    def __init__(self, instance, server):
        self.ours, self.theirs = pg.RawClient.logged_in(instance), ReferenceClient(server)

    def __getattr__(self, method):
        def send(*arguments, **options):
            for client in (self.ours, self.theirs):
                getattr(client, method)(*arguments, **options)

        return send

    def compare(self, exchange, subject):
        found, expected = exchange(self.ours), exchange(self.theirs)
        errors = [message.fields["M"] for message in found if message.type == "E"]
        found, expected = summaries(found), summaries(expected)
        assert found == expected, f"{subject}: {found}, but PostgreSQL sent {expected}; {errors}"
        return found

    def query(self, *texts):
        """Sends each text as a simple query. Returns the answer to the last."""
        return [self.compare(lambda client, text=text: client.query(text), text) for text in texts][-1]

    def sync(self):
        self.send("S")
        return self.compare(pg.RawClient.until_ready, "Sync")

    def flush(self, count):
        """Sends Flush, and waits for that many messages."""
        self.send("H")
        return self.compare(lambda client: [client.receive() for _ in range(count)], "Flush")

    def run(self, text, *values):
        """Sends a statement as libpq does, without its Sync."""
        self.parse(text)
        self.bind(values)
        self.describe()
        self.execute()
