"""Formatters, linters, type checkers and both compilers find nothing to complain about."""

import os
import subprocess
import sys
import sysconfig
from concurrent.futures import ThreadPoolExecutor

import pytest

import support

KINDS = ("build", "make", "demo", "test", "clang", "long", "stages", "bench", "wheels")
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


def test_c_code_is_formatted_by_clang_format():
    files = support.project_files("csrc/*.[ch]", "node/*.[ch]", "tests/*.[ch]")
    check("clang-format", "--dry-run", "--Werror", *files)


@pytest.mark.long
def test_clang_tidy_finds_no_likely_bugs():
    gen = support.make("gcc", "gen") / "gen"
    flags = ["-std=c11", "-D_GNU_SOURCE", "-DPy_LIMITED_API=0x030B0000", "-Icsrc", f"-I{gen}"]
    flags += ["-isystem", sysconfig.get_path("include")]
    files = support.project_files("csrc/*.c", "node/*.c", "tests/*.c")
    files = [file for file in files if file.stem not in UNTIDY]
    flags += ["-I.", "-isystem", "/usr/include/lua5.1"]
    command = ["clang-tidy", "--quiet", "--checks=-clang-analyzer-*"]  # in addition to .clang-tidy
    with ThreadPoolExecutor(len(os.sched_getaffinity(0))) as threads:
        list(threads.map(lambda file: check(*command, file, "--", *flags), files))


def test_python_code_is_formatted_by_ruff():
    check(sys.executable, "-m", "ruff", "format", "--check", "--diff", "--quiet", ".")


def test_ruff_finds_no_mistakes():
    check(sys.executable, "-m", "ruff", "check", "--quiet", ".")


def test_mypy_finds_no_mistakes():
    check(sys.executable, "-m", "mypy")


@pytest.mark.long
def test_type_stubs_match_the_c_extensions():
    """Only the extensions have stubs; the Python modules contain their own annotations."""
    check(sys.executable, "-m", "mypy.stubtest", "dkv._core", "dkv._net")


def test_debian_packages_are_listed_with_a_reason():
    for line in (support.ROOT / "csrc/apt-packages.txt").read_text().splitlines():
        if not line.startswith("#"):
            kind, _, reason = line.split(None, 2)
            assert kind in KINDS and reason, line


@pytest.mark.parametrize("build", ["gcc", pytest.param("asan", marks=pytest.mark.long)])
def test_compiles_without_warnings(build):
    try:
        failure = None
        support.make(build, "all", "ctests", "loads")
    except support.BuildError as error:
        failure = str(error)
    if failure:
        pytest.fail(failure, pytrace=False)
