"""Each test runs in one tier, and no comparison with Redis or with a release is skipped there."""

import functools
import itertools
import os
import re
import shutil
import subprocess
import sys

import pytest

import support

CI = support.ROOT / ".ci/run"
SKIPS = {
    "mark": "@pytest.mark.skipif(True, reason='why')\ndef test(): pass",
    "call": "def test(): pytest.skip('why')",
    "fixture": "@pytest.fixture\ndef server(): pytest.skip('why')\ndef test(server): pass",
    "module": "pytest.skip('why', allow_module_level=True)",
}


@functools.cache
def commands_of(target):
    """What make would run for the target itself."""
    ready = [f"--old-file={name}" for name in ("quick-setup", "with-test", "with-dev")]
    command = ["make", "--dry-run", *ready, target]
    environment = {"PATH": os.environ["PATH"]}  # without the variables of a running make
    return subprocess.check_output(command, cwd=support.ROOT, env=environment, text=True)


@pytest.mark.parametrize(
    ("slow", "long", "release", "alone"), list(itertools.product([False, True], repeat=4))
)
def test_markers_select_exactly_one_run(slow, long, release, alone):
    markers = {"slow": slow, "long": long, "release": release, "alone": alone}
    runs = [
        (target, "-n 0 -m" in line)
        for target in ("test", "test-long", "test-release")
        for line in commands_of(target).splitlines()
        for expression in re.findall(r"-m '(.*?)'", line)
        if eval(expression, {}, markers)  # pytest's expressions are also Python's
    ]
    expected = "test-release" if release else "test-long" if slow or long else "test"
    assert runs == [(expected, alone and expected != "test")]


def no_skips(commands):
    return re.findall(r"--no-skips=\S+", commands)


def test_both_runs_for_a_release_forbid_the_skips_that_ci_forbids():
    assert no_skips(commands_of("test-release")) == 2 * no_skips(CI.read_text())


def test_skips_fail_only_in_these_folders(tmp_path):
    options = no_skips(CI.read_text())
    (differential,) = support.ROOT.glob("tests/*/test_redis_differential.py")
    strict = [f"tests/{name}" for name in ("backup", "kubernetes", "releases")]
    strict.append(f"tests/{differential.parent.name}")
    for folder in (*strict, "tests/other"):
        (tmp_path / folder).mkdir(parents=True)
        for name, text in SKIPS.items():
            (tmp_path / folder / f"test_{name}.py").write_text(f"import pytest\n{text}\n")
    for name in ("conftest.py", "support.py", "times.py"):
        shutil.copy(support.ROOT / "tests" / name, tmp_path / "tests")
    (tmp_path / "pytest.ini").write_text("[pytest]\ntestpaths = tests\npythonpath = tests\n")
    command = [sys.executable, "-m", "pytest", "--import-mode=importlib", "-rfE", *options]
    command += ["--continue-on-collection-errors"]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True)
    failed = re.findall(r"^(?:FAILED|ERROR) (\S+\.py)", done.stdout, re.MULTILINE)
    assert done.returncode == 1 and f"{len(SKIPS)} skipped" in done.stdout, done.stdout
    assert set(failed) == {f"{folder}/test_{name}.py" for folder in strict for name in SKIPS}
