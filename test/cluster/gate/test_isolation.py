"""The networks that tests create are hidden from a browser, whose requests they would abort."""

import contextlib
import socket
import subprocess

import pytest

from harness import browser, isolation, network

pytestmark = pytest.mark.skipif(network.unavailable_reason() is not None, reason=str(network.unavailable_reason()))


def addresses():
    """Returns the addresses that a new process sees."""
    lines = subprocess.check_output(["ip", "-oneline", "-4", "address"], text=True).splitlines()
    return {line.split()[3] for line in lines}


def test_an_isolated_process_sees_only_the_loopback_address():
    with contextlib.closing(network.Network(1)) as net:
        with isolation.isolated_network():
            assert addresses() == {"127.0.0.1/8"}
        assert net.bridge in {name for _, name in socket.if_nameindex()}


def test_a_browser_does_not_start_in_the_network_of_the_machine():
    with pytest.raises(AssertionError, match="isolated_network"), browser.chromium():
        pass
