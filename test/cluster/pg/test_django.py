"""A new Django project with the settings of docs/django.md: its commands and admin site, while masters are killed."""

import contextlib
import os
import pathlib
import re
import socket
import subprocess
import sys

import pytest
from playwright.sync_api import expect

from harness import browser, pg, ports, wait_until
from harness.instance import die_with_parent

pytestmark = pytest.mark.usefixtures("isolated_network")

GUIDE = pathlib.Path(__file__).parents[3] / "docs" / "django.md"
PASSWORD = "the Passw0rd of an editor"
# Enough for both replicasets to have some.
GROUPS = [f"group {number:02}" for number in range(20)]


def example(language):
    return re.search(rf"```{language}\n(.*?)```", GUIDE.read_text(), re.DOTALL)[1]


class Project:
    def __init__(self, folder):
        subprocess.run([sys.executable, "-m", "django", "startproject", "shop"], cwd=folder, check=True)
        self.command = [sys.executable, folder / "shop" / "manage.py"]
        self.settings = folder / "shop" / "shop" / "settings.py"

    def connect_to(self, *instances):
        hosts, numbers = zip(*map(pg.address_of, instances), strict=True)
        text = example("python").replace("db1,db2", ",".join(hosts)).replace("4327,4327", ",".join(map(str, numbers)))
        assert "db1" not in text
        self.settings.write_text(self.settings.read_text() + text)

    def manage(self, *arguments):
        env = os.environ | {"DJANGO_SUPERUSER_PASSWORD": PASSWORD}
        return subprocess.check_output([*self.command, *arguments], env=env, text=True)

    @contextlib.contextmanager
    def serving(self):
        port = ports.take()

        def is_listening():
            with socket.socket() as probe:
                return probe.connect_ex(("127.0.0.1", port)) == 0

        command = [*self.command, "runserver", "--noreload", f"127.0.0.1:{port}"]
        with subprocess.Popen(command, preexec_fn=die_with_parent) as server:
            try:
                wait_until(is_listening, "Django's server")
                yield f"http://127.0.0.1:{port}/admin"
            finally:
                server.kill()


def log_in(chromium, site):
    page = browser.Console(chromium).page
    page.goto(f"{site}/")
    page.get_by_label("Username").fill("ann")
    page.get_by_label("Password").fill(PASSWORD)
    submit(page, "Log in", "Site administration")
    return page


def submit(page, button, answer):
    with page.expect_navigation():
        page.get_by_role("button", name=re.compile(f"^{button}$", re.IGNORECASE)).click()
    expect(page.locator("body")).to_contain_text(answer)


@pytest.mark.slow
def test_a_project_is_migrated_and_edited_while_masters_are_killed(factory, tmp_path):
    cluster = pg.start(factory.cluster(4, replication_factor=2, cluster="demo"), tls=False).wait_balanced()
    cluster.wait_in_sync()
    wait_until(lambda: sum(it["voter"] for it in cluster[0].status()["instances"]) >= 3, "three voters")
    for statement in example("sql").splitlines():
        cluster[0].sql(statement)
    replicaset, master, replica, survivor = cluster.pick()
    project = Project(tmp_path)
    project.connect_to(master, survivor)

    project.manage("migrate", "auth", "0001")
    master.kill()
    project.manage("migrate")
    project.manage("migrate", "--check")
    project.manage("createsuperuser", "--noinput", "--username=ann", "--email=ann@example.com")
    project.manage("shell", "-c", f"Group.objects.bulk_create(Group(name=name) for name in {GROUPS})")
    assert "models.ForeignKey('AuthGroup'" in project.manage("inspectdb", "auth_user_groups")
    survivor.wait_for_failover(replicaset, master)
    master.start()
    cluster.wait_ready()
    cluster.wait_in_sync()

    project.connect_to(replica, survivor)
    with project.serving() as site, browser.chromium() as chromium:
        page = log_in(chromium, site)
        page.goto(f"{site}/auth/user/?q=ANN")
        page.locator("#result_list").get_by_role("link", name="ann", exact=True).click()
        page.get_by_label("First name").fill("Änne")
        page.locator("#id_groups_add_all").click()
        # The form is sent at once, without a wait for the failover.
        cluster.master_of(replicaset).kill()
        submit(page, "Save", "was changed successfully")

        page = log_in(chromium, site)
        expect(page.locator("#user-tools")).to_contain_text("Änne")
        page.goto(f"{site}/auth/group/add/")
        page.locator("#id_name").fill(GROUPS[0])
        submit(page, "Save", "already exists")
        page.locator("#id_name").fill("readers")
        submit(page, "Save", "was added successfully")
        page.get_by_role("link", name=GROUPS[0]).click()
        page.get_by_role("link", name="Delete").click()
        submit(page, "Yes, I.m sure", "was deleted successfully")

    joined = "SELECT name FROM auth_user_groups LEFT JOIN auth_group g ON g.id = group_id ORDER BY name"
    assert survivor.sql(joined) == [[name] for name in GROUPS[1:]]
    logged = survivor.sql("SELECT object_repr FROM django_admin_log ORDER BY action_time")
    assert logged == [["ann"], ["readers"], [GROUPS[0]]]
