"""A minimal IPROTO client with streams, which the Python connector lacks."""

import base64
import hashlib
import itertools
import socket

import msgpack
import tarantool

from harness import PASSWORD
from harness.waiting import WAIT_S

SELECT, INSERT, AUTH, EVAL, CALL, EXECUTE, BEGIN, COMMIT, ROLLBACK = 1, 2, 7, 8, 10, 11, 14, 15, 16
TYPE, SYNC, STREAM_ID = 0x00, 0x01, 0x0A
SPACE_ID, LIMIT, KEY, TUPLE, FUNCTION, USER, CODE = 0x10, 0x12, 0x20, 0x21, 0x22, 0x23, 0x27
DATA, MESSAGE, SQL_TEXT, SQL_BIND, SQL_INFO, TIMEOUT, ISOLATION = 0x30, 0x31, 0x40, 0x41, 0x42, 0x56, 0x59
ERROR_FLAG = 0x8000
GREETING_BYTES = 128


def _sha1(data):
    return hashlib.sha1(data).digest()


def call_request(function, *args):
    return CALL, {FUNCTION: f"picodata.{function}", TUPLE: args}


class Connection:
    def __init__(self, instance, user="admin", password=PASSWORD):
        self.socket = socket.create_connection((instance.host, instance.port), WAIT_S)
        self.numbers, self.replies = itertools.count(1), {}
        self.unpacker = msgpack.Unpacker(strict_map_key=False)
        self.values = self._read_values()
        salt = base64.b64decode(self.socket.recv(GREETING_BYTES, socket.MSG_WAITALL)[64:108])[:20]
        if user != "guest":
            hashed = _sha1(password.encode())
            scramble = bytes(a ^ b for a, b in zip(hashed, _sha1(salt + _sha1(hashed)), strict=True))
            Stream(self, 0).request(AUTH, {USER: user, TUPLE: ["chap-sha1", scramble]})

    def _read_values(self):
        while data := self.socket.recv(1 << 16):
            self.unpacker.feed(data)
            yield from self.unpacker

    def reply(self, sync):
        """Waits for the body of a reply, or raises its error."""
        while sync not in self.replies:
            _, header, body = itertools.islice(self.values, 3)
            self.replies[header[SYNC]] = header[TYPE], body
        status, body = self.replies.pop(sync)
        if status & ERROR_FLAG:
            raise tarantool.error.DatabaseError(status - ERROR_FLAG, body[MESSAGE])
        return body

    def stream(self):
        return Stream(self, next(self.numbers))

    def close(self):
        self.socket.close()


class Stream:
    """The requests of one stream; with the id 0, those outside all streams."""

    def __init__(self, connection, number):
        self.connection, self.number = connection, number

    def send(self, *requests):
        """Sends requests in one packet without waiting, and returns their numbers for `Connection.reply`."""
        syncs, packet = [next(self.connection.numbers) for _ in requests], b""
        for sync, (kind, body) in zip(syncs, requests, strict=True):
            frame = msgpack.packb({TYPE: kind, SYNC: sync, STREAM_ID: self.number}) + msgpack.packb(body)
            packet += msgpack.packb(len(frame)) + frame
        self.connection.socket.sendall(packet)
        return syncs

    def request(self, kind, body):
        return self.connection.reply(*self.send((kind, body)))

    def begin(self, timeout=None, isolation=None):
        self.request(BEGIN, {key: value for key, value in [(TIMEOUT, timeout), (ISOLATION, isolation)] if value})
        return self

    def commit(self):
        self.request(COMMIT, {})

    def rollback(self):
        self.request(ROLLBACK, {})

    def call(self, function, *args):
        return self.request(*call_request(function, *args))[DATA][0]

    def sql(self, text, *params):
        result = self.call("sql", text, params)
        return result.get("rows", result.get("row_count"))

    def execute(self, text, *params):
        body = self.request(EXECUTE, {SQL_TEXT: text, SQL_BIND: params})
        return body[DATA] if DATA in body else body[SQL_INFO][0]

    def lua(self, code, *args):
        return self.request(EVAL, {CODE: f"local picodata = require('picodata') {code}", TUPLE: args})[DATA]

    def insert(self, space_id, row):
        self.request(INSERT, {SPACE_ID: space_id, TUPLE: row})

    def select(self, space_id):
        return self.request(SELECT, {SPACE_ID: space_id, KEY: [], LIMIT: 1000})[DATA]
