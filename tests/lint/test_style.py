"""Rules for the whole project: lengths of files, functions and lines, and the top-level files."""

import re

import support

FILE_LINES_MAX = 1000
FUNCTION_LINES_MAX = 80  # aim for 70
TOP_LEVEL = {
    *("csrc", "dkv", "docs", "node", "notebooks", "proto", "tests", "setup.py", "pyproject.toml"),
    *("README.md", "ARCHITECTURE.md", "CHANGELOG.md", "CONTRIBUTING.md"),
    *("LICENSE", "MANIFEST.in", "Makefile"),
    *(".ci", ".clang-format", ".clang-tidy", ".gitignore", ".python-version"),
}
SOURCES = ("*.c", "*.h", "*.py", "*.pyi", "*.proto", "*.mk", "*.sh", "Makefile")


def relative(path):
    return str(path.relative_to(support.ROOT))


def c_functions(text):
    """Yields first line and length of each function; relies on clang-format's layout."""
    start = None
    for number, line in enumerate(text.splitlines(), 1):
        if re.match(r"[A-Za-z_].*\(", line) and not line.startswith("#"):
            start = number
        elif line == "}" and start:
            yield start, number - start + 1
            start = None


def test_files_and_functions_are_short():
    wrong = []
    for path in support.project_files("*.c", "*.h", "*.py"):
        text = path.read_text()
        lines = text.count("\n")
        if lines >= FILE_LINES_MAX:
            wrong.append(f"{relative(path)} has {lines} lines")
        if path.suffix != ".py":
            wrong += [
                f"{relative(path)}:{start}: this function has {count} lines"
                for start, count in c_functions(text)
                if count > FUNCTION_LINES_MAX
            ]
    assert not wrong, "\n".join(wrong)


def test_no_comment_marks_unfinished_work():
    words = re.compile(r"\b(TO[D]O|FIX[M]E|XX[X]|HA[C]K)\b")
    wrong = [
        f"{relative(path)}:{number}"
        for path in support.project_files(*SOURCES, "*.md")
        for number, line in enumerate(path.read_text().splitlines(), 1)
        if words.search(line)
    ]
    assert not wrong, "\n".join(wrong)


def test_campaigns_search_no_error_for_words():
    """A node with a bug would excuse itself."""
    search = re.compile(r"\bstr(case)?str\(|\b(memmem|strn?cmp)\([^;]*\bdetail\b")
    paths = support.project_files("csrc/simulator/campaign/*.[ch]")
    assert any(path.name == "outcomes.c" for path in paths)
    assert not [relative(path) for path in paths if search.search(path.read_text())]


def test_lines_have_at_most_100_columns():
    wrong = [
        f"{relative(path)}:{number} has {len(line)} columns"
        for path in support.project_files(*SOURCES)
        for number, line in enumerate(path.read_text().splitlines(), 1)
        if len(line) > 100
    ]
    assert not wrong, "\n".join(wrong)


def test_the_top_level_has_only_agreed_files():
    found = {relative(path).split("/")[0] for path in support.project_files()}
    assert found <= TOP_LEVEL, sorted(found - TOP_LEVEL)
