"""Other systems than this one, for tests that run as root.

A system is a directory with a small Debian, which becomes the root of the processes that run there;
build/systems keeps them.
"""

import platform
import shutil
import subprocess
import sys
from collections.abc import Iterable
from pathlib import Path

import support

SYSTEMS = support.ROOT / "build/systems"
WHEELS = support.ROOT / "dist"
PATH = "/usr/local/bin:/usr/bin:/bin:/usr/sbin:/sbin"  # dpkg needs the last two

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
            env={"PATH": PATH, "HOME": "/tmp", "LC_ALL": "C.UTF-8"},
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
