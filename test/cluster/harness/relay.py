"""A TCP relay in front of an instance. It can break connections so that responses are lost, or delay replication."""

import contextlib
import random
import re
import socket
import threading

from harness import ports

CHUNK_BYTES = 1 << 16
# A packet of type SUBSCRIBE, which marks its connection as a replication connection.
SUBSCRIBE = re.compile(rb"\xce.{4}[\x81-\x8f]\x00\x42", re.DOTALL)


class Gate(threading.Event):
    """Blocks traffic while it is not set."""

    def __init__(self):
        super().__init__()
        self.set()
        self.is_lossy = False


class Relay:
    """Listens on `address` and forwards everything to an instance's port.

    While `losing` is set, a connection is broken after every few hundred kilobytes of responses, counted over all
    connections. While `flowing` is clear, replicated rows are held back and their connections stay open. While
    `acknowledging` is clear, the replicas' acknowledgements are held back.
    """

    def __init__(self, port, seed=0):
        self.port, self.rng = port, random.Random(seed)
        self.losing, self.broken = False, 0
        self.flowing, self.acknowledging = Gate(), Gate()
        self._left = self._next()
        self._lock = threading.Lock()
        listener = ports.take()
        self.address = f"127.0.0.1:{listener}"
        self._listener = socket.create_server(("127.0.0.1", listener))
        threading.Thread(target=self._accept, daemon=True).start()

    def _next(self):
        return self.rng.randrange(150_000, 800_000)

    def _accept(self):
        while True:
            try:
                client, _ = self._listener.accept()
            except OSError:
                return
            try:
                server = socket.create_connection(("127.0.0.1", self.port))
            except OSError:
                client.close()
                continue
            is_replication = threading.Event()
            for source, target, is_response in [(client, server, False), (server, client, True)]:
                threading.Thread(
                    target=self._pass_on, args=(source, target, is_response, is_replication), daemon=True
                ).start()

    def _pass_on(self, source, target, is_response, is_replication):
        try:
            while data := source.recv(CHUNK_BYTES):
                if is_replication.is_set():
                    gate = self.flowing if is_response else self.acknowledging
                    gate.wait()
                    if gate.is_lossy:
                        break
                elif not is_response and SUBSCRIBE.search(data):
                    is_replication.set()
                if is_response and self._is_lost(len(data)):
                    break
                target.sendall(data)
        except OSError:
            pass
        for end in (source, target):
            with contextlib.suppress(OSError):
                end.shutdown(socket.SHUT_RDWR)

    def _is_lost(self, size):
        with self._lock:
            if not self.losing:
                return False
            self._left -= size
            if self._left > 0:
                return False
            self._left = self._next()
            self.broken += 1
            return True

    def lose_acknowledgements(self):
        """Drops the held acknowledgements together with their connections; later ones pass."""
        held, self.acknowledging = self.acknowledging, Gate()
        held.is_lossy = True
        held.set()

    def close(self):
        self._listener.close()
