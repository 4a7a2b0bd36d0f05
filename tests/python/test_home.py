"""Programs and commands work although the user's home directory is closed or missing."""

import os
import subprocess
import sys

import pytest
from processes import PATIENCE_S

from dkv import running

# Root must give up CAP_DAC_OVERRIDE and CAP_DAC_READ_SEARCH, or no directory is closed to it.
AS_A_USER = """
import ctypes, os, sys
if os.geteuid() == 0:
    assert not any(ctypes.CDLL(None).prctl(24, capability, 0, 0, 0) for capability in (1, 2))
os.execv(sys.executable, [sys.executable, *sys.argv[1:]])
"""
NO_ACCOUNT = "import pwd; pwd.getpwuid = {}.__getitem__"


@pytest.fixture
def temporary(tmp_path, monkeypatch):
    """The directory for temporary files. No variable names a cluster or a state directory."""
    for name in ("XDG_STATE_HOME", "DKV_CONNECT", "HOME"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path))
    return tmp_path


@pytest.fixture(params=["closed", "missing", "read-only", "unknown"])
def python(request, temporary, monkeypatch):
    """The command for Python, as a user with such a home directory."""
    (place := temporary / "place").mkdir(0 if request.param == "closed" else 0o500)
    if request.param == "unknown":
        (temporary / "sitecustomize.py").write_text(NO_ACCOUNT)
        monkeypatch.setenv("PYTHONPATH", str(temporary), prepend=os.pathsep)
    else:
        monkeypatch.setenv("HOME", str(place / "home" if request.param == "missing" else place))
    yield [sys.executable, "-c", AS_A_USER]
    place.chmod(0o700)


def output_of(*command):
    done = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE_S)
    assert (done.returncode, done.stderr) == (0, "")
    return done.stdout


def test_a_client_connects(python, cluster3):
    code = f"import dkv; print(len(dkv.connect({cluster3.address('n1')!r}).nodes))"
    assert output_of(*python, "-c", code) == "3\n"


@pytest.mark.slow
@pytest.mark.parametrize("python", ["closed", "unknown"], indirect=True)
def test_commands_find_the_cluster_of_dkv_up_and_keep_their_plan(python):
    dkv = [*python, "-u", "-m", "dkv"]
    with subprocess.Popen([*dkv, "up", "--nodes", "2"], stdout=subprocess.PIPE, text=True) as up:
        try:
            assert any("Ctrl-C" in line for line in up.stdout)
            output_of(*dkv, "plan", "replication", "1")
            assert "done: n1, n2" in output_of(*dkv, "apply")
        finally:
            up.terminate()
            up.communicate(timeout=PATIENCE_S)
    assert up.returncode == 0


def test_a_state_directory_that_others_can_write_is_not_trusted(temporary, monkeypatch):
    monkeypatch.setenv("HOME", os.devnull)
    with running.announce("127.0.0.1:1", temporary):
        assert running.addresses() == "127.0.0.1:1"
        (state := running.directory().parent).chmod(0o777)
        try:
            assert running.clusters() == ([], [])
            with pytest.raises(PermissionError, match="other users can write"):
                running.directory()
        finally:
            state.chmod(0o700)
