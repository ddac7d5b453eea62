"""The JSON API runs functions as the logged-in user, keeps numbers exact, and protects its sessions."""

import concurrent.futures
import decimal
import json
import random
import re

import pytest

from console.client import Api, body_of, code_of
from harness import PASSWORD, ROOT, http, wait_until
from harness.http import with_http

USER_PASSWORD = "long enough"
SLOW = "SELECT count(*) FROM generate_series(1, 100000000000) AS s(n) WHERE n % 7 = 9"


@pytest.fixture(scope="module")
def cluster(shared_factory):
    cluster = with_http(shared_factory.cluster(2))
    cluster[0].config["audit"] = str(cluster[0].folder / "audit.log")
    cluster.start().wait_balanced()
    cluster[0].sql("CREATE TABLE t (id BIGINT PRIMARY KEY, amount DECIMAL(38, 10))")
    return cluster


@pytest.fixture
def admin(cluster):
    return Api(cluster[0]).log_in()


def new_user(cluster, name):
    cluster[0].sql(f"CREATE USER {name} PASSWORD '{USER_PASSWORD}'")
    return Api(cluster[0]).log_in(name, USER_PASSWORD)


def sized_tables(session):
    return wait_until(lambda: [list(it["tables"]) for it in session.get("sizes")["replicasets"]], "all sizes")


def documented_routes():
    rows = re.findall(r"^\| `(GET|POST) (/api.*?)\|", (ROOT / "docs/http-api.md").read_text(), re.M)
    routes = [(method, path) for method, paths in rows for path in re.findall(r"/api/v1/([\w/]+)", paths)]
    return [route for route in routes if route != ("POST", "session")]


def test_every_route_is_documented_and_needs_a_login(cluster):
    in_source = re.findall(r'"/api/v1/([\w/]+)"', (ROOT / "src/web/src/api/mod.rs").read_text())
    assert {path for _, path in documented_routes()} == set(in_source)
    for method, path in documented_routes():
        assert Api(cluster[0]).send(method, path, {} if method == "POST" else None).status == 401, path


def test_a_session_needs_its_cookie_and_its_token(cluster, admin):
    assert {"HttpOnly", "SameSite=Strict"} <= set(admin.set_cookie.split("; "))
    other = Api(cluster[0]).log_in()
    for header in ("Cookie", "X-CSRF-Token"):
        for value in (None, other.headers[header]):
            assert admin.send("GET", "status", headers={header: value}).status == 401
    assert admin.get("session") == {"user": "admin"}
    assert admin.send("DELETE", "session").status == 200
    assert admin.send("GET", "status").status == 401
    assert other.get("status")["name"] == "i1"


def test_pages_of_other_origins_cannot_use_basic_credentials(cluster):
    script, body = Api(cluster[0], ("admin", PASSWORD)), {"text": "SELECT 1"}
    assert script.sql("SELECT 1") == [[1]]
    assert script.send("POST", "sql", body, {"Content-Type": "text/plain"}).status == 415
    assert script.send("POST", "sql", body, {"Sec-Fetch-Site": "same-site"}).status == 403
    assert "Access-Control-Allow-Origin" not in script.send("OPTIONS", "sql").headers


def test_only_scripts_are_asked_for_basic_credentials(cluster):
    stranger = Api(cluster[0])
    assert stranger.send("GET", "status").headers["WWW-Authenticate"].startswith("Basic ")
    assert "WWW-Authenticate" not in stranger.send("GET", "status", headers={"X-CSRF-Token": ""}).headers


def test_a_wrong_method_gets_an_error_with_a_code(admin):
    reply = admin.send("GET", "sql")
    assert (reply.status, code_of(reply), reply.headers["Allow"]) == (405, "ARGUMENT", "POST")


def test_wrong_credentials_are_refused(cluster):
    for user, password in [("admin", "wrong"), ("guest", ""), ("pico_service", PASSWORD), ("nobody", PASSWORD)]:
        reply = Api(cluster[1]).send("POST", "session", {"user": user, "password": password})
        assert (reply.status, reply.headers["Set-Cookie"]) == (401, None), user
    assert Api(cluster[1], ("admin", "wrong")).send("GET", "status").status == 401


def test_requests_have_the_privileges_of_their_user(cluster):
    ann = new_user(cluster, "ann")
    for path, body in [("sql", {"text": "SELECT * FROM t"}), ("queues/pause", {"name": "q"}), ("load", None)]:
        reply = ann.send("POST" if body else "GET", path, body)
        assert (reply.status, code_of(reply)) == (403, "ACCESS_DENIED"), path
    assert sized_tables(ann) == [[], []]
    cluster[0].sql("GRANT SELECT ON t TO ann")
    assert sized_tables(ann) == [["t"], ["t"]]
    assert ann.sql("SELECT current_user") == [["ann"]]


def test_the_audit_names_the_user_and_the_address(cluster):
    def denials():
        lines = (cluster[0].folder / "audit.log").read_text().split("\n")[:-1]
        return [it for it in map(json.loads, lines) if (it["event"], it.get("user")) == ("denied", "bob")]

    assert new_user(cluster, "bob").send("POST", "sql", {"text": "DROP TABLE t"}).status == 403
    assert wait_until(denials, "the audit event")[0]["address"].startswith("127.0.0.1:")


@pytest.mark.parametrize(("name", "change"), [("a", "PASSWORD 'another long one'"), ("b", "NOLOGIN")])
def test_a_session_ends_when_its_user_changes(cluster, name, change):
    session = new_user(cluster, name)
    cluster[0].sql(f"ALTER USER {name} {change}")
    assert [session.send("GET", path).status for path in ("status", "session")] == [401, 401]


def wait_rolled_back(cluster, handle):
    wait_until(lambda: [handle] not in cluster[0].sql("SELECT id FROM _pico_transaction"), "the rollback")


@pytest.mark.parametrize(
    ("name", "changes"),
    [
        ("c", []),
        ("d", ["ALTER USER d NOLOGIN", "ALTER USER d LOGIN"]),
        ("e", ["ALTER USER e PASSWORD 'another long one'", f"ALTER USER e PASSWORD '{USER_PASSWORD}'"]),
        ("f", ["DROP USER f"]),
    ],
)
def test_a_session_ends_for_good_and_with_its_transactions(cluster, name, changes):
    session = new_user(cluster, name)
    session.headers["X-Channel"] = "65535"
    handle = session.post("sql", text="BEGIN", options={"idle_timeout": 3600})["transaction"]
    assert [handle] in cluster[0].sql("SELECT id FROM _pico_transaction")
    for change in changes:
        cluster[0].sql(change)
    if not changes:
        session.send("DELETE", "session")
    wait_rolled_back(cluster, handle)
    assert [session.send("GET", path).status for path in ("session", "status")] == [401, 401]


def test_basic_credentials_leave_no_transaction_open(cluster):
    begun = Api(cluster[0], http.ADMIN).post("sql", text="BEGIN", options={"idle_timeout": 3600})
    wait_rolled_back(cluster, begun["transaction"])


def test_numbers_keep_their_digits(admin):
    amount = "1234567890123456789012345678.0123456789"
    body = f'{{"text": "INSERT INTO t VALUES (?, ?) RETURNING *", "params": [9223372036854775807, {amount}]}}'
    assert body_of(admin.send("POST", "sql", body.encode()))["rows"] == [[2**63 - 1, decimal.Decimal(amount)]]
    others = "SELECT CAST('NaN' AS DOUBLE), x'00ff', DATE '2026-01-31', ARRAY[1, NULL]"
    assert admin.sql(others) == [["NaN", "x'00ff'", "2026-01-31", [1, None]]]


def test_a_fraction_is_a_decimal_parameter(admin):
    text = "SELECT 1000.123456789012345678 + ? + ?, round(8.45 * ?, 2), ? * 2"
    exact = [decimal.Decimal(it) for it in ("1000.133456799012345678", "0.85", "2e300")]
    assert admin.post("sql", text=text, params=[0.01, 1e-8, 0.1, 1e300], limit=None)["rows"] == [exact]


@pytest.mark.parametrize("executor", ["auto", "datafusion"])
def test_doubles_and_objects_are_stored_as_they_were_sent(admin, executor):
    def run(text, *params):
        reply = admin.send("POST", "sql", {"text": text, "params": params, "options": {"executor": executor}})
        assert reply.status == 200, reply.text
        return reply.json().get("rows")

    table, numbers = f"sent_{executor}", random.Random(1)
    run(f"CREATE TABLE {table} (id INT PRIMARY KEY, x DOUBLE, xs DOUBLE[], j JSONB)")
    for key in range(20):
        x = numbers.random() * 10 ** (key - 8)
        row = [key, x, [x, 1, 0.5, 1e300 if key % 2 else 1e19]]
        run(f"INSERT INTO {table} VALUES (?, ?, ?, ?)", *row, {"a": [key]})
        assert run(f"SELECT * FROM {table} WHERE x = ?", x) == [[*row, f'{{"a": [{key}]}}']]
    run(f"DROP TABLE {table}")


def test_a_limit_shortens_the_result_and_reports_the_total(admin):
    result = admin.post("sql", text="VALUES (1), (2), (3)", limit=2)
    assert (result["rows"], result["row_total"]) == ([[1], [2]], 3)


def test_invalid_requests_get_errors_with_codes(admin):
    for body in [b"{", b"\xff", b"[" * 100_000, {}, {"text": 1}, {"text": "SELECT 1", "param": []}]:
        reply = admin.send("POST", "sql", body)
        assert (reply.status, code_of(reply)) == (400, "ARGUMENT"), reply.text
    assert code_of(admin.send("POST", "sql", {"text": "SELECT * FROM missing"})) == "NO_SUCH_TABLE"
    assert admin.send("GET", "status", headers={"X-Channel": "65536"}).status == 400
    assert [admin.send("GET", path).status for path in ("missing", "sql")] == [404, 405]


def test_a_transaction_belongs_to_its_session_and_channel(cluster, admin):
    options = {"transaction": admin.post("sql", text="BEGIN")["transaction"]}
    admin.post("sql", text="INSERT INTO t VALUES (-1, 0)", options=options)
    commit = {"text": "COMMIT", "options": options}
    for session, headers in [(Api(cluster[0]).log_in(), {}), (admin, {"X-Channel": "1"})]:
        assert code_of(session.send("POST", "sql", commit, headers)) == "NO_SUCH_TRANSACTION"
    assert cluster[0].sql("SELECT id FROM t WHERE id = -1") == []
    admin.post("sql", **commit)
    assert cluster[0].sql("SELECT id FROM t WHERE id = -1") == [[-1]]


def test_a_statement_is_found_by_its_session_and_cancelled(admin):
    def own_statements():
        listed = admin.get("queries")
        return [it for it in listed["queries"] if it["session"] == listed["session"]]

    with concurrent.futures.ThreadPoolExecutor() as pool:
        running = pool.submit(admin.send, "POST", "sql", {"text": SLOW})
        assert admin.post("cancel", id=wait_until(own_statements, "the statement")[0]["id"]) is True
        assert code_of(running.result()) == "CANCELLED"


def test_waiting_statements_leave_room_for_other_requests(cluster, admin):
    app, places = new_user(cluster, "app"), 128
    for text in ["INSERT INTO t VALUES (-2, 0)", "GRANT ALL ON t TO app"]:
        cluster[0].sql(text)
    # The comment makes it a large body.
    update = "UPDATE t SET amount = amount + 1 WHERE id = -2 -- " + "x" * 20_000
    options = {"transaction": app.post("sql", text="BEGIN")["transaction"]}
    app.post("sql", text=update, options=options)
    with concurrent.futures.ThreadPoolExecutor(places + 1) as pool:
        sent = [pool.submit(app.send, "POST", "sql", {"text": update}) for _ in range(places + 1)]
        refused = next(concurrent.futures.as_completed(sent)).result()
        assert (refused.status, code_of(refused)) == (503, "LIMIT_EXCEEDED")
        assert (app.get("status")["name"], app.post("cancel", id="i1-0")) == ("i1", False)
        assert admin.sql("VALUES (1)") == [[1]]
        app.post("sql", text="COMMIT", options=options)
    assert admin.sql("SELECT amount FROM t WHERE id = -2") == [[places + 1]]


def test_load_and_sizes_cover_all_instances(cluster, admin):
    def of_i2():
        return {it["name"]: it for it in admin.get("load")["instances"]}["i2"]

    def rows_by_replicaset():
        return [it["tables"]["sized"]["rows"] for it in admin.get("sizes")["replicasets"]]

    cluster[0].sql("CREATE TABLE sized (id INT PRIMARY KEY)")
    before = wait_until(lambda: (load := of_i2())["clock"] and load, "the load of i2")
    for key in range(40):
        cluster[1].call("crud.insert", "sized", [key])
    after = wait_until(lambda: (load := of_i2())["clock"] and load, "the load of i2")
    assert after["requests"] - before["requests"] == sum(after["latency"]) - sum(before["latency"]) == 40
    assert 0 < after["memory_used"] < after["memory"] == cluster[1].config["memtx_memory"]
    rows = wait_until(rows_by_replicaset, "the sizes")
    assert sum(rows) == 40 and len(rows) == 2


def test_all_files_of_the_console_are_served_within_300_kb(cluster):
    total = 0
    for file in (ROOT / "src/web/console").iterdir():
        path = "/" if file.name == "index.html" else f"/console/{file.name}"
        reply = http.get(cluster[0], path)
        assert reply.text.encode() == file.read_bytes(), path
        assert "default-src 'none'" in reply.headers["Content-Security-Policy"]
        assert http.get(cluster[0], path, headers={"If-None-Match": reply.headers["ETag"]}).status == 304
        total += len(reply.text.encode())
    assert total < 300_000


def test_a_write_can_return_the_deepest_value(admin):
    admin.post("sql", text="CREATE TABLE returned (id INT PRIMARY KEY)")
    deepest = json.loads("[" * 31 + "1" + "]" * 31)
    result = admin.post("sql", text="INSERT INTO returned VALUES (0) RETURNING ?", params=[deepest])
    assert result["rows"] == [[deepest]]
    admin.post("sql", text="DROP TABLE returned")


def test_arrays_can_be_passed_for_json_columns(admin):
    admin.post("sql", text="CREATE TABLE documents (a JSON, b JSONB, c JSONB, d JSONB, e TEXT[])")
    text = "INSERT INTO documents VALUES (?, ?, ?, to_jsonb(?), ?) RETURNING *"
    rows = admin.post("sql", text=text, params=[[1, {"a": 1}], [[{}]], "[1,2]", [1, 2], ["{"]])["rows"]
    assert rows == [['[1, {"a": 1}]', "[[{}]]", "[1, 2]", "[1, 2]", ["{"]]]
    admin.post("sql", text="DROP TABLE documents")
