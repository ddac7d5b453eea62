"""The web console in a browser, on a real cluster."""

import pathlib

import pytest
from playwright.sync_api import expect

from console.large_cluster import status_of_100
from harness import PASSWORD, programs, splitting, wait_until
from harness.http import with_http
from harness.pg import make_certificate

MARKUP = "<img src=x onerror=alert(1)>"
ODD_TABLE = f"{MARKUP}/%?#'"
SLOW = "SELECT count(*) FROM generate_series(1, 100000000000) AS s(n) WHERE n % 7 = 9"
VIEWS = ["Overview", "SQL", "Activity", "Tables", "Programs"]


@pytest.fixture(scope="module")
def cluster(shared_factory):
    cluster = with_http(shared_factory.cluster(4, replication_factor=2)).start().wait_balanced()
    cluster[0].sql("CREATE TABLE t (id INT PRIMARY KEY, amount INT)")
    cluster[0].sql("INSERT INTO t VALUES (1, 10), (2, 20), (3, 30)")
    cluster[0].sql(f'CREATE TABLE "{ODD_TABLE}" ("{MARKUP}" TEXT PRIMARY KEY)')
    cluster.wait_in_sync()
    return cluster


def test_login_overview_and_logout(cluster, console):
    page = console.open(cluster[0]).page
    console.submit_login("admin", "wrong")
    expect(page.get_by_role("alert")).to_contain_text("ACCESS_DENIED")
    console.submit_login()
    expect(console.panel("Health")).to_contain_text("The cluster is healthy, with 4 instances online")
    expect(console.panel("Topology").get_by_role("button").filter(has_text="master")).to_have_count(2)
    # The instances share a host, and so their cookies.
    console.log_in(cluster[1]).open(cluster[0])
    console.click("Log out")
    expect(page.get_by_label("Password")).to_be_visible()
    page.reload()
    expect(page.get_by_label("Password")).to_be_visible()


@pytest.mark.slow
def test_the_console_works_over_tls(factory, console, tmp_path):
    cluster = with_http(factory.cluster(1), **make_certificate(tmp_path, "console")).start()
    console.log_in(cluster[0])
    expect(console.panel("Health")).to_contain_text("1 instance")
    [cookie] = console.page.context.cookies()
    assert (cookie["secure"], cookie["httpOnly"], cookie["sameSite"]) == (True, True, "Strict")
    for view in VIEWS:
        console.go(view)
    console.go("SQL")
    expect(console.run("SELECT 6 * 7").locator("tbody td:not(.rest)")).to_have_text(["42"])

    cluster[0].stop()
    cluster.start()
    console.page.reload()
    console.submit_login()
    expect(console.panel("Result")).to_have_count(0)
    expect(console.run("SELECT 6 * 8").locator("tbody td:not(.rest)")).to_have_text(["48"])


def test_results_are_exact_and_stay_text(cluster, console):
    console.log_in(cluster[0]).go("SQL")
    big, exact = "9223372036854775807", "12345678901234567890.123456789012345670"
    result = console.run(f"""SELECT {big} AS n, {exact} AS n, '{MARKUP}' AS "<b>", '=1;"2' AS f, NULL AS z""")
    expect(result.locator("tbody td:not(.rest)")).to_have_text([big, exact, MARKUP, '=1;"2', "NULL"])
    files = {
        "Save CSV": f'\ufeffn,n,<b>,f,z\r\n{big},{exact},{MARKUP},"\'=1;""2",\r\n',
        "Save JSON": f'{{"n":{big},"n_2":{exact},"<b>":"{MARKUP}","f":"=1;\\"2","z":null}}\n',
    }
    for button, content in files.items():
        with console.page.expect_download() as download:
            console.click(button)
        assert pathlib.Path(download.value.path()).read_bytes().decode() == content

    console.run("SELECT ';' /* ; /* ; */ */; SELECT $$;$$, E'\\';'; SELECT nothing FROM t; DELETE FROM t")
    expect(console.panel("Result")).to_contain_text(["1 row", "1 row", "NO_SUCH_COLUMN"])
    console.run("SELECT id, amount FROM t ORDER BY id")
    console.click("Chart")
    expect(console.page.locator(".bars .number")).to_have_text(["10", "20", "30"])
    console.click("Explain analyze")
    expect(console.page.locator(".plan details").filter(has_text="On default_").last).to_contain_text("Scan t")

    console.go("Tables")
    console.page.get_by_role("link", name=ODD_TABLE).click()
    expect(console.panel("Columns")).to_contain_text(MARKUP)
    console.click("Query")
    expect(console.editor).to_have_value(f'SELECT * FROM "{ODD_TABLE}" LIMIT 100;')
    assert console.page.locator("main img").count() == 0


@pytest.mark.slow
def test_a_plan_shows_each_stage_with_its_slowest_instance(cluster, console):
    cluster[0].sql("CREATE TABLE staged (id INT PRIMARY KEY, k INT)")
    cluster[0].sql("INSERT INTO staged SELECT i, i % 7 FROM generate_series(1, 70) i")
    cluster[0].sql("ALTER ROLE ALL SET picodata.shuffle = always")
    try:
        console.log_in(cluster[0]).go("SQL")
        console.run("EXPLAIN ANALYZE SELECT count(*) FROM staged a FULL JOIN staged b ON a.k = b.id")
        stages = console.page.locator(".plan summary").filter(has_text="slowest: i")
        expect(stages).to_contain_text(["Gather from", "Shuffle 1"])
        expect(stages.last).to_contain_text("70 rows")
    finally:
        cluster[0].sql("ALTER ROLE ALL RESET picodata.shuffle")
        cluster[0].sql("DROP TABLE staged")


@pytest.mark.slow
def test_arrays_and_large_values_keep_their_form(cluster, console):
    console.log_in(cluster[0]).go("SQL")
    expect(console.run("""SELECT repeat('"', 4000000)""")).to_contain_text("1 row")
    expect(console.run("SELECT 0.1::real").locator("td.number")).to_have_text("0.1")
    infinities = console.run("SELECT 'inf'::double, '-inf'::real").locator("td.number")
    expect(infinities).to_have_text(["Infinity", "-Infinity"])
    console.run(r"""SELECT '\' AS s, ARRAY[1.50, NULL, 2.25] AS n, ARRAY['1.50'] AS t""")
    with console.page.expect_download() as download:
        console.click("Save JSON")
    assert pathlib.Path(download.value.path()).read_text() == '{"s":"\\\\","n":[1.50,null,2.25],"t":["1.50"]}\n'


@pytest.mark.slow
def test_positions_count_in_the_whole_text(cluster, console):
    console.log_in(cluster[0]).go("SQL")
    text = "SELECT 1;\n" * 20 + "-- last\n  SELECT '\U0001f600' FROM t ORDER wrong"
    expect(console.run(text)).to_contain_text("line 22, column 21")
    expect(console.page.locator(".sql-error")).to_have_text("ORDER")
    expect(console.page.get_by_text("Not shown: 1 earlier result.")).to_be_visible()
    console.editor.evaluate("(input, start) => input.setSelectionRange(start, input.value.length)", text.index("--"))
    console.click("Explain analyze")
    expect(console.panel("Result")).to_have_count(1)
    expect(console.panel("Result")).to_contain_text("line 22, column 21")


def test_comments_and_strings_end_where_the_server_ends_them(cluster, console):
    split = """async text => {
        const {splitCalls} = await import(`${location.origin}/console/lexer.js`);
        return splitCalls(text).map(call => call.text);
    }"""
    calls = console.open(cluster[0]).page.evaluate(split, "-- \u2028 DELETE FROM t;\nSELECT $é$;$é$; SELECT 1")
    assert calls == ["SELECT $é$;$é$", "SELECT 1"]


def test_the_editor_splits_and_classifies_as_the_server_does(cluster, console):
    split = """async text => {
        const {changesSchema, splitCalls} = await import(`${location.origin}/console/lexer.js`);
        return splitCalls(text).map(call => [call.text, changesSchema(call)]);
    }"""
    calls = console.open(cluster[0]).page.evaluate(split, splitting.SCRIPT)
    assert calls == [[text, kind == "schema"] for text, kind in splitting.CASES]


@pytest.mark.slow
def test_the_keyboard_alone_logs_in_completes_and_runs(cluster, console):
    page = console.open(cluster[0]).page

    def tab_to(name, key="Tab"):
        wait_until(lambda: page.keyboard.press(key) or name in page.locator(":focus").all_text_contents(), name)
        page.keyboard.press("Enter")

    expect(page.get_by_label("User", exact=True)).to_be_focused()
    page.keyboard.type("admin")
    page.keyboard.press("Tab")
    page.keyboard.type(f"{PASSWORD}\n")
    expect(console.panel("Health")).to_be_visible()
    tab_to("SQL", "Shift+Tab")
    expect(console.editor).to_be_focused()
    page.keyboard.type("SELECT 1 FROM t WHERE t.am")
    option = page.get_by_role("option", name="amount")
    wait_until(lambda: page.keyboard.press("Control+Space") or option.is_visible(), "the completion")
    page.keyboard.type("\n > 10")
    expect(console.editor).to_have_value("SELECT 1 FROM t WHERE t.amount > 10")
    tab_to("Run")
    expect(console.panel("Result")).to_contain_text("2 rows")
    console.run("SELECT 'a password'")
    page.reload()
    expect(console.panel("History").get_by_role("listitem")).to_have_text(["SELECT 1 FROM t WHERE t.amount > 10"])


@pytest.mark.slow
def test_a_statement_that_reads_many_rows_is_shown_with_the_index_that_it_lacks(cluster, console):
    db = cluster[0]
    db.sql("CREATE TABLE visit (id INT PRIMARY KEY, page INT)")
    db.sql("INSERT INTO visit SELECT n, n FROM generate_series(1, 3000) AS s(n)")
    db.sql("ANALYZE visit")
    assert db.sql("SELECT id FROM visit WHERE page = 7") == [[7]]
    console.log_in(db).go("Activity")
    console.panel("Slowest statements").get_by_text("Rows read").first.click()
    row = console.panel("Slowest statements").get_by_role("row").filter(has_text="SELECT id FROM visit")
    expect(row).to_contain_text('CREATE INDEX ON "public"."visit" ("page")')
    expect(row.locator('[data-title="Rows read"]')).to_have_text("3,000")
    db.sql("DROP TABLE visit")


@pytest.mark.slow
def test_statements_and_transactions_are_cancelled(cluster, console):
    console.log_in(cluster[0]).go("SQL")
    console.start(SLOW)
    console.go("Activity")
    expect(console.panel("Running statements")).to_contain_text(SLOW)
    console.go("SQL")
    console.click("Cancel")
    expect(console.panel("Result")).to_contain_text("CANCELLED")

    expect(console.run("BEGIN; UPDATE t SET amount = 0 WHERE id = 1")).to_contain_text("1 row changed")
    console.go("Activity")
    console.panel("Transactions").get_by_role("row").filter(has_text="idle").get_by_role("button").click()
    console.click("Roll back")
    expect(console.panel("Transactions")).not_to_contain_text("idle")
    console.go("SQL")
    expect(console.run("COMMIT").get_by_role("alert")).to_be_visible()
    expect(console.page.get_by_text("in a transaction")).to_have_count(0)
    assert cluster[0].sql("SELECT amount FROM t WHERE id = 1") == [[10]]


def test_a_dead_task_is_retried(cluster, console):
    code = f"function role.tasks.flaky(tx) if not rawget(outside, 'is_fixed') then tx.give_up('{MARKUP}') end end"
    programs.deploy(cluster[0], "shop", code)
    task = programs.run(cluster[0], "shop.flaky", 1)
    console.log_in(cluster[0]).go("Programs")
    expect(console.panel("Roles")).to_contain_text("healthy")
    expect(console.panel("Dead tasks")).to_contain_text(MARKUP)
    for instance in cluster:
        instance.eval("rawset(_G, 'is_fixed', true)")
    console.click(f"Retry {task['id']}")
    programs.wait_for_state(cluster[0], task["id"], "done")
    expect(console.panel("Dead tasks")).to_contain_text("There are no dead tasks")


@pytest.mark.slow
def test_all_views_fit_360_pixels_with_100_instances_and_need_no_privileges(cluster, console):
    programs.user(cluster[0], "ann")
    page, status = console.page, status_of_100(cluster[0].status())
    page.route("**/api/v1/status", lambda route: route.fulfill(json=status))
    page.set_viewport_size({"width": 360, "height": 740})
    console.log_in(cluster[0], "ann", "long enough")
    expect(console.panel("Latency")).to_contain_text("Charts need the role pg_monitor")
    expect(console.panel("Health")).to_contain_text("i17 is offline: restart it")
    expect(page.locator(".tile, .instance")).to_have_count(100)
    expect(console.panel("Placement work")).to_contain_text("3 GiB of 8 GiB")
    for view in VIEWS:
        console.go(view)
        expect(page.get_by_text("Loading…")).to_have_count(0)
        expect(page.get_by_role("alert")).to_have_count(0)
        assert not console.scrolls_sideways(), view
