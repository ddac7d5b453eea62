"""The metrics report what happens, match their documentation, and work with Prometheus."""

import concurrent.futures
import json
import re
import subprocess
import urllib.parse
import urllib.request

import pytest

from harness import PASSWORD, ROOT, ports, wait_until
from harness.errors import expect_error
from harness.http import ADMIN, get, scrape, wait_health, wait_metric, with_http
from harness.instance import die_with_parent
from harness.pg import with_pg
from harness.programs import Client, deploy, run, submit
from harness.waiting import WAIT_S

FILES = ROOT / "docs/monitoring"
DOCUMENTED = set(re.findall(r"^\| `(\w+)` \|", (ROOT / "docs/metrics.md").read_text(), re.MULTILINE))
SHOP = """
local orders = role_metrics.counter('orders_total', 'Orders.\\nA second line with a \\\\.')
local carts = role_metrics.gauge('carts', 'Carts.')
local amounts = role_metrics.histogram('order_euros', 'Amounts.', {10, 100})
function role.functions.order(country, amount)
    orders:inc(1, {country = country})
    amounts:observe(amount)
    carts:set(5) carts:dec() carts:inc(2)
end
function role.functions.try(code)
    return select(2, pcall(loadstring('local orders, carts = ... ' .. code), orders, carts)).message
end
function role.functions.flood()
    for id = 1, 600 do orders:inc(1, {id = id * 1ULL, raw = '\\255'}) end
end
function role.check() return not rawget(outside, 'is_broken'), 'broken' end
role.tasks.good = function() end
role.tasks.bad = function(tx) if tx.attempt > 1 then tx.give_up('no') end error('again') end
"""


@pytest.fixture(scope="module")
def pair(shared_factory):
    """A master and its replica, with a table t and the role shop."""
    cluster = with_pg(with_http(shared_factory.cluster(2, replication_factor=2))).start()
    cluster.wait_in_sync()
    # The tests know which instance is the master, so a busy machine must not cause a failover.
    cluster[0].call("set_setting", "offline_after_ms", 60_000)
    cluster[0].sql("CREATE TABLE t (id INT PRIMARY KEY, v INT)")
    deploy(cluster[0], "shop", SHOP)
    for instance in cluster:
        wait_health(instance, "ok")
    master = cluster.master_of(cluster[0].status()["replicasets"][0]["name"])
    return master, next(instance for instance in cluster if instance is not master)


@pytest.fixture(scope="module", autouse=True)
def prometheus(pair, tmp_path_factory):
    """A Prometheus that scrapes the pair while the other tests run. Returns a function that calls its API."""
    folder, address = tmp_path_factory.mktemp("prometheus"), f"127.0.0.1:{ports.take()}"
    job = {
        "job_name": "picodata",
        "basic_auth": {"username": "admin", "password": PASSWORD},
        "static_configs": [{"targets": [instance.config["http"]["listen"] for instance in pair]}],
    }
    intervals = {"scrape_interval": "1s", "evaluation_interval": "1s"}
    config = {"global": intervals, "rule_files": [str(FILES / "alerts.yml")], "scrape_configs": [job]}
    (folder / "prometheus.yml").write_text(json.dumps(config))
    command = ["prometheus", "--config.file=prometheus.yml", "--storage.tsdb.path=data", "--log.level=warn"]
    process = subprocess.Popen([*command, f"--web.listen-address={address}"], cwd=folder, preexec_fn=die_with_parent)
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))

    def call(path, **parameters):
        with opener.open(
            f"http://{address}/api/v1/{path}?{urllib.parse.urlencode(parameters)}", timeout=WAIT_S
        ) as answer:
            return json.load(answer)["data"]

    yield call
    process.kill()
    process.wait()


def call_on(instance, function, *args):
    return instance.call("role.call", f"shop.{function}", args, {"on": instance.name})


def changes(instance, before):
    return {series: value - before.get(series, 0) for series, value in scrape(instance).items()}


def test_requests_are_counted_by_operation_where_they_arrive(pair):
    master, replica = pair
    before, before_on_master = scrape(replica), scrape(master)
    for key in range(3):
        replica.call("crud.replace", "t", [key, 0])
    replica.eval("require('picodata').crud.get('t', 1)")
    replica.sql("SELECT 1")
    expect_error("DUPLICATE_KEY", replica.call, "crud.insert", "t", [1, 0])
    changed = changes(replica, before)
    count = 'picodata_request_duration_seconds_count{{operation="{}"}}'.format
    assert [changed[count(name)] for name in ("replace", "get", "sql", "insert", "delete")] == [3, 1, 1, 1, 0]
    assert changed['picodata_request_duration_seconds_sum{operation="replace"}'] > 0
    assert changed['picodata_request_errors_total{operation="insert"}'] == 1
    assert changed['picodata_request_errors_total{operation="replace"}'] == 0
    assert changed['picodata_errors_total{code="DUPLICATE_KEY"}'] == 1
    assert changes(master, before_on_master)[count("replace")] == 0


def test_transactions_and_lock_waits_are_counted(pair):
    master, _ = pair
    master.call("crud.replace", "t", [10, 0])
    before, first, second = scrape(master), Client(master), Client(master)
    holder, waiter = (client.call("sql", "BEGIN")["transaction"] for client in (first, second))
    first.sql("UPDATE t SET v = 1 WHERE id = 10", transaction=holder)
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        blocked = pool.submit(second.sql, "UPDATE t SET v = 2 WHERE id = 10", transaction=waiter)
        wait_metric(master, "picodata_lock_waiters", 1)
        during = scrape(master)
        first.sql("COMMIT", transaction=holder)
        blocked.result()
    second.sql("ROLLBACK", transaction=waiter)
    assert during["picodata_transactions_open"] == 2 and during["picodata_transaction_oldest_age_seconds"] > 0
    changed = changes(master, before)
    assert changed["picodata_transactions_begun_total"] == 2
    assert changed['picodata_transaction_commits_total{outcome="committed"}'] == 1
    assert changed["picodata_lock_wait_duration_seconds_count"] == 1
    assert changed["picodata_transactions_open"] == changed["picodata_lock_waiters"] == 0


def test_members_report_their_part_in_the_replicaset(pair):
    master, replica = pair
    wait_metric(master, f'picodata_replication_lag_rows{{replica="{replica.name}"}}', 0)
    wait_metric(master, "picodata_replicaset_members_in_sync", 2)
    wait_metric(replica, "picodata_replication_following", 1)
    both = [scrape(instance) for instance in pair]
    assert [metrics["picodata_master"] for metrics in both] == [1, 0]
    assert sum(metrics["picodata_raft_leader"] for metrics in both) == 1
    for metrics in both:
        assert (metrics["picodata_buckets"], metrics["picodata_replicaset_members"]) == (3000, 2)
        assert 0 < metrics["picodata_memtx_used_bytes"] < metrics["picodata_memtx_limit_bytes"]


def test_queues_report_their_depth_age_and_failures(pair):
    master, _ = pair
    master.call("task.pause", "mail")
    for key in range(3):
        submit(master, "shop.good", key, queue="mail")
    wait_metric(master, 'picodata_tasks_waiting{queue="mail"}', 3)
    wait_metric(master, 'picodata_task_queue_age_seconds{queue="mail"}', lambda age: 0 < age < 600)
    master.call("task.resume", "mail")
    wait_metric(master, 'picodata_tasks_done_total{queue="mail"}', 3)
    assert run(master, "shop.bad", 1)["state"] == "dead"
    wait_metric(master, 'picodata_tasks_failed_total{queue="default"}', 1)
    metrics = scrape(master)
    assert metrics['picodata_task_retries_total{queue="default"}'] == 1
    assert metrics['picodata_tasks_waiting{queue="mail"}'] == 0
    assert metrics['picodata_task_queue_age_seconds{queue="mail"}'] == 0


def test_a_role_adds_its_own_metrics(pair):
    master, replica = pair
    for country, amount in [("fr", 5), ("fr", 50), ('a"\n\\', 500)]:
        call_on(master, "order", country, amount)
    metrics = scrape(master)
    assert metrics['picodata_app_shop_orders_total{country="fr"}'] == 2
    assert metrics['picodata_app_shop_orders_total{country="a\\"\\n\\\\"}'] == 1
    assert metrics['picodata_app_shop_order_euros_bucket{le="100"}'] == 2
    assert (metrics["picodata_app_shop_order_euros_sum"], metrics["picodata_app_shop_carts"]) == (555, 6)
    assert "picodata_app_shop_carts" not in scrape(replica)
    for code, words in [
        ("orders.inc(1)", "with a colon"),
        ("orders:inc({country = 'fr'})", "a number and a table"),
        ("orders:inc(-1)", "cannot decrease"),
        ("orders:inc(1, {'fr'})", "not a valid name"),
        ("carts:set()", "a number and a table"),
        ("role_metrics.gauge('no_help')", "needs a description"),
        ("role_metrics.gauge({}, 'Help.')", "must be text"),
        ("role_metrics.histogram('carts', 'Help.')", "already defined"),
    ]:
        assert words in call_on(master, "try", code), code


def test_a_role_with_too_many_series_loses_updates_but_gets_no_error(pair):
    _, replica = pair
    call_on(replica, "flood")
    metrics = scrape(replica)
    assert metrics['picodata_role_dropped_updates_total{role="shop"}'] == 100
    assert metrics['picodata_app_shop_orders_total{id="500",raw="?"}'] == 1


def test_all_metrics_are_documented_and_pass_promtool(pair):
    served = set()
    for instance in pair:
        text = get(instance, "/metrics", ADMIN).text
        checked = subprocess.run(["promtool", "check", "metrics"], input=text, capture_output=True, text=True)
        assert checked.returncode == 0, checked.stderr
        served |= set(re.findall(r"^# TYPE (?!picodata_app_)(\w+) ", text, re.MULTILINE))
    of_option_tls = {name for name in DOCUMENTED if name.startswith("picodata_tls_")}
    assert served == DOCUMENTED - {"picodata_http_certificate_stale"} - of_option_tls
    assert sum(not series.startswith("picodata_app_") for series in scrape(pair[0])) < 500


def test_the_dashboard_and_the_alerts_use_only_documented_metrics():
    for name in ("dashboard.json", "alerts.yml"):
        used = re.findall(r"\b((?:picodata|process)_\w+?)(?:_bucket|_count)?\b", (FILES / name).read_text())
        assert len(used) > 20 and set(used) <= DOCUMENTED, set(used) - DOCUMENTED


@pytest.mark.slow
def test_the_alert_rules_pass_their_unit_tests():
    command = ["promtool", "test", "rules", ROOT / "test/cluster/monitoring/alerts_test.yml"]
    checked = subprocess.run(command, capture_output=True, text=True)
    assert checked.returncode == 0, checked.stdout + checked.stderr


def test_prometheus_has_data_for_each_panel_and_raises_an_alert(pair, prometheus):
    master, replica = pair
    replica.eval("rawset(_G, 'is_broken', true)")
    panels = json.loads((FILES / "dashboard.json").read_text())["panels"]
    for expression in [target["expr"] for panel in panels for target in panel.get("targets", [])]:
        query = expression.replace("$job", "picodata").replace("$instance", ".*").replace("$__rate_interval", "5m")

        def has_data(query=query):
            # The panel of errors shows only those that occur between scrapes.
            expect_error("NO_SUCH_TABLE", master.call, "crud.get", "missing", 1)
            return prometheus("query", query=query)["result"]

        wait_until(has_data, query)

    def unhealthy():
        alerts = [alert["labels"] for alert in prometheus("alerts")["alerts"]]
        return [(it["role"], it["instance"]) for it in alerts if it["alertname"] == "PicodataRoleUnhealthy"]

    assert wait_until(unhealthy, "an alert") == [("shop", replica.config["http"]["listen"])]
    assert "err" not in {rule["health"] for group in prometheus("rules")["groups"] for rule in group["rules"]}
