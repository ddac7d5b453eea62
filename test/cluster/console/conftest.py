import pytest

from harness import browser


@pytest.fixture(scope="module")
def chromium():
    with browser.chromium() as running:
        yield running


@pytest.fixture
def console(chromium):
    """A new browser tab. The test fails if its page raises an exception or violates its policy."""
    tab = browser.Console(chromium, ignore_https_errors=True)
    yield tab
    tab.page.close()
    assert tab.faults == []
