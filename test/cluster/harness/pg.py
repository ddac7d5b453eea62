"""Clients for an instance's PostgreSQL port: psycopg, psql, and one that sends any bytes."""

import base64
import functools
import hashlib
import hmac
import os
import socket
import ssl
import struct
import subprocess
import urllib.parse
from typing import NamedTuple

import psycopg

from harness import certificates, ports
from harness.instance import PASSWORD
from harness.waiting import WAIT_S, wait_until

VERSION_3_0 = 3 << 16
CANCEL_REQUEST, SSL_REQUEST, GSSENC_REQUEST = (1234 << 16 | number for number in (5678, 5679, 5680))
# Most of the time of a login, for tests that open many connections.
_salted_password = functools.cache(hashlib.pbkdf2_hmac)
# Gives a session the behaviour of an upgraded cluster.
COMMIT_BEFORE_DDL = "SET picodata.autocommit_before_ddl = on"
P_256 = "-newkey ec -pkeyopt ec_paramgen_curve:P-256"


def make_certificate(folder, name, kind=P_256):
    """Writes a certificate for 127.0.0.1 and its key, and returns their paths as options. It is self-signed unless
    `kind`, the arguments for `openssl req`, names an authority."""
    files = {"certificate": str(folder / f"{name}.crt"), "key": str(folder / f"{name}.key")}
    options = f"-x509 {kind} -nodes -days 2 -subj /CN={name} -addext subjectAltName=IP:127.0.0.1,DNS:localhost"
    command = ["openssl", "req", *options.split(), "-out", files["certificate"], "-keyout", files["key"]]
    subprocess.run(command, cwd=folder, check=True, capture_output=True)
    return files


def with_pg(instances, tls=True, **options):
    """Gives each instance a free port, from its next start on. They share one certificate. Returns the argument."""
    if tls and "certificate" not in options:
        options |= make_certificate(instances[0].folder, "pg")
    if not tls and certificates.default_option():
        options["tls"] = False
    for instance in instances:
        instance.config["pg"] = {"listen": f"127.0.0.1:{ports.take()}", **options}
    return instances


def start(cluster, **options):
    """Starts a cluster with the options of `with_pg`, and waits until all its ports accept logins."""
    for instance in with_pg(cluster, **options).start():
        wait_ready(instance)
    return cluster


def wait_ready(instance):
    """Waits until the port accepts logins, which it does a little later than IPROTO's."""

    def is_ready():
        with RawClient(instance) as client:
            client.send_startup(user="admin")
            answer = client.receive()
            return answer.type != "E" or answer.fields["C"] != "57P03"

    wait_until(is_ready, f"the PostgreSQL port of {instance.name}")


def address_of(instance):
    host, port = instance.config["pg"]["listen"].rsplit(":", 1)
    return host, int(port)


def parameters(instance, user="admin", password=PASSWORD, **others):
    """Returns libpq's parameters for a connection. With TLS they verify the server's certificate."""
    host, port = address_of(instance)
    certificate = instance.config["pg"].get("certificate")
    tls = {"sslmode": "verify-full", "sslrootcert": certificate} if certificate else {"sslmode": "disable"}
    login = {"user": user, "password": password, "dbname": instance.config.get("cluster", "demo")}
    return {"host": host, "port": port, **login, **tls, "gssencmode": "disable", **others}


def uri(instance, **options):
    found = parameters(instance, **options)
    del found["gssencmode"]
    user, password, dbname = (urllib.parse.quote(found.pop(key), safe="") for key in ("user", "password", "dbname"))
    address = f"{found.pop('host')}:{found.pop('port')}"
    return f"postgresql://{user}:{password}@{address}/{dbname}?{urllib.parse.urlencode(found)}"


def environment(instance, **options):
    """Returns the environment in which libpq's programs connect to the instance."""
    inherited = {name: value for name, value in os.environ.items() if not name.startswith("PG")}
    names = {"dbname": "database", "application_name": "appname"}
    found = parameters(instance, **options)
    return inherited | {f"PG{names.get(key, key).upper()}": str(value) for key, value in found.items()}


def connect(instance, autocommit=True, **options):
    """Connects with psycopg, as admin unless `user` and `password` are given."""
    wait_ready(instance)
    return psycopg.connect(autocommit=autocommit, **parameters(instance, **options))


def psql(instance, *arguments, input=None, **options):
    """Runs psql without a startup file, and returns the completed process with its output as text."""
    wait_ready(instance)
    command, env = ["psql", "-X", "-w", *arguments], environment(instance, **options)
    return subprocess.run(command, input=input or "", env=env, capture_output=True, text=True, timeout=WAIT_S)


class Message(NamedTuple):
    """A message from the server. `type` is one letter."""

    type: str
    body: bytes

    @property
    def fields(self):
        """The fields of ErrorResponse or NoticeResponse, by their letters."""
        return {chr(field[0]): field[1:].decode() for field in self.body.split(b"\0") if field}

    @property
    def values(self):
        """The values of DataRow, as bytes or None."""
        values, at = [], 2
        for _ in range(int.from_bytes(self.body[:2], "big")):
            (length,) = struct.unpack_from("!i", self.body, at)
            values.append(None if length < 0 else self.body[at + 4 : at + 4 + length])
            at += 4 + max(length, 0)
        return values


def string(text):
    return (text.encode() if isinstance(text, str) else text) + b"\0"


def frame(kind, body=b""):
    """Returns a message with its type and length. The packets that open a connection have the type b''."""
    return (kind.encode() if isinstance(kind, str) else kind) + struct.pack("!i", len(body) + 4) + body


def startup_packet(version=VERSION_3_0, **values):
    pairs = b"".join(string(name) + string(value) for name, value in values.items())
    return frame(b"", struct.pack("!i", version) + pairs + b"\0")


def _array(code, items):
    return struct.pack(f"!H{len(items)}{code}", len(items), *items)


def _value(value):
    data = value.encode() if isinstance(value, str) else value
    return struct.pack("!i", -1) if data is None else struct.pack("!i", len(data)) + data


class RawClient:
    """A connection on which a test sends messages one by one. It begins without TLS and before the startup packet."""

    def __init__(self, instance):
        self.certificate = instance.config["pg"].get("certificate")
        self.socket = socket.create_connection(address_of(instance), timeout=WAIT_S)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.pid = self.secret = None
        # The values of the ParameterStatus messages of the login.
        self.parameters = {}

    @classmethod
    def logged_in(cls, instance, user="admin", password=PASSWORD, **values):
        """Returns a client that has received its first ReadyForQuery. `values` go into the startup packet."""
        wait_ready(instance)
        client = cls(instance)
        answer = client.log_in(user, password, **values)
        assert answer.type == "Z", answer
        return client

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()

    def close(self):
        self.socket.close()

    def start_tls(self, context=None):
        self.send(b"", struct.pack("!i", SSL_REQUEST))
        assert self.read(1) == b"S"
        context = context or ssl.create_default_context(cafile=self.certificate)
        self.socket = context.wrap_socket(self.socket, server_hostname="127.0.0.1")

    def send_startup(self, version=VERSION_3_0, **values):
        self.socket.sendall(startup_packet(version, **values))

    def begin_scram(self, user, **values):
        """Sends the startup packet, with TLS if the port has it, and SCRAM's first message. Returns the answer."""
        if self.certificate and not isinstance(self.socket, ssl.SSLSocket):
            self.start_tls()
        self.send_startup(user=user, **values)
        offer = self.receive()
        if offer.type != "R":
            return offer
        self.send("p", string("SCRAM-SHA-256") + _value("n,,n=,r=nonce"))
        return self.receive()

    def log_in(self, user="admin", password=PASSWORD, **values):
        """Logs in without channel binding. Returns the last message: ReadyForQuery or an error."""
        challenge = self.begin_scram(user, **values)
        if challenge.type != "R":
            return challenge
        server_first = challenge.body[4:].decode()
        nonce, salt, rounds = (attribute[2:] for attribute in server_first.split(","))
        salted = _salted_password("sha256", password.encode(), base64.b64decode(salt), int(rounds))
        key, final = hmac.digest(salted, b"Client Key", "sha256"), f"c=biws,r={nonce}"
        signature = hmac.digest(hashlib.sha256(key).digest(), f"n=,r=nonce,{server_first},{final}".encode(), "sha256")
        proof = base64.b64encode(bytes(a ^ b for a, b in zip(key, signature, strict=True)))
        self.send("p", final.encode() + b",p=" + proof)
        while (message := self.receive()).type not in "ZE":
            if message.type == "K":
                self.pid, self.secret = struct.unpack("!ii", message.body)
            elif message.type == "S":
                name, value, _ = message.body.decode().split("\0")
                self.parameters[name] = value
        return message

    def send(self, kind, body=b""):
        self.socket.sendall(frame(kind, body))

    def parse(self, text, name="", types=()):
        self.send("P", string(name) + string(text) + _array("I", types))

    def bind(self, values=(), statement="", portal="", formats=(), result_formats=()):
        """`values` are strings, bytes or None."""
        data = struct.pack("!H", len(values)) + b"".join(map(_value, values))
        self.send("B", string(portal) + string(statement) + _array("h", formats) + data + _array("h", result_formats))

    def describe(self, kind="P", name=""):
        """`kind` is S for a statement, or P for a portal."""
        self.send("D", kind.encode() + string(name))

    def execute(self, portal="", rows_max=0):
        self.send("E", string(portal) + struct.pack("!i", rows_max))

    def close_object(self, kind, name=""):
        self.send("C", kind.encode() + string(name))

    def flush(self):
        self.send("H")

    def sync(self):
        """Sends Sync. It does not read the answers."""
        self.send("S")

    def query(self, text):
        """Sends a simple query, and returns the messages up to and including ReadyForQuery."""
        self.send("Q", string(text))
        return self.until_ready()

    def read(self, count):
        """Returns that many bytes. Raises `EOFError` if the server closes the connection first."""
        data = bytearray()
        while len(data) < count:
            try:
                chunk = self.socket.recv(count - len(data))
            except ConnectionResetError:
                chunk = b""
            if not chunk:
                raise EOFError(f"the server has closed the connection after {bytes(data[:100])}")
            data += chunk
        return bytes(data)

    def receive(self):
        kind, length = struct.unpack("!ci", self.read(5))
        return Message(kind.decode(), self.read(length - 4))

    def until_ready(self):
        """Returns the messages up to and including ReadyForQuery."""
        messages = [self.receive()]
        while messages[-1].type != "Z":
            messages.append(self.receive())
        return messages

    def until_closed(self):
        """Returns the messages that arrive before the server closes the connection."""
        messages = []
        try:
            while True:
                messages.append(self.receive())
        except EOFError:
            return messages

    def fatal_error(self):
        """Expects one more message, a FATAL error, and returns its fields."""
        messages = self.until_closed()
        assert [message.type for message in messages] == ["E"] and messages[0].fields["S"] == "FATAL", messages
        return messages[0].fields


def send_cancel(instance, pid, secret):
    """Sends a cancel request, and waits until the instance has handled it."""
    with RawClient(instance) as client:
        client.send(b"", struct.pack("!iii", CANCEL_REQUEST, pid, secret))
        assert client.until_closed() == []
