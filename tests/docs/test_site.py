"""The site of `make docs` builds without a warning, and works without a network or a server."""

import functools
import http.server
import json
import re
import subprocess
import sys
import threading

import browsers
import pytest
from markdown_it import MarkdownIt
from processes import PATIENCE_S

import dkv
import support

pytestmark = [pytest.mark.long, pytest.mark.xdist_group("site")]


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    directory = tmp_path_factory.mktemp("site")
    options = ["--config-file", support.ROOT / "docs/site/mkdocs.yml", "--site-dir", directory]
    subprocess.run([sys.executable, "-m", "mkdocs", "build", "--strict", *options], check=True)
    return directory


def article(page):
    return re.search(r"<article.*</article>", page.read_text(), re.DOTALL)[0]


def test_the_search_knows_every_method_of_the_client_and_every_command(site):
    entries = json.loads((site / "search/search_index.json").read_text())["docs"]
    anchors = {entry["location"].partition("#")[2] for entry in entries}
    assert {f"dkv.client.Client.{name}" for name in dir(dkv.Client) if name[0] != "_"} <= anchors
    assert {f"dkv_{name}" for name in dkv.cli.main.commands} <= anchors


def test_the_search_leaves_out_the_pages_for_developers(site):
    entries = json.loads((site / "search/search_index.json").read_text())["docs"]
    pages = {entry["location"].partition("#")[0] for entry in entries}
    assert "tutorial.html" in pages and (site / "project/CONTRIBUTING.html").exists()
    assert not [page for page in pages if re.search("internals/|ARCHITECTURE|CONTRIBUTING", page)]


def test_the_sidebar_groups_the_reference(site):
    page = (site / "reference/glossary.html").read_text()
    titles = re.findall(r'<span class="md-ellipsis">\s*(.*?)\s*</span>', page)
    assert "Limits" not in titles  # its group is folded
    assert "|Python|Redis|Operating|Guarantees|" in "|".join(titles)


def test_the_page_of_clusters_names_no_private_file(site):
    assert "_cluster/" not in article(site / "api/dkv.cluster.html")


def test_names_and_files_outside_the_manual_are_links(site):
    for page, target in {
        "reference/python.html": "../api/dkv.client.html#dkv.client.Client.lock",
        "reference/cli.html": "../commands/backups.html#dkv_backup_run",
        "reference/grpc.html": "../project/proto/dkv.proto.html",
    }.items():
        assert f'href="{target}"' in article(site / page)


def test_notebooks_have_their_pictures_and_formulas(site):
    for notebook in support.project_files("notebooks/*.ipynb"):
        shown = article(site / f"project/notebooks/{notebook.stem}.html")
        stored = re.findall(r'"image/png": "|<img', notebook.read_text())
        assert shown.count("<img") == len(stored) > 0
        assert "\\sqrt" not in shown


def test_pages_have_the_same_structure_as_in_the_repository(site):
    """MkDocs needs a blank line before a list, and four spaces before what is nested in it."""
    blocks = re.compile(r"<(h\d|li|ol|ul|pre|tr)\b")
    viewer, docs = MarkdownIt().enable("table"), support.ROOT / "docs"
    different = [
        page
        for page in support.project_files("docs/*.md", ":!docs/README.md")
        if blocks.findall(viewer.render(page.read_text()))
        != blocks.findall(article(site / page.relative_to(docs).with_suffix(".html")))
    ]
    assert not different


def test_no_page_loads_anything_from_the_network(site):
    for page in site.rglob("*.html"):
        assert not re.search(r'<(?!a )[^<>]* (src|href)="(https?:)?//', page.read_text()), page


@pytest.fixture(params=["file", "http"])
def address(request, site):
    if request.param == "file":
        yield f"{site.as_uri()}/"
        return
    handler = functools.partial(http.server.SimpleHTTPRequestHandler, directory=site)
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), handler) as server:
        threading.Thread(target=server.serve_forever).start()
        yield f"http://127.0.0.1:{server.server_port}/"
        server.shutdown()


@pytest.mark.release
def test_a_browser_finds_words_and_no_request_leaves_the_site(address):
    requests, errors = [], []
    with browsers.chromium() as browser:
        page = browser.new_page()
        page.set_default_timeout(1000 * PATIENCE_S)
        page.context.on("request", lambda request: requests.append(request.url))
        page.on("pageerror", lambda error: errors.append(error))
        page.goto(f"{address}index.html")
        for word, target in {
            "put_many": "api/dkv.client.html",
            "NOREPLICAS": "reference/redis-consistency.html",
            "rewind": "backups.html",
        }.items():
            page.get_by_role("textbox", name="Search").press_sequentially(word)
            results = page.locator(f'.md-search-result a[href^="{address}{target}"]:visible')
            results.filter(has=page.locator("mark", has_text=word)).first.click()
            page.wait_for_url(re.compile(re.escape(address + target)))
            browsers.expect(page.locator(".md-content")).to_contain_text(word)
    assert requests and not errors
    assert [url for url in requests if not url.startswith((address, "blob:"))] == []
