"""Runs Python tests under the sanitizers: python tests/sanitized.py [arguments of pytest]

Builds the extensions and dkv-node with the address and undefined-behaviour sanitizers, and puts
them into a copy of the package, build/sanitized/package, which the tests import. The sanitizers
write their reports to files, because a node may report something after its test has ended.
The reports are printed at the end. The exit status is 1 if there are any, and pytest's otherwise.
Both sanitizers are clang's, because they share one run-time library. gcc has a library for each,
and only one of them writes its reports to files.

Leaks are not reported, because CPython keeps memory until it exits. Some tests are excluded: those
of memory use and time, which the sanitizers change, those that use no C, and the simulator's
campaigns, which the C tests run under sanitizers as well.
"""

import os
import platform
import shutil
import subprocess
import sys
from pathlib import Path

import support

TESTS = ["python", "cluster", "node", "sim", "ring", "store"]
EXCLUDED = ["python/test_leaks.py", "python/test_types.py", "cluster/test_hundred_nodes.py"]
EXCLUDED += ["cluster/test_relay.py", "node/test_memory.py", "sim/test_campaigns.py"]
EXCLUDED += ["cluster/test_chaos.py", "cluster/test_demo.py", "node/test_installation.py"]
HOME = support.ROOT / "build" / "sanitized"


def make_package() -> Path:
    """Makes a package dkv with the sanitized binaries; returns the directory that contains it."""
    built = support.make("shared-asan", "all")
    package = HOME / "package" / "dkv"
    shutil.rmtree(package, ignore_errors=True)
    skip = shutil.ignore_patterns("__pycache__", "bin", "*.so")
    shutil.copytree(support.ROOT / "dkv", package, ignore=skip)
    (package / "bin").mkdir()
    (package / "bin" / "dkv-node").symlink_to(built / "bin" / "dkv-node")
    for extension in (built / "py").glob("*.so"):
        (package / extension.name).symlink_to(extension)
    return package.parent


def sanitizer_library() -> str:
    """Returns the path of the run-time library of clang's sanitizers."""
    command = ["clang", f"-print-file-name=libclang_rt.asan-{platform.machine()}.so"]
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout.strip()


def environment(package: Path, reports: Path) -> dict[str, str]:
    """Returns the environment for the tests and all processes that they start."""
    log = f"log_path={reports}/report"
    return os.environ | {
        "LD_PRELOAD": sanitizer_library(),
        "ASAN_OPTIONS": f"detect_leaks=0:{log}",
        "UBSAN_OPTIONS": f"print_stacktrace=1:{log}",
        "PYTHONPATH": str(package),
        "PYTHONSAFEPATH": "1",  # otherwise the dkv in the current directory would be imported
    }


def main() -> int:
    """Builds the package, runs the tests and prints the reports; returns the exit status."""
    reports = HOME / "reports"
    package = make_package()
    shutil.rmtree(reports, ignore_errors=True)
    reports.mkdir()
    tests = [f"tests/{name}" for name in TESTS]
    if any(not argument.startswith("-") for argument in sys.argv[1:]):
        tests = []  # the arguments name the tests
    excluded = [f"--ignore=tests/{name}" for name in EXCLUDED]
    command = [sys.executable, "-m", "pytest", "-p", "no:cacheprovider"]
    command += [*excluded, *sys.argv[1:], *tests]
    done = subprocess.run(command, cwd=support.ROOT, env=environment(package, reports))
    files = sorted(reports.iterdir())
    for file in files:
        print(f"---- {file}\n{file.read_text(errors='replace')}")
    return 1 if files else done.returncode


if __name__ == "__main__":
    sys.exit(main())
