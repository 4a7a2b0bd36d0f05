"""The Markdown pages name files, identifiers and commands that exist, and keep to their parts."""

import re
import textwrap

import support

PAGES = support.project_files("*.md")
CODE = re.compile(r"`([^`\n]+)`")
LINK = re.compile(r"\]\(([^)#\s]*)(?:#([^)\s]*))?\)")
HEADING = re.compile(r"^#+ (.*)$", re.MULTILINE)
FOLDERS = ("csrc", "dkv", "docs", "node", "notebooks", "proto", "tests")
PATH_OF_PAGE = re.compile(r"\b(docs/[\w/-]+\.md)(?:#([\w-]+))?")
# Users have the Containerfile, compose.yaml and kubernetes.yaml of releases, which send them here.
# So do their haproxy.cfg and their chart.
NAMED_BY_RELEASES = {
    "docs/containers.md": {"one-node", "compose", "kubernetes"},
    "docs/deploy.md": {"one-address-for-redis-clients"},
    "docs/kubernetes.md": {"kubernetes"},
}
INDEX = support.ROOT / "docs/README.md"
INTERNALS = set(support.project_files("docs/internals/*.md"))
MANUAL = set(support.project_files("docs/*.md")) - INTERNALS - {INDEX}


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
    return page == "metrics.md" and text.islower()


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


def linked_from(*pages):
    return {
        (page.parent / target).resolve()
        for page in pages
        for target, _ in LINK.findall(page.read_text())
    }


def test_the_readme_leads_to_the_index():
    assert INDEX in linked_from(support.ROOT / "README.md")


def test_the_architecture_leads_to_every_page_of_the_internals():
    assert not INTERNALS - linked_from(support.ROOT / "ARCHITECTURE.md")


def test_every_picture_is_used():
    assert set(support.project_files("docs/*", ":!docs/site")) - set(PAGES) <= linked_from(*PAGES)


def test_other_files_name_pages_that_exist():
    """Comments and messages, and the files that are installed with dkv."""
    missing = [
        f"{path.name}: {found[0]}"
        for path in support.project_files("Makefile", *FOLDERS)
        if path.suffix != ".md"
        for found in PATH_OF_PAGE.finditer(path.read_text(errors="replace"))
        if not (page := support.ROOT / found[1]).exists()
        or (found[2] and found[2] not in anchors(page))
    ]
    assert not missing, "\n".join(missing)


def test_the_pages_that_releases_name_stay():
    for page, wanted in NAMED_BY_RELEASES.items():
        assert wanted <= anchors(support.ROOT / page)


def parts():
    """Maps each part of the manual to its pages, by the sections of the index."""
    _, *found = re.split(r"^## (.*)$", INDEX.read_text(), flags=re.MULTILINE)
    return {
        part: [INDEX.parent / page for page, _ in LINK.findall(rows)]
        for part, rows in zip(found[::2], found[1::2], strict=True)
    }


def test_each_page_belongs_to_one_part():
    assert list(parts()) == ["Start", "Concepts", "Guides", "Operating", "Reference"]
    listed = [page for pages in parts().values() for page in pages]
    assert sorted(listed) == sorted(MANUAL)
    assert set(parts()["Reference"]) == set(support.project_files("docs/reference/*.md"))


def test_each_guide_begins_with_an_example():
    """At most one paragraph comes before it. tests/docs runs the examples."""
    for page in parts()["Guides"]:
        before, fence, _ = page.read_text().partition("```")
        paragraphs = HEADING.sub("", before).strip().split("\n\n")
        assert fence and len(paragraphs) == 1, page.name


def test_make_targets_exist():
    makefile = (support.ROOT / "Makefile").read_text()
    for included in " ".join(re.findall(r"^include (.*)", makefile, re.MULTILINE)).split():
        makefile += (support.ROOT / included).read_text()
    rules = re.findall(r"^([\w -]+):", makefile.replace("\\\n", ""), re.MULTILINE)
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
