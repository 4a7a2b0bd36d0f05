"""csrc/build.mk: what a build prints, and what it takes over from an earlier one."""

import os
import subprocess
from pathlib import Path

import pytest

import support

# Replaces the compiler: writes part of the program and fails.
KILLED_LINKER = """#!/bin/sh
until [ "$1" = -o ]; do shift; done
echo half >"$2"
exit 1
"""


def make(out: Path, *arguments: str | Path) -> subprocess.CompletedProcess[str]:
    command = ["make", "-s", "--no-print-directory", "-f", "csrc/build.mk", f"OUT={out}"]
    return subprocess.run([*command, *arguments], cwd=support.ROOT, text=True, capture_output=True)


@pytest.fixture
def killed_linker(tmp_path: Path) -> Path:
    path = tmp_path / "cc"
    path.write_text(KILLED_LINKER)
    path.chmod(0o755)
    return path


@pytest.mark.slow
def test_an_interrupted_link_leaves_no_program(killed_linker: Path, tmp_path: Path) -> None:
    """Links in a directory of its own, because other tests run the programs of the build."""
    built = support.make("gcc", "ctests")
    program = tmp_path / "ctests/test_base"
    parts = []
    for name in ("obj/tests/c/test_base.o", "libdkv-net.a", "libdkv-core.a"):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).symlink_to(built / name)
        parts.append(f"--old-file={tmp_path / name}")
    done = make(tmp_path, *parts, f"CC={killed_linker}", program)
    assert done.returncode != 0 and not program.exists()
    assert [file.read_text() for file in program.parent.iterdir()] == ["half\n"]
    done = make(tmp_path, *parts, *support.C_BUILDS["gcc"], program)
    assert done.returncode == 0, done.stdout + done.stderr
    assert os.access(program, os.X_OK)


@pytest.mark.slow
def test_werror_finds_the_warnings_of_an_earlier_build(tmp_path: Path) -> None:
    """It compiles no other object again."""
    clean, warned = (tmp_path / f"obj/csrc/common/base/{name}.o" for name in ("err", "glob"))
    mistake = "CFLAGS=-DTWICE=1 -DTWICE=2"
    assert make(tmp_path, clean).returncode == 0
    done = make(tmp_path, mistake, warned)
    assert done.returncode == 0 and "TWICE" in done.stderr
    assert make(tmp_path, mistake, "WERROR=1", clean).returncode == 0
    for _ in range(2):
        done = make(tmp_path, mistake, "WERROR=1", warned)
        assert done.returncode != 0 and "TWICE" in done.stderr


@pytest.mark.slow
def test_the_build_prints_one_line_for_each_stage_that_has_work(tmp_path: Path) -> None:
    objects = [tmp_path / f"obj/csrc/common/base/{name}.o" for name in ("err", "glob")]
    assert make(tmp_path, *objects).stdout.splitlines() == [
        "  generating code from proto/",
        "  compiling the core",
    ]
    assert make(tmp_path, *objects).stdout == ""
