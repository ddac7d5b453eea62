"""A client of the JSON API."""

import decimal
import json

from harness import PASSWORD, http


def body_of(response):
    return json.loads(response.text, parse_float=decimal.Decimal)


def code_of(response):
    return response.json()["error"]["code"]


class Api:
    """Sends requests with the Basic credentials `login`, or in the session that `log_in` opens."""

    def __init__(self, instance, login=None):
        self.instance, self.login = instance, login
        self.headers = {"Content-Type": "application/json"}
        self.set_cookie = None

    def log_in(self, user="admin", password=PASSWORD):
        reply = self.send("POST", "session", {"user": user, "password": password})
        assert reply.status == 200, reply.text
        self.set_cookie = reply.headers["Set-Cookie"]
        self.headers |= {"Cookie": self.set_cookie.split(";")[0], "X-CSRF-Token": reply.json()["csrf_token"]}
        return self

    def send(self, method, path, body=None, headers=None):
        """Sends a request; `path` is relative to /api/v1. A header whose value is None is left out."""
        headers = {name: value for name, value in (self.headers | (headers or {})).items() if value is not None}
        body = json.dumps(body).encode() if isinstance(body, dict) else body
        return http.request(self.instance, method, f"/api/v1/{path}", self.login, body, headers)

    def get(self, path):
        return self._succeed("GET", path, None)

    def post(self, path, **fields):
        return self._succeed("POST", path, fields)

    def sql(self, text):
        return self.post("sql", text=text)["rows"]

    def _succeed(self, method, path, body):
        reply = self.send(method, path, body)
        assert reply.status == 200, reply.text
        return body_of(reply)
