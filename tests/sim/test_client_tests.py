"""The client's ordinary tests pass on a world too. tests/on_world.txt lists the exceptions."""

import json
import os
import subprocess
import sys

import pytest
from on_world import listed

import support


@pytest.mark.slow
def test_at_least_95_percent_pass_and_the_others_are_listed(tmp_path):
    results = tmp_path / "results.json"
    command = [sys.executable, "-m", "pytest", "-p", "on_world", f"--world-results={results}"]
    command += ["-m", "not long and not release", "-p", "no:cacheprovider", "-q", "--tb=short"]
    path = os.pathsep.join(filter(None, [str(support.ROOT / "tests"), os.getenv("PYTHONPATH")]))
    done = subprocess.run(
        [*command, f"--basetemp={tmp_path / 'files'}", "tests/python"],
        cwd=support.ROOT,
        env=os.environ | {"PYTHONPATH": path},
        capture_output=True,
        text=True,
        timeout=1200,
    )
    assert done.returncode in (0, 1), done.stdout + done.stderr
    has_passed = json.loads(results.read_text())
    failed = {name for name, passed in has_passed.items() if not passed}
    assert failed == listed("Fails"), done.stdout
    assert len(has_passed) > 300 and len(failed) <= 0.05 * len(has_passed)


def test_each_listed_test_exists():
    for name in listed("Left out") | listed("Fails"):
        file, _, function = name.partition("::")
        source = (support.ROOT / "tests" / "python" / f"test_{file}.py").read_text()
        assert not function or f"def test_{function}(" in source, name
