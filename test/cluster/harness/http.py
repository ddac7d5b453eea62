"""A client for an instance's HTTP server."""

import base64
import json
import socket
from http.client import HTTPConnection, HTTPMessage, HTTPSConnection
from typing import NamedTuple

from harness import certificates, ports
from harness.instance import PASSWORD
from harness.waiting import WAIT_S, wait_until

ADMIN = ("admin", PASSWORD)


class Response(NamedTuple):
    status: int
    headers: HTTPMessage
    text: str

    def json(self):
        return json.loads(self.text)


def with_http(instances, **options):
    """Gives each instance an HTTP server on a free port, from its next start on. Returns the argument."""
    if "certificate" not in options and certificates.default_option():
        options.setdefault("tls", False)
    for instance in instances:
        instance.config["http"] = {"listen": f"127.0.0.1:{ports.take()}", **options}
    return instances


def address_of(instance):
    host, port = instance.config["http"]["listen"].rsplit(":", 1)
    return host, int(port)


def open_socket(instance):
    return socket.create_connection(address_of(instance), timeout=WAIT_S)


def request(instance, method, path, login=None, body=None, headers=None, tls=None):
    """Sends a request on a new connection. `login` is a user and a password, and `tls` an `ssl.SSLContext`."""
    headers = dict(headers or {})
    if login:
        headers["Authorization"] = "Basic " + base64.b64encode(":".join(login).encode()).decode()
    kind, options = (HTTPSConnection, {"context": tls}) if tls else (HTTPConnection, {})
    connection = kind(*address_of(instance), timeout=WAIT_S, **options)
    try:
        connection.request(method, path, body, headers)
        response = connection.getresponse()
        return Response(response.status, response.headers, response.read().decode())
    finally:
        connection.close()


def get(instance, path, login=None, **options):
    return request(instance, "GET", path, login, **options)


def health(instance, check="ready", **options):
    """Returns 'ok', or the reason why the check fails."""
    response = get(instance, f"/health/{check}", **options)
    body = response.json()
    assert response.status == (200 if body["status"] == "ok" else 503), response
    return body.get("reason", "ok")


def wait_health(instance, expected, check="ready", **options):
    wait_until(lambda: health(instance, check, **options) == expected, f"/health/{check} to say {expected}")


def scrape_once(instance, login=ADMIN, **options):
    """Returns the value of each series, by its name and labels as they are written. Raises `KeyError`, which
    `wait_until` tolerates, unless the status is 200."""
    response = get(instance, "/metrics", login, **options)
    if response.status != 200:
        raise KeyError(response)
    samples = (line.rsplit(" ", 1) for line in response.text.split("\n") if line and not line.startswith("#"))
    return {series: float(value) for series, value in samples}


def scrape(instance, login=ADMIN, **options):
    """Like `scrape_once`, but waits for all metrics: most are left out while a busy machine stalls the tx thread."""

    def complete():
        metrics = scrape_once(instance, login, **options)
        return "picodata_raft_term" in metrics and metrics

    return wait_until(complete, "a complete scrape")


def wait_metric(instance, series, expected, **options):
    """Waits until a series has a value, or one that satisfies a function."""

    def has_value():
        value = scrape_once(instance, **options)[series]
        if not (expected(value) if callable(expected) else value == expected):
            raise KeyError(value)
        return True

    wait_until(has_value, f"{series} to be {expected}")
