"""The order of imports between the subpackages of dkv, and their place in the wheels."""

import ast
import re

import support

# Each subpackage imports only earlier ones. The modules at the top of dkv/ have no place in this
# order: subpackages use their types, such as `Ring`, and are the parts of others, such as `Client`.
ORDER = (
    "_client",
    "_portable",
    "_views",
    "_admin",
    "_transfer",
    "_backup",
    "_analysis",
    "_history",
    "sim",
    "_cluster",
    "_bench",
    "_kubernetes",
    "cli",
)
PACKAGE = support.ROOT / "dkv"


def imports(node):
    """Yields line and name of all imports, even in functions, except those for type checkers."""
    if isinstance(node, ast.Import):
        yield from ((node.lineno, one.name) for one in node.names)
    elif isinstance(node, ast.ImportFrom):
        assert not node.level, f"the import in line {node.lineno} is relative"
        yield from ((node.lineno, f"{node.module}.{one.name}") for one in node.names)
    for_types = isinstance(node, ast.If) and ast.unparse(node.test) == "TYPE_CHECKING"
    for child in node.orelse if for_types else ast.iter_child_nodes(node):
        yield from imports(child)


def test_subpackages_import_only_earlier_ones():
    assert {path.parent.name for path in PACKAGE.glob("*/*.py")} == set(ORDER)
    wrong = []
    for place, package in enumerate(ORDER, 1):
        later = tuple(f"dkv.{name}." for name in ORDER[place:])
        wrong += [
            f"{path}:{line} imports {name}"
            for path in (PACKAGE / package).rglob("*.py")
            for line, name in imports(ast.parse(path.read_text()))
            if f"{name}.".startswith(later)
        ]
    assert not wrong, "\n".join(wrong)


def test_importing_a_private_subpackage_loads_none_of_its_modules():
    for path in PACKAGE.glob("_*/__init__.py"):
        assert not list(imports(ast.parse(path.read_text()))), path


def test_the_wheels_get_all_subpackages():
    text = (support.ROOT / "pyproject.toml").read_text()
    listed = ast.literal_eval(re.search(r"\[tool.setuptools]\npackages = ([^]]*])", text)[1])
    assert set(listed) == {"dkv", *(f"dkv.{name}" for name in ORDER)}
