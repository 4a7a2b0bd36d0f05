"""The page of `dkv play` in a real browser."""

import os
import shutil
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from browsers import chromium
from processes import PATIENCE_S

import support

Open = Callable[..., Any]


@pytest.fixture(scope="session")
def page_file() -> Path:
    """The page as `make page` builds it, also for `dkv play` and `dkv watch`."""
    page = support.make_page()
    copy = shutil.copy(page, page.with_name(f"{os.getpid()}.html"))
    Path(copy).replace(support.ROOT / "dkv/page.html")  # other tests may be reading it
    return page


@pytest.fixture(scope="module")
def browser() -> Iterator[Any]:
    """Debian's Chromium."""
    with chromium() as browser:
        yield browser


@pytest.fixture
def open_page(browser: Any, page_file: Path) -> Iterator[Open]:
    """Opens the page from its file, with the link after "#". Errors in the page fail the test."""
    errors: list[str] = []
    pages: list[Any] = []

    def open_page(link: str = "", **options: Any) -> Any:
        page = browser.new_page(**options)
        pages.append(page)
        page.set_default_timeout(2000 * PATIENCE_S)
        page.on("pageerror", lambda error: errors.append(str(error)))
        page.on("console", lambda message: errors.append(message.text))
        page.goto(f"{page_file.as_uri()}#{link}")
        page.wait_for_function("window.dkv")
        return page

    yield open_page
    for page in pages:
        page.close()
    assert not errors
