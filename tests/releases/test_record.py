"""`make record-release` records a committed tree once, and completely or not at all."""

import json
import os
import shutil
import subprocess
import sys

import pytest

import support

# Stands for each check: writes the file that it should make, and fails if FAILING names it.
CHECK = """
import json, os, pathlib, sys
import dkv
if sys.argv[1] in ("--record", "--make"):
    pathlib.Path(sys.argv[2]).write_text(json.dumps({"version": dkv.__version__}))
else:
    sys.exit(os.environ.get("FAILING") == pathlib.Path(__file__).name)
"""


def git(project, *words):
    command = ["git", "-c", "user.name=test", "-c", "user.email=test@example.org", *words]
    return subprocess.run(command, cwd=project, check=True, capture_output=True, text=True).stdout


def commit(project):
    git(project, "add", ".")
    git(project, "commit", "--no-gpg-sign", "-m", "test")
    return git(project, "rev-parse", "--short=7", "HEAD").strip()


def record(project, **variables):
    command = [sys.executable, "-B", project / "record.py"]
    environment = os.environ | {"PYTHONDONTWRITEBYTECODE": "1"} | variables
    return subprocess.run(command, env=environment, capture_output=True, text=True)


def recordings(project):
    return sorted(path.name for path in project.glob("*-*"))


@pytest.fixture
def project(tmp_path):
    shutil.copy(support.ROOT / "tests/releases/record.py", tmp_path)
    for name in ("surface.py", "chart.py", "stored.py"):
        (tmp_path / name).write_text(CHECK)
    (tmp_path / "dkv.py").write_text('__version__ = "7.0.0"')
    git(tmp_path, "init")
    return tmp_path


@pytest.mark.slow
def test_a_version_is_recorded_once_under_the_name_of_its_commit(project):
    name = commit(project)
    assert record(project).returncode == 0
    files = [f"chart-{name}.json", f"stored-{name}.tar.xz", f"surface-{name}.json"]
    assert recordings(project) == files
    assert json.loads((project / files[2]).read_text()) == {"version": "7.0.0"}
    commit(project)
    done = record(project)
    assert done.returncode == 1 and f"version 7.0.0 is recorded in {files[2]}" in done.stderr
    assert recordings(project) == files


@pytest.mark.parametrize("file", ["dkv.py", "new.py"])
def test_changes_that_are_not_committed_are_refused(project, file):
    commit(project)
    (project / file).write_text('__version__ = "8.0.0"')
    done = record(project)
    assert done.returncode == 1 and file in done.stderr.partition("not committed")[2]
    assert recordings(project) == []


@pytest.mark.slow
@pytest.mark.parametrize("check", ["surface.py", "chart.py", "stored.py"])
def test_nothing_is_recorded_if_a_check_fails(project, check):
    commit(project)
    done = record(project, FAILING=check)
    assert done.returncode == 1 and f"{check} has failed" in done.stderr
    assert recordings(project) == []
