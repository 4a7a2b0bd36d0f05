"""The wheels of `make wheels` on other systems than this one: `make test-wheels`.

pip chooses the wheel there, among all of them.
"""

import os
import platform
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
import tomllib
from roots import SYSTEMS, WHEELS, System, debian, run

import support

PINNED = support.ROOT / "build/wheels/sources"

TESTS = ["python", "ring", "sim", "node", "cluster", "foreign", "redis"]
# These read or compile the source of the package, or need other programs or a newer glibc.
LEFT_OUT = ["python/test_types.py", "sim/test_campaigns.py", "node/test_installation.py"]
LEFT_OUT += ["foreign/test_go.py", "python/test_leaks.py", "cluster/test_vanished_nodes.py"]
LEFT_OUT += ["python/test_errors.py::test_importing_source_that_is_not_compiled_says_what_to_do"]
LEFT_OUT += ["redis/test_redis_differential.py::test_so_are_the_events_of_every_command"]
DEPENDENCIES = ["click", "rich"]
PROJECT = tomllib.loads((support.ROOT / "pyproject.toml").read_text())["project"]
EXTRAS = PROJECT["optional-dependencies"]
TEST_DEPENDENCIES = [
    one
    for extra in ("backup", "bench", "deploy", "parquet", "quick", "test", "types", "viz")
    for one in EXTRAS[extra]
    if not one.startswith("dkv")
]

# Debian compiles pyexpat.c as a part of the interpreter, where the name is defined.
COMPILE_PYTHON = """
cd /tmp/python
sed -i '1i #define Py_BUILD_CORE_MODULE 1' Modules/pyexpat.c
./configure -q --without-ensurepip --disable-test-modules >log
make -s -j2 >>log 2>&1
make -s install >>log 2>&1
"""

STORE_AND_READ = """
import platform, dkv

with dkv.Cluster(3, 3) as cluster, cluster.client() as client:
    client.put("key", b"value")
    certificate = client.verify(timeout=60)
    print(platform.machine(), client.get("key"), certificate.converged, certificate.keys)
"""


@pytest.fixture(scope="module", autouse=True)
def as_root() -> None:
    if os.geteuid() != 0:
        pytest.fail("only root can make a directory the root of a process; run it with sudo")


@pytest.fixture(scope="module")
def debian_11() -> System:
    """glibc 2.31, and CPython 3.11 compiled there. Tests make certificates with `openssl`."""
    libraries = "libffi7,libsqlite3-0,libssl1.1,openssl,zlib1g"
    root = debian("debian-11", "--variant=minbase", f"--include={libraries}", "bullseye")
    needed = "gcc,make,libc6-dev,libffi-dev,libsqlite3-dev,libssl-dev,zlib1g-dev"
    builder = debian("debian-11-gcc", "--variant=minbase", f"--include={needed}", "bullseye")
    if not (builder / "usr/local/bin/python3.11").exists():
        fetch = support.ROOT / "csrc/release/fetch.py"
        run(sys.executable, fetch, PINNED, "python3.11")
        shutil.copytree(PINNED / "python3.11", builder / "tmp/python", dirs_exist_ok=True)
        System(builder).run("sh", "-ec", COMPILE_PYTHON)
    run("cp", "-r", builder / "usr/local", root / "usr")
    (root / "etc/hosts").write_text("127.0.0.1 localhost\n")
    return System(root)


@pytest.fixture(scope="module")
def debian_12_arm() -> System:
    """Debian 12 for aarch64, unpacked but not configured, under qemu's emulation."""
    options = ["--variant=extract", "--architectures=arm64", "--include=python3,python3-venv"]
    return System(debian("debian-12-arm64", *options, "bookworm"), "aarch64")


def copy_tests(target: Path) -> None:
    """Copies the project without the source of the package: the tests import the installed one."""
    shutil.rmtree(target, ignore_errors=True)
    for path in support.project_files():
        name = path.relative_to(support.ROOT)
        if name.parts[0] != "dkv":
            (target / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(path, target / name)


def suite(project: Path) -> list[str]:
    """Arguments of pytest for the quick and slow tests that need only the installed package."""
    tests = [f"{project}/tests/{name}" for name in TESTS]
    left_out = [f"--deselect=tests/{name}" for name in LEFT_OUT]
    options = ["-q", "-p", "no:cacheprovider", "-m", "not long and not release", "--timeout=2400"]
    options += [f"-n{os.cpu_count() + 2}", "--dist=loadfile"]
    return [*options, f"-c{project}/pyproject.toml", *left_out, *tests]


def is_running(python: Path) -> bool:
    return subprocess.run([python, "-c", ""], stderr=subprocess.DEVNULL).returncode == 0


def python_3_10() -> Path | None:
    """From the path, or from pyenv."""
    found = shutil.which("python3.10")
    candidates = [Path(found)] if found else []
    candidates += Path.home().glob(".pyenv/versions/3.10.*/bin/python3.10")
    works = (path for path in candidates if is_running(path))
    return next(works, None)


def test_the_test_suite_passes_on_debian_11_with_nothing_but_python(debian_11: System) -> None:
    # redis-py needs async-timeout below Python 3.11.3, but pip downloads for its own version.
    debian_11.install("3.11", [*DEPENDENCIES, *TEST_DEPENDENCIES, "async-timeout"])
    copy_tests(debian_11.root / "project")
    print(debian_11.run("/venv/bin/pytest", *suite(Path("/project"))))


def test_the_test_suite_passes_on_python_3_10() -> None:
    python = python_3_10()
    if python is None:
        pytest.skip("there is no Python 3.10 here; pyenv can install it")
    home = SYSTEMS / "python-3.10"  # other users can read it, as one test needs
    run(python, "-m", "venv", "--clear", home / "venv")
    (wheel,) = WHEELS.glob(f"dkv-*-cp310-cp310-manylinux_*_{platform.machine()}.whl")
    run(home / "venv/bin/pip", "install", "--quiet", "--no-compile", wheel, *TEST_DEPENDENCIES)
    copy_tests(home / "project")
    run(home / "venv/bin/pytest", *suite(home / "project"), cwd=home)


def test_three_nodes_on_arm(debian_12_arm: System) -> None:
    debian_12_arm.install("3.11", DEPENDENCIES)
    printed = debian_12_arm.run("/venv/bin/python", "-c", STORE_AND_READ)
    assert printed == "aarch64 b'value' True 1\n"
