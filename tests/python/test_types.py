"""mypy accepts a correct program that uses dkv, and finds the mistakes in a wrong one."""

import ast
import doctest
import importlib.util
import json
import os
import pkgutil
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from manual import BLOCK

import dkv
import support
from dkv import _net

SAMPLES = Path(__file__).with_name("samples")


def existing_names() -> str:
    """A program that uses the names which appear only when a program runs."""
    modules = [one.name for one in pkgutil.iter_modules(dkv.__path__) if one.name[0] != "_"]
    kinds = {"state": "bool", "histogram": "tuple[dkv.results.Durations, ...]"}
    lines = ["from typing_extensions import assert_type", "import dkv", "status: dkv.NodeStatus"]
    lines += [f"print(dkv.{name})" for name in (*dkv.__all__, *modules)]
    for name, kind, *_ in _net.metrics():
        lines.append(f"assert_type(status.{name}, {kinds.get(kind, 'int')})")
    return "\n".join(lines)


@pytest.fixture(scope="module")
def report(tmp_path_factory: pytest.TempPathFactory) -> list[str]:
    """The errors that mypy finds in the samples, without this project's mypy settings."""
    names = tmp_path_factory.mktemp("types") / "names.py"
    names.write_text(existing_names())
    cache = support.ROOT / ".mypy_cache/samples"
    command = [sys.executable, "-m", "mypy", "--strict", "--config-file=", "--cache-dir", cache]
    done = subprocess.run(
        [*command, "--show-error-codes", "--no-pretty", "uses.py", "wrong_uses.py", names],
        cwd=SAMPLES,
        env=os.environ | {"MYPYPATH": str(support.ROOT)},
        stdout=subprocess.PIPE,
        text=True,
    )
    return [line for line in done.stdout.splitlines() if ": error: " in line]


@pytest.mark.slow
def test_a_program_that_uses_everything_is_accepted(report: list[str]) -> None:
    """A new module needs a line in dkv/__init__.py, and a new metric one in dkv/results.py."""
    assert not [line for line in report if not line.startswith("wrong_uses.py:")]


@pytest.mark.slow
def test_every_mistake_is_found_on_its_line(report: list[str]) -> None:
    lines = (SAMPLES / "wrong_uses.py").read_text().splitlines()
    expected = {
        (number, line.rpartition("  # ")[2])
        for number, line in enumerate(lines, 1)
        if "  # " in line
    }
    found = {
        (int(words[1]), words[2])
        for line in report
        if (words := re.match(r"wrong_uses\.py:(\d+): .*\[([\w-]+)\]$", line))
    }
    assert found == expected


@pytest.mark.release
def test_pyright_accepts_the_examples_of_the_manual(tmp_path: Path) -> None:
    """The examples of a page are one program."""
    for page in support.project_files("README.md", "docs/*.md", ":!docs/internals"):
        examples = [
            text if language == "python" else doctest.script_from_examples(text)
            for language, text in BLOCK.findall(page.read_text())
            if language in ("python", "pycon")
        ]
        if re.search(r"\bdkv\.", program := "\n".join(examples)):
            name = f"{page.parent.name}_{page.stem}.py"
            (tmp_path / name).write_text(f"import dkv\n{program}")
    for name in ("uses.py", "reference_uses.py"):
        shutil.copy(SAMPLES / name, tmp_path)
    (tmp_path / "pyrightconfig.json").write_text(json.dumps({"extraPaths": [str(support.ROOT)]}))
    done = subprocess.run(
        [sys.executable, "-m", "pyright", "--outputjson", "--pythonpath", sys.executable],
        cwd=tmp_path,
        env=os.environ | {"PYRIGHT_PYTHON_IGNORE_WARNINGS": "1"},  # or it looks for updates
        stdout=subprocess.PIPE,
    )
    found = json.loads(done.stdout)
    errors = [
        f"{one['file']}:{one['range']['start']['line'] + 1}: {one['message']}"
        for one in found["generalDiagnostics"]
        if one["severity"] == "error"
    ]
    assert found["summary"]["filesAnalyzed"] > 10 and not errors, "\n".join(errors)


def test_each_name_that_mypy_knows_exists() -> None:
    def declared(path: str) -> list[ast.stmt]:
        nodes = ast.walk(ast.parse((support.ROOT / path).read_text()))
        blocks = [one for one in nodes if isinstance(one, ast.If)]
        return next(one.body for one in blocks if ast.unparse(one.test) == "TYPE_CHECKING")

    for line in declared("dkv/__init__.py"):
        for alias in line.names:
            assert alias.name in dkv.__all__ or importlib.util.find_spec(f"dkv.{alias.name}")
    assert all(hasattr(dkv, name) for name in dkv.__all__)
    metrics = {line.target.id for line in declared("dkv/results.py")}
    assert metrics == {name for name, *_ in _net.metrics()}


@pytest.mark.slow
def test_the_program_that_uses_everything_runs(tmp_path: Path) -> None:
    program = [sys.executable, SAMPLES / "uses.py", tmp_path]
    subprocess.run(program, stdout=subprocess.DEVNULL, timeout=120, check=True)
