"""Chromium, driven by Playwright.

The functions import Playwright, because the other tiers collect the tests of the page without it.
"""

import contextlib
from collections.abc import Iterator
from typing import Any

from processes import PATIENCE_S


@contextlib.contextmanager
def chromium() -> Iterator[Any]:
    """Runs Debian's Chromium; yields Playwright's `Browser`."""
    from playwright.sync_api import sync_playwright

    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(
            executable_path="/usr/bin/chromium", args=["--no-sandbox"]
        )
        yield browser
        browser.close()


def expect(actual: Any) -> Any:
    """Playwright's `expect`, with enough time for a loaded machine."""
    from playwright import sync_api

    sync_api.expect.set_options(timeout=1000 * PATIENCE_S)
    return sync_api.expect(actual)
