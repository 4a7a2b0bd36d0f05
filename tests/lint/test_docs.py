"""The Markdown pages name files, identifiers and commands that exist."""

import re
import textwrap

import pytest

import support

PAGES = support.project_files("*.md")
CODE = re.compile(r"`([^`\n]+)`")
LINK = re.compile(r"\]\(([^)#\s]*)(?:#([^)\s]*))?\)")
HEADING = re.compile(r"^#+ (.*)$", re.MULTILINE)
FOLDERS = ("csrc", "dkv", "docs", "node", "notebooks", "proto", "tests")


def names(pattern):
    """Yields page and text of everything in backticks that matches `pattern` as a whole."""
    for page in PAGES:
        for text in CODE.findall(page.read_text()):
            if re.fullmatch(pattern, text):
                yield page.name, text


def test_named_files_exist():
    paths = names(rf"({'|'.join(FOLDERS)})/[\w./*-]*")
    missing = [
        f"{page}: {path}"
        for page, path in paths
        if not any(support.ROOT.glob(path.rstrip("/"))) and not path.startswith("dkv/bin")
    ]
    assert not missing, "\n".join(missing)


def is_metric(page, text):
    """Nodes compose these names, so tests/docs compares them with those of a running node."""
    return page == "monitoring.md" and text.islower()


def test_named_identifiers_exist():
    files = support.project_files("*.c", "*.h", "*.py")
    known = set(re.findall(r"\b(?:dkv|DKV)_\w+", "\n".join(path.read_text() for path in files)))
    missing = [
        f"{page}: {text}"
        for page, text in names(r"(dkv_|DKV_)\w+(\(.*\))?")
        if text.split("(")[0] not in known and not is_metric(page, text)
    ]
    assert not missing, "\n".join(missing)


def anchors(page):
    """The anchors that a Markdown viewer gives to the headings of a page."""
    headings = HEADING.findall(page.read_text())
    return {re.sub(r"[^\w -]", "", heading).lower().replace(" ", "-") for heading in headings}


def test_links_between_pages_work():
    missing = []
    for page in PAGES:
        for target, anchor in LINK.findall(page.read_text()):
            if re.match(r"[a-z]+:", target):
                continue
            path = page.parent / target if target else page
            if not path.exists() or (anchor and anchor not in anchors(path)):
                missing.append(f"{page.name}: {target}#{anchor}")
    assert not missing, "\n".join(missing)


def test_the_readme_leads_to_every_page_of_the_manual():
    linked = {target for target, _ in LINK.findall((support.ROOT / "README.md").read_text())}
    assert {f"docs/{path.name}" for path in support.project_files("docs/*")} <= linked


@pytest.mark.parametrize(("name", "most"), [("README.md", 110), ("ARCHITECTURE.md", 250)])
def test_the_first_pages_stay_short(name, most):
    assert len((support.ROOT / name).read_text().splitlines()) <= most


def test_make_targets_exist():
    makefile = (support.ROOT / "Makefile").read_text()
    rules = re.findall(r"^([\w -]+):", makefile, re.MULTILINE)
    targets = {target for rule in rules for target in rule.split()}
    named = re.compile(r"(?:^    |`)make ([a-z][\w-]*)", re.MULTILINE)
    in_shell = re.compile(r"```sh\n(.*?)```", re.DOTALL)

    def text_of(page):
        """The page, with its shell examples indented."""
        return in_shell.sub(lambda found: textwrap.indent(found[1], "    "), page.read_text())

    missing = [
        f"{page.name}: make {target}"
        for page in PAGES
        for target in named.findall(text_of(page))
        if target not in targets
    ]
    assert not missing, "\n".join(missing)
