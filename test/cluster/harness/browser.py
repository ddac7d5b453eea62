"""Drives the web console in the system's headless Chromium."""

import contextlib
import shutil

from playwright import sync_api

from harness import PASSWORD, isolation

TIMEOUT_MS = 60_000
# These keep Chromium from contacting any host by itself.
FLAGS = [
    "--disable-gpu", "--disable-quic", "--no-first-run", "--disable-background-networking",
    "--disable-component-update", "--disable-sync", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
]  # fmt: skip

sync_api.expect.set_options(timeout=TIMEOUT_MS)


@contextlib.contextmanager
def chromium():
    path = shutil.which("chromium")
    assert path, "chromium is not on PATH: run `make deps-tests`"
    # Chromium aborts its pending requests with ERR_NETWORK_CHANGED whenever any interface gains or loses an address.
    assert not isolation.sees_other_networks(), "start the browser and its servers in an `isolated_network`"
    with sync_api.sync_playwright() as playwright:
        yield playwright.chromium.launch(executable_path=path, args=FLAGS)


class Console:
    """A browser tab with its own cookies. `faults` collects exceptions and violations of the content security
    policy."""

    def __init__(self, browser, **options):
        self.page = browser.new_page(**{"viewport": {"width": 1280, "height": 800}, **options})
        self.page.set_default_timeout(TIMEOUT_MS)
        self.faults = []
        self.page.on("pageerror", lambda error: self.faults.append(error.stack))
        self.page.on("console", lambda line: "Content Security" in line.text and self.faults.append(line.text))

    def open(self, instance):
        http = instance.config["http"]
        self.page.goto(f"{'https' if 'certificate' in http else 'http'}://{http['listen']}/")
        return self

    def submit_login(self, user="admin", password=PASSWORD):
        self.page.get_by_label("User", exact=True).fill(user)
        self.page.get_by_label("Password").fill(password)
        self.page.keyboard.press("Enter")

    def log_in(self, instance, user="admin", password=PASSWORD):
        self.open(instance).submit_login(user, password)
        self.page.get_by_role("navigation").wait_for()
        return self

    def go(self, view):
        self.page.get_by_role("navigation").get_by_role("link", name=view).click()
        self.page.get_by_role("heading", name=view, level=1).wait_for(state="attached")

    def panel(self, title):
        return self.page.get_by_role("region", name=title, exact=True)

    def click(self, name):
        self.page.get_by_role("button", name=name, exact=True).last.click()

    @property
    def editor(self):
        return self.page.get_by_role("textbox", name="SQL")

    def start(self, text):
        """Starts a text in the editor, once the previous one has finished."""
        self.wait_idle()
        self.editor.fill(text)
        self.editor.press("Control+Enter")

    def wait_idle(self):
        sync_api.expect(self.page.get_by_role("button", name="Run", exact=True)).to_be_enabled()

    def run(self, text):
        """Runs a text in the editor, and returns the result of its last statement."""
        self.start(text)
        self.wait_idle()
        return self.panel("Result").last

    def scrolls_sideways(self):
        return self.page.evaluate("document.documentElement.scrollWidth > innerWidth")
