"""With the options of `.ci/run`, no comparison with Redis or with a release is skipped."""

import re
import shutil
import subprocess
import sys

import support

SKIPS = {
    "mark": "@pytest.mark.skipif(True, reason='why')\ndef test(): pass",
    "call": "def test(): pytest.skip('why')",
    "fixture": "@pytest.fixture\ndef server(): pytest.skip('why')\ndef test(server): pass",
    "module": "pytest.skip('why', allow_module_level=True)",
}


def test_skips_fail_only_in_these_folders(tmp_path):
    options = re.findall(r"--no-skips=\S+", (support.ROOT / ".ci/run").read_text())
    (differential,) = support.ROOT.glob("tests/*/test_redis_differential.py")
    strict = ["tests/releases", f"tests/{differential.parent.name}"]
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
