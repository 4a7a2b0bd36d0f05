"""MkDocs hooks that make a site of pages which were written to be read in the repository.

Every file outside docs/ that a page links to becomes a page too. The navigation follows the
links in docs/README.md and ARCHITECTURE.md.
"""

import json
import posixpath
import re
from pathlib import Path
from typing import Any

import api
import notebook_pages
import shell
from mkdocs.config.defaults import MkDocsConfig
from mkdocs.structure.files import File, Files
from mkdocs.structure.pages import Page

from dkv.cli.help import TASKS

DOCS = Path(__file__).resolve().parents[1]
ROOT = DOCS.parent
RENAMED = {ROOT / "README.md": "index.md", DOCS / "README.md": "contents.md"}
NOT_SEARCHED = ("internals/", "project/ARCHITECTURE.md", "project/CONTRIBUTING.md")
GENERATED = re.compile(r"(?<=-->\n\n)(\|.*\n)+")
PATH_IN_LINK = re.compile(r"(?<=\]\()[\w./-]+(?=[#)])")
# Names of Python objects and commands in HTML. The first alternative skips where no link belongs.
NAME = re.compile(
    r"<(a|autoref|pre|h\d)\b.*?</\1>"
    r"|<code>(?:(?P<python>(?:dkv\.|[A-Z])[\w.]+)|(?P<command>dkv(?: [a-z][a-z-]*)+)[^<]*)</code>",
    re.DOTALL,
)
WORKER = """window.Worker = class extends Worker {
  constructor() { super(URL.createObjectURL(new Blob([%s]))); }
};
"""

origins: dict[str, Path] = {}  # the file in the repository, by the place of its page


def place(path: Path) -> str:
    """Where the site has a file of the repository."""
    if path in RENAMED:
        return RENAMED[path]
    if path.is_relative_to(DOCS):
        return path.relative_to(DOCS).as_posix()
    name = path.relative_to(ROOT).as_posix().removesuffix(".md").removesuffix(".ipynb")
    return f"project/{name}.md"


def markdown_of(path: Path) -> str:
    """The page for a file or directory of the repository."""
    if path.suffix == ".md":
        return path.read_text()
    if path.suffix == ".ipynb":
        return notebook_pages.page(path)
    title = f"# {path.relative_to(ROOT)}\n\n"
    if path.is_dir():
        names = sorted(file.name for file in path.iterdir() if file.is_file())
        return title + "".join(f"- [{name}]({path.name}/{name})\n" for name in names)
    return f"{title}````{path.suffix[1:]}\n{path.read_text()}````\n"


def links(path: Path) -> list[Path]:
    """The files that a page links to. MkDocs reports those that don't exist."""
    found = ((path.parent / link).resolve() for link in PATH_IN_LINK.findall(markdown_of(path)))
    return [target for target in found if target.exists()]


def sections(text: str, mark: str) -> tuple[str, dict[str, str]]:
    """The text before the first heading with this mark, and the text under each such heading."""
    first, *found = re.split(rf"^{mark} (.*)$", text, flags=re.MULTILINE)
    return first, dict(zip(found[::2], found[1::2], strict=True))


def entries(text: str) -> list[Any]:
    """The titles and pages in a part of the index, followed by a group for each subheading."""
    rows, groups = sections(text, "###")
    pages = [{title: page} for title, page in re.findall(r"\| \[(.*?)\]\((.*?)\)", rows)]
    return [*pages, *({title: entries(group)} for title, group in groups.items())]


def parts_of_the_manual() -> dict[str, list[Any]]:
    """The entries under each heading of the index."""
    _, parts = sections((DOCS / "README.md").read_text(), "##")
    return {part: entries(text) for part, text in parts.items()}


def internals() -> list[str]:
    """ARCHITECTURE.md, the pages in its tables, and the other internal pages that it names."""
    overview = ROOT / "ARCHITECTURE.md"
    rows = re.findall(r"^\| \[.*?\]\((.*?)[#)]", overview.read_text(), re.MULTILINE)
    pages = dict.fromkeys([*(ROOT / row for row in rows), *links(overview)])
    return [place(overview), *(place(page) for page in pages if page.parent.name == "internals")]


def on_files(files: Files, config: MkDocsConfig) -> None:
    """Adds the pages that are not in docs/, and the navigation."""

    def add(where: str, text: str) -> str:
        files.append(File.generated(config, where, content=text))
        return where

    notebooks = sorted(ROOT.glob("notebooks/*.ipynb"))
    origins.clear()
    waiting = [*ROOT.glob("*.md"), *DOCS.rglob("*.md"), *notebooks]
    while waiting:
        path = waiting.pop()
        if (where := place(path)).endswith(".md") and where not in origins:
            origins[where] = path
            waiting += links(path)
            if where not in files.src_uris:
                add(where, markdown_of(path))

    parts = parts_of_the_manual()
    parts["Start"] = [
        {"Overview": "index.md"},
        *parts["Start"],
        {"All pages": "contents.md"},
        place(ROOT / "CHANGELOG.md"),
    ]
    parts["Python API"] = [add(f"api/{name}.md", text) for name, text in api.pages().items()]
    parts["Commands"] = [
        add(f"commands/{task.lower().replace(' ', '-')}.md", shell.page(task)) for task in TASKS
    ]
    parts["Notebooks"] = [place(notebook) for notebook in notebooks]
    sources = [where for where, path in origins.items() if path.suffix not in (".md", ".ipynb")]
    parts["Internals"] = [*internals(), place(ROOT / "CONTRIBUTING.md"), {"Files": sorted(sources)}]
    config.nav = [{title: pages} for title, pages in parts.items()]


def on_page_markdown(markdown: str, page: Page, **_: Any) -> str:
    """Points the links to their targets' places in the site. Limits the search to users' pages."""
    here = page.file.src_uri
    if here.startswith(NOT_SEARCHED):
        page.meta["search"] = {"exclude": True}
    if here == "reference/cli.md":  # only whole commands become links
        markdown = GENERATED.sub(lambda table: re.sub("`(.*?)`", r"`dkv \1`", table[0]), markdown)

    def moved(link: re.Match[str]) -> str:
        target = (origins[here].parent / link[0]).resolve()
        if not target.exists():
            return link[0]
        return posixpath.relpath(place(target), posixpath.dirname(here) or ".")

    return PATH_IN_LINK.sub(moved, markdown) if here in origins else markdown


def on_page_content(html: str, **_: Any) -> str:
    """Links names such as `dkv.Client.put` and `dkv status` to their descriptions."""

    def linked(name: re.Match[str]) -> str:
        if name["command"]:
            anchor = shell.anchor(name["command"])
        elif not name["python"] or not (anchor := api.anchor(name["python"])).startswith("dkv."):
            return name[0]
        return f'<autoref identifier="{anchor}" optional>{name[0]}</autoref>'

    return NAME.sub(linked, html)


def on_post_build(config: MkDocsConfig) -> None:
    """Lets the search work from file://, where a page can load scripts, but no data or worker.

    The theme's plugin `offline` would fetch a script from the network for this.
    """
    site = Path(config.site_dir)
    index = (site / "search/search_index.json").read_text()
    (site / "search/search_index.js").write_text(f"var __index = {index}")
    (worker,) = site.glob("assets/javascripts/workers/search.*.js")
    (site / "search/worker.js").write_text(WORKER % json.dumps(worker.read_text()))
