"""Downloads the packages that csrc/release/pins.txt names, with apt-get and pip.

    python csrc/release/fetch.py DIRECTORY NAME...            downloads those that are missing there
    python csrc/release/fetch.py --update openssl [VERSION]   pins this version, or the newest one
    python csrc/release/fetch.py --behind                     lists the pins with newer versions

Each package is unpacked into a directory with its name. The file `.pin` in there holds its lines of
pins.txt. Exit status 1: a hash differs, or a pin is behind; 3: a package or a list of versions
cannot be downloaded.

If Debian's mirrors no longer have a pinned version, their newest one replaces it, but never an
older one. apt-get checks it against the mirror's signed index. The file `.replaced` then holds a
notice, which every run prints.
"""

import functools
import hashlib
import os
import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import NamedTuple, NoReturn

PINS = Path(__file__).with_name("pins.txt")
APT = Path("/etc/apt")
# A release of Debian in the system's list of mirrors, also in "bookworm-security".
RELEASE = re.compile(r"(?<=\s)(bookworm|trixie|forky|(old)*stable)\b")
GONE = 3
PYPI = ("pypi", "sdist")  # the origins for wheels, and for source distributions


class Pin(NamedTuple):
    """A line of pins.txt; a wheel of PyPI has one for each processor."""

    origin: str  # one of PYPI, or a release of Debian
    name: str
    version: str
    sha256: str


def read_pins() -> dict[str, list[Pin]]:
    """All pins by the name of their package."""
    pins: dict[str, list[Pin]] = {}
    for line in PINS.read_text().splitlines():
        if line and not line.startswith("#"):
            pin = Pin(*line.split())
            pins.setdefault(pin.name, []).append(pin)
    return pins


def fail(status: int, text: str) -> NoReturn:
    """Ends the program."""
    print(f"{Path(__file__).name}: {text}", file=sys.stderr)
    sys.exit(status)


# ---- Debian ----


class Apt:
    """apt-get with lists of source packages, in a directory of its own: the system stays as it is.

    It reads those of one release of Debian, from the mirrors that the system gets Debian from.
    """

    def __init__(self, directory: Path, release: str) -> None:
        self._directory = directory
        for name in ("lists/partial", "cache", "sources"):
            (directory / name).mkdir(parents=True, exist_ok=True)
        for file in (APT / "sources.list", *APT.glob("sources.list.d/*")):
            if file.suffix in (".list", ".sources"):
                text = file.read_text() if file.exists() else ""
                between = "\n" if file.suffix == ".list" else "\n\n"
                text = between.join(filter(RELEASE.search, text.split(between)))
                text = re.sub(r"^(Types:\s*)?deb(?=\s)", r"\g<0>-src", text, flags=re.MULTILINE)
                (directory / "sources" / file.name).write_text(RELEASE.sub(release, text) + "\n")
        updated = self.run("apt-get", "update", "--error-on=any", cwd=directory)
        self.errors = errors_of(updated)  # the lists that are missing

    def run(self, *command: str, cwd: Path) -> subprocess.CompletedProcess[str]:
        """Runs apt-get or apt-cache; what it prints is returned."""
        options = {
            "Dir::Etc::SourceList": "/dev/null",
            "Dir::Etc::SourceParts": self._directory / "sources",
            "Dir::State::Lists": self._directory / "lists",
            "Dir::Cache": self._directory / "cache",
            "APT::Sandbox::User": "root",
            "APT::Get::AllowUnauthenticated": "false",
            "Acquire::AllowInsecureRepositories": "false",
        }
        words = [word for name, value in options.items() for word in ("-o", f"{name}={value}")]
        return subprocess.run(
            [command[0], *words, *command[1:]],
            cwd=cwd,
            text=True,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
        )

    def download(self, name: str, version: str, directory: Path) -> Path | str:
        """Returns the .dsc file with its archives beside it, or apt-get's errors."""
        done = self.run(
            "apt-get", "source", "-q", "--download-only", f"{name}={version}", cwd=directory
        )
        if done.returncode == 0:
            return next(directory.glob("*.dsc"))
        return errors_of(done)

    def versions(self, name: str) -> list[str]:
        """The versions that the mirrors list, newest first."""
        done = self.run("apt-cache", "showsrc", "--only-source", name, cwd=self._directory)
        found = list(dict.fromkeys(re.findall(r"^Version: (.*)$", done.stdout, re.MULTILINE)))
        ordered: list[str] = []
        for version in found:
            older = [other for other in ordered if is_newer(version, other)]
            ordered.insert(ordered.index(older[0]) if older else len(ordered), version)
        return ordered


def errors_of(done: subprocess.CompletedProcess[str]) -> str:
    """The errors that apt-get has printed."""
    return "\n".join(re.findall("^E: .*", done.stdout, re.MULTILINE))


def is_newer(one: str, other: str) -> bool:
    """Compares versions as Debian does."""
    return subprocess.run(["dpkg", "--compare-versions", one, "gt", other]).returncode == 0


def newest_of_debian(apt: Apt, name: str) -> str:
    """Fails if a list is missing, as that may be the one with the security updates."""
    versions = apt.versions(name)
    if apt.errors or not versions:
        fail(GONE, f"the newest version of {name} is unknown\n{apt.errors}".strip())
    return versions[0]


def download_first(apt: Apt, name: str, versions: list[str], directory: Path) -> tuple[str, Path]:
    """Downloads the first of `versions` that is available; returns it and its .dsc file."""
    errors = []
    for version in versions:
        dsc = apt.download(name, version, Path(tempfile.mkdtemp(dir=directory)))
        if isinstance(dsc, Path):
            return version, dsc
        errors.append(f"{name} {version}: {dsc}")
    fail(GONE, "\n".join([f"{name} cannot be downloaded from Debian's mirrors", *errors]))


def fetch_debian(apt: Apt, pin: Pin, target: Path) -> None:
    """Unpacks a source package, with Debian's patches."""
    newer = [version for version in apt.versions(pin.name) if is_newer(version, pin.version)]
    with tempfile.TemporaryDirectory(dir=target.parent) as scratch:
        version, dsc = download_first(apt, pin.name, [pin.version, *newer], Path(scratch))
        if version == pin.version:
            check(dsc, [pin])
        command = ["dpkg-source", "--no-check", "--extract", dsc.name, "unpacked"]
        subprocess.run(command, cwd=dsc.parent, check=True, stdout=subprocess.DEVNULL)
        (dsc.parent / "unpacked").rename(target)
    if version != pin.version:
        (target / ".replaced").write_text(
            f"using Debian's {pin.name} {version} instead of the pinned {pin.version}, which is "
            f"not available; to pin it, run: python csrc/release/fetch.py --update {pin.name}\n"
        )


def check(file: Path, pins: list[Pin]) -> None:
    """Compares the hash of a file with its pins."""
    found = hashlib.sha256(file.read_bytes()).hexdigest()
    if found not in [pin.sha256 for pin in pins]:
        fail(1, f"{file.name} has the SHA-256 {found}, which is not the pinned one")


# ---- PyPI ----


def fetch_pypi(pins: list[Pin], target: Path) -> None:
    """Installs a package that needs no others into a directory; pip checks the hashes."""
    with tempfile.TemporaryDirectory(dir=target.parent) as scratch:
        hashes = " ".join(f"--hash=sha256:{pin.sha256}" for pin in pins)
        requirements = Path(scratch, "requirements.txt")
        requirements.write_text(f"{pins[0].name}=={pins[0].version} {hashes}\n")
        command = [sys.executable, "-m", "pip", "install", "--quiet", "--no-deps"]
        command += ["--root-user-action=ignore", "--require-hashes", "--target", f"{scratch}/new"]
        if subprocess.run([*command, "-r", requirements]).returncode != 0:
            fail(GONE, f"{pins[0].name} {pins[0].version} cannot be installed")
        Path(scratch, "new").rename(target)


def fetch_sdist(pin: Pin, target: Path) -> None:
    """Unpacks a source distribution. pip checks its hash before it runs setup.py."""
    with tempfile.TemporaryDirectory(dir=target.parent) as scratch:
        requirements = Path(scratch, "requirements.txt")
        requirements.write_text(f"{pin.name}=={pin.version} --hash=sha256:{pin.sha256}\n")
        command = [sys.executable, "-m", "pip", "download", "--quiet", "--no-deps", "--dest=."]
        command += ["--no-binary=:all:", "--no-build-isolation", "--require-hashes"]
        # Otherwise grpcio's setup.py needs a C++ compiler, to choose these flags.
        variables = os.environ | {"GRPC_PYTHON_LDFLAGS": ""}
        if subprocess.run([*command, "-r", requirements], cwd=scratch, env=variables).returncode:
            fail(GONE, f"{pin.name} {pin.version} cannot be downloaded")
        (archive,) = Path(scratch).glob("*.tar.gz")
        Path(scratch, "new").mkdir()
        unpack = ["tar", "--extract", "--no-same-owner", "--strip-components=1", "--file"]
        subprocess.run([*unpack, archive], cwd=Path(scratch, "new"), check=True)
        Path(scratch, "new").rename(target)


def newest_of_pypi(name: str) -> str:
    """Without pre-releases."""
    command = [sys.executable, "-m", "pip", "index", "versions", name]
    done = subprocess.run(command, text=True, capture_output=True)
    found = re.search(r"^Available versions: ([^,\s]+)", done.stdout, re.MULTILINE)
    if not found:
        fail(GONE, f"the newest version of {name} is unknown\n{done.stderr}".strip())
    return found[1]


# ---- the commands ----


def fetch(sources: Path, names: list[str]) -> None:
    """Brings packages in a directory up to date."""
    sources.mkdir(parents=True, exist_ok=True)
    apt = functools.cache(lambda release: Apt(sources / ".apt" / release, release))
    for name in names:
        pins = read_pins()[name]
        target = sources / name
        wanted = "".join(" ".join(pin) + "\n" for pin in pins)
        stamp = target / ".pin"
        if not stamp.exists() or stamp.read_text() != wanted:
            print(f"  downloading {name} {pins[0].version}", flush=True)
            shutil.rmtree(target, ignore_errors=True)
            if pins[0].origin == "pypi":
                fetch_pypi(pins, target)
            elif pins[0].origin == "sdist":
                fetch_sdist(pins[0], target)
            else:
                fetch_debian(apt(pins[0].origin), pins[0], target)
            stamp.write_text(wanted)
        if (notice := target / ".replaced").exists():
            print(notice.read_text(), end="", flush=True)


def update(name: str, version: str | None) -> None:
    """Pins a version of a Debian source package, or its newest one. No older one replaces it."""
    old = read_pins().get(name, [])
    if not old or old[0].origin in PYPI:
        fail(2, f"{name} is not a Debian source package of {PINS.name}")
    with tempfile.TemporaryDirectory() as scratch:
        apt = Apt(Path(scratch, "apt"), old[0].origin)
        version = version or newest_of_debian(apt, name)
        _, dsc = download_first(apt, name, [version], Path(scratch))
        sha256 = hashlib.sha256(dsc.read_bytes()).hexdigest()
    line = rf"^(\w+ +{re.escape(name)} +)\S+( +)\S+$"
    new = rf"\g<1>{version}\g<2>{sha256}"
    PINS.write_text(re.sub(line, new, PINS.read_text(), flags=re.MULTILINE))
    print(f"{name}: {old[0].version} -> {version}")


def report_behind() -> None:
    """Prints a line for each package, and fails if its origin has a newer version."""
    behind = []
    with tempfile.TemporaryDirectory() as scratch:
        apt = functools.cache(lambda release: Apt(Path(scratch, release), release))
        for name, (pin, *_) in read_pins().items():
            if pin.origin in PYPI:
                newest = newest_of_pypi(name)
            else:
                newest = newest_of_debian(apt(pin.origin), name)
            if is_newer(newest, pin.version):
                behind.append(name)
            verdict = f"is behind {newest}" if name in behind else "is up to date"
            print(f"{name} {pin.version} {verdict}", flush=True)
    if behind:
        fail(1, f"newer versions exist of {', '.join(behind)}")


def main() -> None:
    """Parses the command line."""
    match sys.argv[1:]:
        case ["--behind"]:
            report_behind()
        case ["--update", name]:
            update(name, None)
        case ["--update", name, version]:
            update(name, version)
        case [directory, *names] if names and set(names) <= set(read_pins()):
            fetch(Path(directory).resolve(), names)
        case _:
            fail(2, (__doc__ or "").partition("\n\n")[2])


if __name__ == "__main__":
    main()
