"""The harness sees an instance's exit no later than the instance's peers do."""

import signal
import socket

from harness.waiting import WAIT_S


def test_an_instance_is_not_running_once_its_exit_has_closed_a_connection(factory):
    cluster = factory.cluster(1)
    for _ in range(5):
        instance = cluster.start()[0]
        with socket.create_connection((instance.host, instance.port), WAIT_S) as peer, peer.makefile("rb") as stream:
            assert stream.readline().startswith(b"Tarantool") and instance.is_running()
            instance.send_signal(signal.SIGKILL)
            stream.read()
            assert not instance.is_running()
        assert instance.process.returncode == -signal.SIGKILL
