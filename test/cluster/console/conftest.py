import pytest

from harness import browser


@pytest.fixture(scope="module", autouse=True)
def _isolated(isolated_network):
    """As an automatic fixture, it runs before any cluster starts."""


@pytest.fixture(scope="module")
def chromium():
    with browser.chromium() as running:
        yield running


@pytest.fixture
def console(chromium):
    """A new browser tab. The test fails if its page raises an exception or violates its policy."""
    tab = browser.Console(chromium, ignore_https_errors=True)
    # A script that fails to load only leaves the page empty, so the report of a failure needs the cause.
    tab.page.on("requestfailed", lambda request: print(f"{request.method} {request.url}: {request.failure}"))
    yield tab
    tab.page.close()
    assert tab.faults == []
