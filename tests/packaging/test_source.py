"""The source distribution is complete and builds the page, and pip names missing build tools."""

import os
import platform
import shutil
import subprocess
import sys
import tarfile
import zipfile
from pathlib import Path

import pytest
from conda_forge import Program

import dkv
import support

FREE_THREADED = Program("python", "python-freethreading", "free-threaded")


def run(*command: str | Path, cwd: Path | None = None) -> str:
    return subprocess.run(command, cwd=cwd, check=True, stdout=subprocess.PIPE, text=True).stdout


@pytest.fixture(scope="module")
def project(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A copy of the project with its extensions: setuptools writes files that other tests see."""
    copy = tmp_path_factory.mktemp("project")
    for path in [*support.project_files(), *support.ROOT.glob("dkv/*.so")]:
        target = copy / path.relative_to(support.ROOT)
        target.parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(path, target)
    return copy


def test_program_and_package_have_the_same_version() -> None:
    program = support.ROOT / "dkv/bin/dkv-node"
    assert dkv.__version__ in run(program, "--version")


@pytest.fixture(scope="module")
def archive(project: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The source distribution."""
    directory = tmp_path_factory.mktemp("sdist")
    run(sys.executable, "setup.py", "--quiet", "sdist", "--dist-dir", directory, cwd=project)
    (made,) = directory.iterdir()
    return made


@pytest.mark.slow
def test_the_source_distribution_contains_all_sources(archive: Path) -> None:
    with tarfile.open(archive) as files:
        names = {name.partition("/")[2] for name in files.getnames()}
    sources = support.project_files("csrc/*", "node/*", "proto/*", "dkv/*", "tests/*", "Makefile")
    assert {str(path.relative_to(support.ROOT)) for path in sources} <= names
    assert not [name for name in names if name.endswith(".so")]


@pytest.mark.slow
def test_a_build_from_source_adds_the_page_if_it_can(archive: Path, tmp_path: Path) -> None:
    """Short makefiles stand for the two builds, which other tests run. The page needs pip."""
    run("tar", "--extract", "--strip-components=1", "--file", archive, cwd=tmp_path)
    (tmp_path / "csrc/build.mk").write_text(
        "all:\n\tmkdir -p $(OUT)/bin $(OUT)/py; cd $(OUT); "
        "touch bin/dkv-node py/_core.abi3.so py/_net.abi3.so py/_grpc.so\n"
    )
    (tmp_path / "csrc/simulator/page/page.mk").write_text(
        'page:\n\ttest -z "$(FAILING)" && mkdir -p build/page && '
        "$(PYTHON) -m pip --version > build/page/dkv.html\n"
    )
    (tmp_path / "isolated").mkdir()
    (tmp_path / "isolated/pip.py").write_text("raise SystemExit('an isolated build has no pip')")

    def page_of_wheel(**variables: str) -> bytes | None:
        settings = [f"{name}={value}" for name, value in variables.items()]
        build = "from setuptools import build_meta; build_meta.build_wheel('dist')"
        run("env", "PYTHONPATH=isolated", *settings, sys.executable, "-c", build, cwd=tmp_path)
        with zipfile.ZipFile(next(tmp_path.glob("dist/*.whl"))) as files:
            names = set(files.namelist())
            for name in ("dkv-node.service", "dkv-node.8", "dkv.proto", "admin.proto"):
                assert f"dkv/files/{name}" in names
            return files.read("dkv/page.html") if "dkv/page.html" in names else None

    assert (page_of_wheel(DKV_PAGE="") or b"").startswith(b"pip ")
    assert page_of_wheel(DKV_PAGE="", FAILING="yes") is None
    assert page_of_wheel(DKV_PAGE="0") is None


@pytest.fixture
def bare_path(tmp_path: Path) -> Path:
    """A directory for PATH that has the programs that setup.py calls itself, but no compiler."""
    directory = tmp_path / "bin"
    directory.mkdir()
    for name in ("sh", "awk", "dirname"):
        found = shutil.which(name)
        assert found
        (directory / name).symlink_to(found)
    return directory


def error_of_pip(project: Path, path: Path) -> str:
    """Returns the error of `pip wheel .`, which is the first half of `pip install .`."""
    pip = [sys.executable, "-m", "pip", "wheel", "--no-deps", "--no-build-isolation", "--no-index"]
    done = subprocess.run(
        [*pip, "--wheel-dir", path.parent / "wheels", "."],
        cwd=project,
        env=os.environ | {"PATH": str(path), "COLUMNS": "500"},
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    )
    assert done.returncode != 0
    assert "Traceback" not in done.stdout
    (line,) = [line for line in done.stdout.splitlines() if "error: dkv" in line]
    return line.partition("error: ")[2]


@pytest.mark.slow
def test_the_error_has_the_command_that_installs_missing_debian_packages(
    project: Path, bare_path: Path
) -> None:
    (bare_path / "dpkg-query").write_text("#!/bin/sh\nexit 1\n")
    (bare_path / "dpkg-query").chmod(0o755)
    sudo = "" if os.geteuid() == 0 else "sudo "
    assert error_of_pip(project, bare_path) == (
        "dkv needs Debian packages to compile; run: "
        f"{sudo}apt-get update && {sudo}apt-get install -y build-essential libgrpc-dev "
        "liblua5.1-0-dev libprotobuf-c-dev libssl-dev libxxhash-dev libyaml-dev pkg-config "
        "protobuf-c-compiler"
    )


@pytest.mark.slow
def test_on_other_systems_the_error_lists_the_missing_programs(
    project: Path, bare_path: Path
) -> None:
    assert error_of_pip(project, bare_path) == (
        "dkv cannot be compiled here, because these are missing: make, gcc, g++, pkg-config, "
        "protoc-c; on Debian 12, `make wheels` builds wheels that need none of them"
    )


def libraries_of_node(*settings: str) -> str:
    make = ["make", "-sf", "csrc/build.mk", "--eval", "show: ; @echo $(NODE_LIBS)", "show"]
    return run("env", "-u", "PKG_CONFIG_PATH", *make, *settings, cwd=support.ROOT)


def test_the_node_gets_the_shared_grpc_if_the_archives_do_not_link() -> None:
    libraries = libraries_of_node("GRPC_ARCHIVES=-lgrpc")  # without those that it needs
    assert "-lgrpc" in libraries and "-Bstatic" not in libraries


@pytest.mark.slow
def test_on_debian_12_the_node_gets_the_archives_of_grpc() -> None:
    if platform.freedesktop_os_release().get("VERSION_CODENAME") != "bookworm":
        pytest.skip("needs Debian 12")
    assert "-Bstatic" in libraries_of_node()


USE_IN_THREADS = """
import concurrent.futures, sys, dkv

def work(thread):
    for i in range(50):
        client.put(f"{thread} {i}", f"value {i}")
        assert client.get(f"{thread} {i}") == f"value {i}".encode()
    return 50

with dkv.connect(sys.argv[1], timeout=60) as client:
    with concurrent.futures.ThreadPoolExecutor(8) as threads:
        print(sum(threads.map(work, range(8))), sys._is_gil_enabled())
"""


@pytest.mark.release
@pytest.mark.skipif(not FREE_THREADED.is_available, reason="needs micromamba")
def test_a_free_threaded_python_gets_advice_that_works(
    archive: Path, tmp_path: Path, dkv_cluster: dkv.Cluster
) -> None:
    run(FREE_THREADED.install(), "-m", "venv", tmp_path / "venv")
    install = [tmp_path / "venv/bin/pip", "install", "--no-cache-dir", archive]
    refused = subprocess.run(install, capture_output=True, text=True)
    assert refused.returncode != 0 and "Traceback" not in refused.stderr
    assert "free-threaded" in refused.stderr and "DKV_PORTABLE=1" in refused.stderr

    run("env", "DKV_PORTABLE=1", *install)
    python, address = tmp_path / "venv/bin/python", dkv_cluster.address("n1")
    assert run(python, "-I", "-W", "error", "-c", USE_IN_THREADS, address) == "400 False\n"
    assert run(python.with_name("dkv"), "get", "7 49", "--connect", address) == "value 49"
