"""Builds the native half of the package: `make -f csrc/build.mk all`, then copies the results.

csrc/build.mk is the one description of the C build; this file only says where its results belong:
dkv/_core.abi3.so, dkv/_net.abi3.so, dkv/_grpc.so and dkv/bin/dkv-node. It also stores the tables of
dkv/_portable. Everything else is in pyproject.toml.

An installation from source also builds the page of `dkv play`, unless DKV_PAGE is 0. That downloads
a compiler. If it fails, dkv is installed without the page. Builds in place leave it to `make page`.

Builds for distribution include the licences of the linked libraries, in dkv/licenses.

`build_ext --built DIRECTORY` takes the results from there and does not call make. So
csrc/release/wheels.mk packs its wheels.

On other systems than Linux, or with DKV_PORTABLE=1, nothing is compiled: the package dkv/_portable
takes the place of the two extension modules, and the page is included if it has been built.
"""

import functools
import json
import os
import runpy
import shutil
import subprocess
import sys
import sysconfig
from pathlib import Path
from typing import ClassVar

from setuptools import Extension, setup
from setuptools.command.build import build
from setuptools.command.build_ext import build_ext
from setuptools.command.build_py import build_py
from setuptools.errors import SetupError

ROOT = Path(__file__).resolve().parent
PAGE = Path("build/page/dkv.html")  # of `make page`; everything else works without it
WIDGET = ["words.js", "picture.js", "widget.js", "colours.css", "widget.css"]
# For `dkv files`:
FILES = ["node/dkv-node.service", "node/dkv-node.8", "node/haproxy.cfg", "proto/*.proto"]
PORTABLE = sys.platform != "linux" or os.environ.get("DKV_PORTABLE") == "1"
FREE_THREADED = bool(sysconfig.get_config_var("Py_GIL_DISABLED"))  # the extensions need the GIL
JOBS = 1 if PORTABLE else len(os.sched_getaffinity(0))
MAKE = ["make", "-s", "--no-print-directory", f"-j{JOBS}", "-f"]

# What the packages of csrc/apt-packages.txt provide; checked where there is no dpkg.
PROGRAMS = ["make", "gcc", "g++", "pkg-config", "protoc-c"]
LIBRARIES = ["grpc", "libprotobuf-c", "libcrypto", "libssl", "libxxhash", "lua5.1", "yaml-0.1"]


@functools.cache
def check_requirements() -> None:
    """Raises an error with one sentence if the C build lacks something."""
    if FREE_THREADED:
        raise SetupError(
            "dkv cannot be compiled for a free-threaded Python; use a regular Python, or set "
            "DKV_PORTABLE=1 to install only the client"
        )
    if shutil.which("dpkg-query") is None:
        check_tools()
        return
    missing = subprocess.run(
        [ROOT / "csrc/apt.sh", "missing", "build"], check=True, capture_output=True, text=True
    ).stdout.split()
    if not has_python_headers():
        missing.append("python3-dev")
    if missing:
        sudo = "" if os.geteuid() == 0 else "sudo "
        raise SetupError(
            "dkv needs Debian packages to compile; run: "
            f"{sudo}apt-get update && {sudo}apt-get install -y {' '.join(missing)}"
        )


def check_tools() -> None:
    """Looks for the programs and libraries themselves, on systems other than Debian."""
    missing = [name for name in PROGRAMS if shutil.which(name) is None]
    if "pkg-config" not in missing:
        missing += [
            name
            for name in LIBRARIES
            if subprocess.run(["pkg-config", "--exists", name]).returncode != 0
        ]
    if not has_python_headers():
        missing.append("Python.h")
    if missing:
        raise SetupError(
            f"dkv cannot be compiled here, because these are missing: {', '.join(missing)}; on "
            "Debian 12, `make wheels` builds wheels that need none of them"
        )


def has_python_headers() -> bool:
    return (Path(sysconfig.get_path("include")) / "Python.h").exists()


class BuildIfPossible(build):
    """Checks the requirements first, so that pip shows little except what is missing."""

    def run(self) -> None:
        if not self.get_finalized_command("build_ext").built:
            check_requirements()
        super().run()


class BuildWithMake(build_ext):
    """Lets make build everything, then puts the files where setuptools expects them."""

    user_options: ClassVar = [
        *build_ext.user_options,
        ("built=", None, "directory with what csrc/build.mk has built"),
    ]

    def initialize_options(self) -> None:
        super().initialize_options()
        self.built: str | None = None

    def run(self) -> None:
        has_page = (ROOT / PAGE).exists()
        if not self.built:
            check_requirements()
            self.make()
            if not self.inplace:
                has_page = os.environ.get("DKV_PAGE") != "0" and self.make_page()
        super().run()
        package = Path("dkv") if self.inplace else Path(self.build_lib) / "dkv"
        copy(self.out / "bin/dkv-node", package / "bin/dkv-node")
        copy(self.out / "py/_grpc.so", package / "_grpc.so")
        if has_page:
            copy(PAGE, package / "page.html")
        elif not self.inplace:
            (package / "page.html").unlink(missing_ok=True)  # of an earlier build
        copy_files(self.out, package)

    @property
    def out(self) -> Path:
        return Path(self.built or "build/release")

    def make(self) -> None:
        command = [*MAKE, "csrc/build.mk", "all", f"OUT={self.out}", f"PYTHON={sys.executable}"]
        if subprocess.run(command, cwd=ROOT).returncode != 0:
            raise SetupError("the C part of dkv did not compile; see the compiler's messages above")

    def make_page(self) -> bool:
        """Builds the page; returns whether that worked. pip downloads its compiler."""
        hiding_pip = ("PYTHONPATH", "PYTHONNOUSERSITE")  # set by pip for an isolated build
        environment = {name: os.environ[name] for name in os.environ if name not in hiding_pip}

        def works(*command: str | Path) -> bool:
            return subprocess.run(command, cwd=ROOT, env=environment).returncode == 0

        python = Path(sys.executable)
        if not works(python, "-m", "pip", "--version"):
            venv = ROOT / "build/page-venv"
            if works(python, "-m", "venv", venv):
                python = venv / "bin/python"
        if works(*MAKE, "csrc/simulator/page/page.mk", f"PYTHON={python}"):
            return True
        self.warn("dkv is installed without the page of `dkv play`; see the messages above")
        return False

    def get_ext_filename(self, fullname: str) -> str:
        """Python 3.15 would add the platform to the name, which earlier versions do not find."""
        if STABLE:
            return f"{Path(*fullname.split('.'))}.abi3.so"
        return super().get_ext_filename(fullname)

    def build_extension(self, ext: Extension) -> None:
        name = ext.name.rpartition(".")[2]
        copy(self.out / f"py/{name}.abi3.so", Path(self.get_ext_fullpath(ext.name)))


class BuildWithTables(build_py):
    """Adds the tables that dkv/_portable reads from the C source in a clone."""

    def run(self) -> None:
        super().run()
        if not self.editable_mode:
            tables = runpy.run_path(str(ROOT / "dkv/_portable/tables.py"))["ALL"]
            Path(self.build_lib, "dkv/_portable/tables.json").write_text(json.dumps(tables))


class BuildPortable(BuildWithTables):
    """Builds the package without compiled code."""

    def run(self) -> None:
        package = Path(self.build_lib) / "dkv"
        shutil.rmtree(package, ignore_errors=True)  # of an earlier build
        super().run()
        for name in ("core", "net"):
            (package / f"_{name}.py").write_text(f"from dkv._portable.{name} import *\n")
        if (ROOT / PAGE).exists():
            copy(PAGE, package / "page.html")
        copy_files(PAGE.parent, package)


def copy_files(built: Path, package: Path) -> None:
    """Copies the files that every package has, and the licences in `built`."""
    for pattern in FILES:
        for path in ROOT.glob(pattern):
            copy(path, package / "files" / path.name)
    for name in WIDGET:
        copy(Path("csrc/simulator/page/web", name), package / "widget" / name)
    for path in (ROOT / built).glob("licenses/*"):
        copy(path, package / "licenses" / path.name)


def copy(source: Path, target: Path) -> None:
    """Replaces `target` in one step: a process that runs it keeps the file that it has open."""
    target.parent.mkdir(parents=True, exist_ok=True)
    fresh = target.with_name(target.name + ".new")
    shutil.copy2(ROOT / source, fresh)
    fresh.replace(target)


# The stable ABI has buffers from 3.11 on. Without the GIL, setuptools would refuse it before
# check_requirements can give advice.
STABLE = sys.version_info >= (3, 11) and not FREE_THREADED

if PORTABLE:
    setup(cmdclass={"build_py": BuildPortable}, options={"build": {"build_base": "build/portable"}})
else:
    setup(
        ext_modules=[
            Extension("dkv._core", sources=[], py_limited_api=STABLE),
            Extension("dkv._net", sources=[], py_limited_api=STABLE),
        ],
        cmdclass={
            "build": BuildIfPossible,
            "build_ext": BuildWithMake,
            "build_py": BuildWithTables,
        },
        options={"bdist_wheel": {"py_limited_api": "cp311"} if STABLE else {}},
    )
