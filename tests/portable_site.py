"""Builds dkv without compiled code, and runs programs and other tests with it."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

from dkv import _core, _net, node_program
from support import ROOT

LEND = """
import importlib.util as _util
_native = _util.module_from_spec(_spec := _util.spec_from_file_location(__name__, {file!r}))
_spec.loader.exec_module(_native)
globals().update({{name: getattr(_native, name) for name in {names!r}}})
"""
# What tests need to prepare their clusters, and to compare with.
LENT = {
    _core: ("World", "plant", "campaign_parts"),
    _net: ("issue_certificate", "certificate_hosts"),
}


def build(directory: Path, *, like_windows: bool, runs_nodes: bool) -> dict[str, str]:
    """Returns the environment for programs that use it; they must not run in the project.

    With `runs_nodes`, it gets the nodes, certificates and simulator of the native build.
    """
    site = directory / "site"
    command = [sys.executable, "setup.py", "-q", "build", "--build-lib", site]
    subprocess.run(command, cwd=ROOT, env=os.environ | {"DKV_PORTABLE": "1"}, check=True)
    environment = {name: os.environ[name] for name in os.environ if name != "DKV_NODE"}
    if like_windows:
        shutil.copy(ROOT / "tests/like_windows.py", site / "sitecustomize.py")
    if runs_nodes:
        environment |= {"DKV_NODE": str(node_program.path()), "DKV_TEST_RUNS_NODES": "1"}
        for module, names in LENT.items():
            with (site / f"{module.__name__.replace('.', '/')}.py").open("a") as file:
                file.write(LEND.format(file=module.__file__, names=names))
    return environment | {"PYTHONPATH": str(site)}
