"""A newcomer's first commands work on a minimal Debian 13, which has only `make`."""

import os
import shutil
import ssl

import pytest
from roots import SYSTEMS, System, debian, run

import support

pytestmark = [
    pytest.mark.release,
    pytest.mark.alone,
    pytest.mark.skipif(os.geteuid() != 0, reason="only root can enter another system"),
]

STORE_AND_READ = """
import pathlib, dkv

with dkv.Cluster(3) as cluster, cluster.client(timeout=60) as client:
    client.put("key", "value")
    print(client.get("key"), pathlib.Path(dkv.__file__).with_name("page.html").exists())
"""


def fresh_system() -> System:
    """It has a copy of the project in /project."""
    run("rm", "-rf", SYSTEMS / "debian-13")
    root = debian("debian-13", "--variant=minbase", "--include=make", "trixie")
    (root / "etc/hosts").write_text("127.0.0.1 localhost\n")
    for path in support.project_files():
        target = root / "project" / path.relative_to(support.ROOT)
        target.parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(path, target)
    # pip trusts the same authorities as here, in case a proxy stands between it and PyPI.
    if authorities := ssl.get_default_verify_paths().cafile:
        shutil.copy(authorities, root / "etc/authorities.pem")
        (root / "etc/pip.conf").write_text("[global]\ncert = /etc/authorities.pem\n")
    return System(root)


def test_the_demo_and_pip_work():
    system = fresh_system()
    print(system.run("make", "-C", "/project", "demo"))
    assert (system.root / "usr/lib/python3.13/test/test_os.py").exists()  # data for the demo

    system.run("python3", "-m", "venv", "/venv")
    print(system.run("/venv/bin/pip", "install", "--verbose", "/project"))
    assert system.run("/venv/bin/python", "-c", STORE_AND_READ) == "b'value' True\n"
