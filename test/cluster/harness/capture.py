"""Captures the packets of a test's own network namespace."""

import socket
import struct
import threading

from harness import isolation

ETH_P_IP, SO_RCVBUFFORCE, SOL_PACKET, PACKET_STATISTICS = 0x0800, 33, 263, 6
LAST_PACKET = b"the end of the capture"


class Capture:
    """Collects all packets on loopback while it is entered, in `data`. It fails if the kernel has dropped any."""

    def __enter__(self):
        assert not isolation.sees_other_networks(), "use it inside isolated_network()"
        self._packets = []
        self._socket = socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM, socket.htons(ETH_P_IP))
        self._socket.setsockopt(socket.SOL_SOCKET, SO_RCVBUFFORCE, 256 << 20)
        self._socket.bind(("lo", ETH_P_IP))
        self._thread = threading.Thread(target=self._collect, daemon=True)
        self._thread.start()
        return self

    def _collect(self):
        while not (packet := self._socket.recv(1 << 17)).endswith(LAST_PACKET):
            self._packets.append(packet)

    def __exit__(self, *_):
        with socket.socket(type=socket.SOCK_DGRAM) as last:
            last.bind(("127.0.0.1", 0))
            last.sendto(LAST_PACKET, last.getsockname())
            self._thread.join()
        _, dropped = struct.unpack("II", self._socket.getsockopt(SOL_PACKET, PACKET_STATISTICS, 8))
        self._socket.close()
        assert dropped == 0
        self.data = b"".join(self._packets)
