"""The wheels of `make wheels` on other systems than this one: `make test-wheels`.

A system is a directory with a small Debian, which becomes the root of the processes that run there;
build/systems keeps them. pip chooses the wheel there, among all of them.
"""

import os
import platform
import shutil
import subprocess
import sys
from collections.abc import Iterable
from pathlib import Path

import pytest
import tomllib

import support

SYSTEMS = support.ROOT / "build/systems"
WHEELS = support.ROOT / "dist"
PINNED = support.ROOT / "build/wheels/sources"

TESTS = ["python", "ring", "sim", "node", "cluster", "foreign", "redis"]
# These read or compile the source of the package, or need other programs or a newer glibc.
LEFT_OUT = ["python/test_types.py", "sim/test_campaigns.py", "node/test_installation.py"]
LEFT_OUT += ["foreign/test_go.py", "python/test_leaks.py"]
LEFT_OUT += ["python/test_errors.py::test_importing_source_that_is_not_compiled_says_what_to_do"]
LEFT_OUT += ["redis/test_redis_differential.py::test_so_are_the_events_of_every_command"]
DEPENDENCIES = ["click", "rich"]
PROJECT = tomllib.loads((support.ROOT / "pyproject.toml").read_text())["project"]
EXTRAS = PROJECT["optional-dependencies"]
TEST_DEPENDENCIES = [
    one
    for extra in ("backup", "bench", "quick", "test", "viz")
    for one in EXTRAS[extra]
    if not one.startswith("dkv")
]

# For a shell with its own mounts that gets a directory, a processor and a command.
ENTER = """
for name in dev proc; do
    mkdir -p "$0/$name"
    mount --rbind "/$name" "$0/$name"
done
shift
exec unshare --root="$0" --wd=/ "$@"
"""
# Which program runs those of that processor. Since Linux 6.7 each user namespace has its own table,
# so that of the system stays as it is.
EMULATE = """
mount -t binfmt_misc binfmt_misc /proc/sys/fs/binfmt_misc
cat "/usr/lib/binfmt.d/qemu-$1.conf" >/proc/sys/fs/binfmt_misc/register
"""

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


def run(*command: str | Path, **options: object) -> None:
    subprocess.run(command, check=True, **options)  # type: ignore[call-overload]


class System:
    """A directory as the root of processes; `machine` names the processor."""

    def __init__(self, root: Path, machine: str = platform.machine()) -> None:
        self.root = root
        self._machine = machine

    def run(self, *command: str) -> str:
        """Runs a program in there; returns what it prints."""
        enter = ["unshare", "--mount", "sh", "-ec", ENTER]
        if self._machine != platform.machine():
            enter[1:1] = ["--user", "--map-root-user"]
            enter[-1] = EMULATE + ENTER
        done = subprocess.run(
            [*enter, self.root, self._machine, *command],
            env={"PATH": "/usr/local/bin:/usr/bin:/bin", "HOME": "/tmp", "LC_ALL": "C.UTF-8"},
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        )
        assert done.returncode == 0, done.stdout
        return done.stdout

    def install(self, python: str, requirements: Iterable[str]) -> None:
        """Lets the pip of that system install dkv's wheel and `requirements` into /venv."""
        packages = self.root / "tmp/packages"
        shutil.rmtree(packages, ignore_errors=True)
        download(packages, python, self._machine, ["pip", *requirements])
        for wheel in WHEELS.glob("dkv-*.whl"):
            shutil.copy(wheel, packages)
        (pip,) = packages.glob("pip-*.whl")
        self.run(f"python{python}", "-m", "venv", "--clear", "--without-pip", "/venv")
        command = ["/venv/bin/python", f"/tmp/packages/{pip.name}/pip", "install", "--quiet"]
        command += ["--no-compile", "--no-index", "--find-links=/tmp/packages"]
        self.run(*command, "dkv", *requirements)


def download(target: Path, python: str, machine: str, requirements: Iterable[str]) -> None:
    """Gets wheels from PyPI for another system than this one."""
    command = [sys.executable, "-m", "pip", "download", "--quiet", "--only-binary=:all:"]
    command += [f"--dest={target}", f"--python-version={python}"]
    for glibc in ("2_17", "2_27", "2_28"):
        command.append(f"--platform=manylinux_{glibc}_{machine}")
    run(*command, f"--platform=manylinux2014_{machine}", *requirements)


def debian(name: str, *options: str) -> Path:
    """The directory of that name, with a Debian that mmdebstrap makes by `options`."""
    root = SYSTEMS / name
    if not root.exists():
        new = SYSTEMS / f"{name}.new"
        SYSTEMS.mkdir(parents=True, exist_ok=True)
        run("rm", "-rf", new)
        run("mmdebstrap", "--quiet", *options, new)
        new.rename(root)
    return root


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
