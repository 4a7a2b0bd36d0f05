"""Helpers for tests in several folders: the project's files, and builds of its C code."""

import fcntl
import os
import shlex
import shutil
import subprocess
import sys
import time
import warnings
from pathlib import Path
from typing import NamedTuple

ROOT = Path(__file__).resolve().parent.parent
JOBS = f"-j{len(os.sched_getaffinity(0))}"
C_LAYERS = ("common", "commands", "core", "net", "shell", "simulator")  # the include roots in csrc

# The builds of C tests and fuzz targets, with the arguments that each passes to csrc/build.mk.
# -g1 is enough for the reports of sanitizers, and compiles a quarter faster than -g.
CLANG = ["CC=clang", "WERROR=1", "OPT=-O1 -g1"]
C_BUILDS = {
    "gcc": ["CC=gcc", "WERROR=1"],
    "asan": [*CLANG, "SAN=address,undefined"],
    # The suppressions of tests/c/tsan_quiet.h need gRPC as a shared library, also in dkv-node.
    "tsan": [*CLANG, "SAN=thread", "ARCHIVES_LINK="],
    "shared-asan": ["CC=clang", "WERROR=1", "SAN=address,undefined", "LDFLAGS=-shared-libasan"],
    "plant": ["PLANT=1"],
    "fuzz": [*CLANG, "SAN=address,undefined,fuzzer-no-link", "CAMPAIGN_DIRS="],
}


class BuildError(Exception):
    """make failed. The text is its output."""


class RunOfMake(NamedTuple):
    """The cost of one call of make. `waited_s` passed while another process had the lock."""

    build: str
    waited_s: float
    seconds: float
    cpu_s: float


runs_of_make: list[RunOfMake] = []  # times.py takes them out after each test
_built: dict[tuple[str, ...], bool] = {}


def cpu_s() -> float:
    """The CPU time of this process, and of its children that have ended."""
    return sum(os.times()[:4])


def build_directory(build: str) -> Path:
    """The directory of a build in C_BUILDS. That of gcc is the one that `make` has filled."""
    return Path("build", "release" if build == "gcc" else build)


def _run_make(lock: str, *arguments: str) -> str:
    """Runs make and returns its output. Processes that name the same lock take turns."""
    command = ["make", "--no-print-directory", *arguments]
    (ROOT / "build").mkdir(exist_ok=True)
    with (ROOT / "build" / f"{lock}.lock").open("w") as file:
        asked = time.monotonic()
        fcntl.flock(file, fcntl.LOCK_EX)
        began, cpu_before = time.monotonic(), cpu_s()
        done = subprocess.run(
            command, cwd=ROOT, text=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT
        )
    seconds = time.monotonic() - began
    runs_of_make.append(RunOfMake(lock, began - asked, seconds, cpu_s() - cpu_before))
    if done.returncode != 0:
        raise BuildError(f"{shlex.join(command)}\n{done.stdout}")
    return done.stdout


def make(build: str, *targets: str) -> Path:
    """Makes `targets` of a build in C_BUILDS, once per process; returns the build's directory.

    Several processes may call it at once. Raises `BuildError`: the first time with make's output,
    later with one line.
    """
    out = build_directory(build)
    if (build, *targets) not in _built:
        _built[(build, *targets)] = False
        options = ["-s", "-f", "csrc/build.mk", JOBS, f"OUT={out}", f"PYTHON={sys.executable}"]
        _run_make(build, *options, *C_BUILDS[build], *targets)
        _built[(build, *targets)] = True
    if not _built[(build, *targets)]:
        raise BuildError(f"the build {build!r} has failed already; see the first error")
    return ROOT / out


def _make_from_pins(lock: str, *arguments: str) -> None:
    """Warns if the build has replaced a version of csrc/release/pins.txt."""
    for line in dict.fromkeys(_run_make(lock, "-s", *arguments).splitlines()):
        if "instead of the pinned" in line:
            warnings.warn(line, stacklevel=1)


def make_page() -> Path:
    """Makes the page of `dkv play` and returns its file. Raises `BuildError`."""
    _make_from_pins("page", "-f", "csrc/simulator/page/page.mk", JOBS, f"PYTHON={sys.executable}")
    return ROOT / "build/page/dkv.html"


def make_wheels(directory: Path, target: str = "wheel") -> None:
    """Makes wheels, by default those for this processor. Raises `BuildError`."""
    make_page()  # under its own lock, so that the tests of the page need not wait for the wheels
    # A build or an installation would replace the extensions that other tests are loading.
    _make_from_pins("wheels", "--old-file=with-wheel", target, f"DIST={directory}")


def project_files(*patterns: str) -> list[Path]:
    """Lists the project's own files, committed or new, without those that .gitignore excludes."""
    listed = subprocess.run(
        ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard", *patterns],
        cwd=ROOT,
        check=True,
        stdout=subprocess.PIPE,
        text=True,
    )
    paths = [ROOT / name for name in listed.stdout.split("\0") if name]
    return [path for path in paths if path.is_file()]


def c_folder(name: str) -> str:
    """The folder of the headers that are included as "NAME/...", such as csrc/core/store."""
    [folder] = (f"csrc/{one}/{name}" for one in C_LAYERS if (ROOT / "csrc" / one / name).is_dir())
    return folder


def installed(name: str, *requirements: str) -> Path:
    """A directory for PYTHONPATH, with packages that don't fit into the tests' own environment."""
    home, partial = ROOT / "build" / name, ROOT / "build" / f"{name}.partial"
    with (ROOT / "build" / f"{name}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not home.exists():
            shutil.rmtree(partial, ignore_errors=True)
            pip = [sys.executable, "-m", "pip", "install", "--quiet", "--no-compile"]
            subprocess.run([*pip, "--target", partial, *requirements], check=True)
            partial.rename(home)
    return home
