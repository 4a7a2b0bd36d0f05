"""Formatters, linters, type checkers and both compilers find nothing to complain about."""

import json
import os
import re
import subprocess
import sys
import sysconfig
from concurrent.futures import ThreadPoolExecutor

import pytest

import support

KINDS = (
    "build",
    "make",
    "demo",
    "test",
    "clang",
    "long",
    "ci",
    "release",
    "stages",
    "bench",
    "wheels",
    "lab",
)
C_FILES = ("csrc/*.c", "node/*.c", "tests/*.c")
INCLUDE_ROOTS = (*(f"csrc/{layer}" for layer in support.C_LAYERS), "csrc", ".")
RECENT_COMMITS = 200
# clang-tidy leaves out these C files of tests/, in which it finds harmless things. Add none.
UNTIDY = {
    *("bench_rpc", "fuzz_node", "fuzz_store", "tcp_load", "test_client", "test_heal", "test_http"),
    *("test_member", "test_register", "test_ring", "test_rpc_peers", "test_trust", "test_wire"),
}


def check(*command):
    """Runs a command in the project's root directory and shows its output if it fails."""
    done = subprocess.run(
        [str(word) for word in command],
        cwd=support.ROOT,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    )
    assert done.returncode == 0, done.stdout


@pytest.mark.slow
def test_c_code_is_formatted_by_clang_format():
    files = support.project_files("csrc/*.[ch]", "node/*.[ch]", "tests/*.[ch]")
    check("clang-format", "--dry-run", "--Werror", *files)


def tidy(files):
    gen = support.make("gcc", "gen") / "gen"
    flags = ["-std=c2x", "-D_GNU_SOURCE", "-DPy_LIMITED_API=0x030B0000", f"-I{gen}"]
    flags += [f"-I{root}" for root in INCLUDE_ROOTS]
    flags += ["-isystem", sysconfig.get_path("include")]
    files = [file for file in files if file.stem not in UNTIDY]
    flags += ["-isystem", "/usr/include/lua5.1"]
    command = ["clang-tidy", "--quiet", "--checks=-clang-analyzer-*"]  # in addition to .clang-tidy
    with ThreadPoolExecutor(len(os.sched_getaffinity(0))) as threads:
        list(threads.map(lambda file: check(*command, file, "--", *flags), files))


def latest_release():
    """The commit of the recording with the highest version."""

    def version(path):
        return [int(number) for number in json.loads(path.read_text())["version"].split(".")]

    latest = max(support.ROOT.glob("tests/releases/surface-*.json"), key=version)
    return latest.stem.removeprefix("surface-")


def changed_since(commit):
    """The project's files that are new or differ; all of them if this clone lacks the commit."""
    git = ["git", "-C", support.ROOT]
    if subprocess.run([*git, "cat-file", "-e", commit], capture_output=True).returncode != 0:
        return set(support.project_files())
    names = subprocess.check_output([*git, "diff", "--name-only", commit, "--"], text=True)
    names += subprocess.check_output([*git, "ls-files", "-o", "--exclude-standard"], text=True)
    return {support.ROOT / name for name in names.splitlines()}


def affected(files, changed):
    """Those that have changed, or name a changed header. New checks affect all files.

    Headers that come through other headers do not count: some of them reach nearly every file.
    """

    def sources(file):
        names = re.findall(r'^#include "(.+)"', file.read_text(), re.MULTILINE)
        folders = (file.parent, *(support.ROOT / root for root in INCLUDE_ROOTS))
        headers = {(folder / name).resolve() for folder in folders for name in names}
        return {file, support.ROOT / ".clang-tidy", *headers}

    return [file for file in files if sources(file) & changed]


@pytest.mark.release
def test_clang_tidy_finds_no_likely_bugs():
    tidy(support.project_files(*C_FILES))


@pytest.mark.long
def test_clang_tidy_finds_no_likely_bugs_in_changed_files():
    """Earlier runs have checked the changes before the last RECENT_COMMITS."""
    changed = changed_since(latest_release()) & changed_since(f"HEAD~{RECENT_COMMITS}")
    tidy(affected(support.project_files(*C_FILES), changed))


@pytest.mark.parametrize(
    ("change", "expected"),
    [
        ("csrc/common/ring/ring.c", {"csrc/common/ring/ring.c"}),
        ("csrc/common/ring/ring.h", {"csrc/common/ring/ring.c", "tests/c/test_ring.c"}),
        ("tests/c/check.h", {"tests/c/test_ring.c"}),
        (".clang-tidy", {"csrc/common/ring/ring.c", "tests/c/test_ring.c"}),
        ("README.md", set()),
    ],
)
def test_a_change_selects_files_for_clang_tidy(change, expected):
    files = [support.ROOT / "csrc/common/ring/ring.c", support.ROOT / "tests/c/test_ring.c"]
    found = affected(files, {support.ROOT / change})
    assert {str(file.relative_to(support.ROOT)) for file in found} == expected


def test_python_code_is_formatted_by_ruff():
    check(sys.executable, "-m", "ruff", "format", "--check", "--diff", "--quiet", ".")


def test_ruff_finds_no_mistakes():
    check(sys.executable, "-m", "ruff", "check", "--quiet", ".")


@pytest.mark.slow
def test_mypy_finds_no_mistakes():
    check(sys.executable, "-m", "mypy")


@pytest.mark.long
def test_type_stubs_match_the_c_extensions(tmp_path):
    """Only the extensions have stubs. These name no other package, so mypy need not read any."""
    config = tmp_path / "mypy.ini"
    config.write_text(
        "[mypy]\nno_site_packages = True\nignore_missing_imports = True\nfollow_imports = silent\n"
    )
    stubtest = [sys.executable, "-m", "mypy.stubtest", "--mypy-config-file", config]
    check(*stubtest, "dkv._core", "dkv._net")


def test_debian_packages_are_listed_with_a_reason():
    for line in (support.ROOT / "csrc/apt-packages.txt").read_text().splitlines():
        if not line.startswith("#"):
            kind, _, reason = line.split(None, 2)
            assert kind in KINDS and reason, line


@pytest.mark.slow
@pytest.mark.parametrize("build", ["gcc", pytest.param("asan", marks=pytest.mark.long)])
def test_compiles_without_warnings(build):
    try:
        failure = None
        support.make(build, "all", "ctests", "loads")
    except support.BuildError as error:
        failure = str(error)
    if failure:
        pytest.fail(failure, pytrace=False)
