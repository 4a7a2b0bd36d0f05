"""csrc/release/fetch.py downloads pinned packages from a Debian mirror, here a directory."""

import hashlib
import importlib.util
import subprocess
import tarfile
import tempfile
from collections.abc import Iterator
from email.utils import formatdate
from pathlib import Path
from types import ModuleType

import pytest

import support

NOTICE = "using Debian's sample 1.10 instead of the pinned 1.2"


def gpg(home: Path, *arguments: str | Path) -> None:
    subprocess.run(["gpg", "--homedir", home, "--batch", "--yes", "-q", *arguments], check=True)


@pytest.fixture(scope="module")
def keys() -> Iterator[Path]:
    """gpg's directory, with the keys "debian" and "stranger". Its sockets need a short path."""
    with tempfile.TemporaryDirectory() as name:
        home = Path(name)
        try:
            for owner in ("debian", "stranger"):
                gpg(home, "--passphrase", "", "--quick-generate-key", owner, "ed25519")
            gpg(home, "--output", home / "debian.gpg", "--export", "debian")
            yield home
        finally:
            subprocess.run(["gpgconf", "--homedir", home, "--kill", "gpg-agent"], check=True)


def checksums(*files: Path, kind: str = "sha256") -> str:
    return "".join(
        f" {hashlib.new(kind, file.read_bytes()).hexdigest()} {file.stat().st_size} {file.name}\n"
        for file in files
    )


class Mirror:
    """A release of Debian with the source package "sample"; its debian/VERSION has the version."""

    def __init__(self, directory: Path, keys: Path) -> None:
        directory.mkdir(parents=True)
        self.directory = directory
        self.keys = keys

    def package(self, version: str) -> str:
        """Writes the files of a version; returns its entry of the index."""
        archive = self.directory / f"sample_{version}.tar.gz"
        (self.directory / "VERSION").write_text(version)
        with tarfile.open(archive, "w:gz") as files:
            files.add(self.directory / "VERSION", "sample/debian/VERSION")
        fields = f"Format: 3.0 (native)\nVersion: {version}\n"
        dsc = self.directory / f"sample_{version}.dsc"
        dsc.write_text(f"Source: sample\n{fields}Files:\n{checksums(archive, kind='md5')}")
        fields += f"Directory: {self.directory.name}\n"
        return f"Package: sample\n{fields}Checksums-Sha256:\n{checksums(dsc, archive)}"

    def publish(self, *versions: str, signer: str | None = "debian") -> None:
        index, release = self.directory / "Sources", self.directory / "Release"
        index.write_text("\n".join(map(self.package, versions)))
        release.write_text(f"Date: {formatdate(usegmt=True)}\nSHA256:\n{checksums(index)}")
        if signer:
            signed = self.directory / "InRelease"
            gpg(self.keys, "--local-user", signer, "--output", signed, "--clearsign", release)

    def sha256(self, version: str) -> str:
        return hashlib.sha256((self.directory / f"sample_{version}.dsc").read_bytes()).hexdigest()


@pytest.fixture
def mirror(tmp_path: Path, keys: Path) -> Mirror:
    return Mirror(tmp_path / "mirror/bookworm", keys)


@pytest.fixture
def program(tmp_path: Path, mirror: Mirror) -> ModuleType:
    """fetch.py on a system that knows only `mirror`, with a pin of version 1.2."""
    spec = importlib.util.spec_from_file_location("fetch", support.ROOT / "csrc/release/fetch.py")
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    module.APT, module.PINS = tmp_path, tmp_path / "pins.txt"
    (tmp_path / "sources.list").write_text(
        f"deb [signed-by={mirror.keys}/debian.gpg] copy:{mirror.directory.parent} bookworm/\n"
    )
    module.PINS.write_text(f"bookworm sample 1.2 {'0' * 64}\n")
    return module


def fetch(program: ModuleType) -> str:
    """Returns the version that was unpacked."""
    program.fetch(program.APT / "sources", ["sample"])
    return (program.APT / "sources/sample/debian/VERSION").read_text()


def check_refused(program: ModuleType, status: int) -> None:
    with pytest.raises(SystemExit) as caught:
        fetch(program)
    assert caught.value.code == status
    assert not (program.APT / "sources/sample").exists()


@pytest.mark.slow
def test_the_pinned_version_is_preferred_to_a_newer_one(program, mirror, capsys):
    mirror.publish("1.2", "1.10")
    program.PINS.write_text(f"bookworm sample 1.2 {mirror.sha256('1.2')}\n")
    assert fetch(program) == "1.2"
    assert "instead" not in capsys.readouterr().out


@pytest.mark.slow
@pytest.mark.parametrize("form", ["list", "sources"])
def test_a_pin_may_name_another_release_than_that_of_the_system(program, mirror, keys, form):
    newer = Mirror(mirror.directory.with_name("trixie"), keys)
    mirror.publish("1.2")
    newer.publish("2.0")
    if form == "sources":
        (program.APT / "sources.list").unlink()
        (program.APT / "sources.list.d").mkdir()
        (program.APT / "sources.list.d/debian.sources").write_text(
            f"Types: deb\nURIs: copy:{mirror.directory.parent}\nSuites: bookworm/\n"
            f"Signed-By: {keys}/debian.gpg\n"
        )
    program.PINS.write_text(f"trixie sample 1.2 {'0' * 64}\n")
    program.update("sample", None)
    assert program.PINS.read_text() == f"trixie sample 2.0 {newer.sha256('2.0')}\n"
    assert fetch(program) == "2.0"


def test_a_pinned_version_with_another_hash_is_not_replaced(program, mirror, capsys):
    mirror.publish("1.2", "1.10")
    check_refused(program, 1)
    assert "not the pinned one" in capsys.readouterr().err


@pytest.mark.slow
def test_the_newest_version_replaces_a_vanished_one_until_it_is_pinned(program, mirror, capsys):
    mirror.publish("1.3", "1.10", "1.1")
    for _ in range(2):
        assert fetch(program) == "1.10"
        assert NOTICE in capsys.readouterr().out
    program.update("sample", None)
    assert program.PINS.read_text() == f"bookworm sample 1.10 {mirror.sha256('1.10')}\n"
    assert fetch(program) == "1.10"
    assert "instead" not in capsys.readouterr().out


@pytest.mark.slow
def test_a_version_may_vanish_before_its_entry_in_the_index(program, mirror, capsys):
    mirror.publish("1.2", "1.10")
    (mirror.directory / "sample_1.2.tar.gz").unlink()
    assert fetch(program) == "1.10"
    assert NOTICE in capsys.readouterr().out


def test_an_update_fails_if_the_newest_version_cannot_be_downloaded(program, mirror, capsys):
    mirror.publish("1.2", "1.3", "1.10")
    (mirror.directory / "sample_1.10.tar.gz").unlink()
    before = program.PINS.read_text()
    with pytest.raises(SystemExit) as caught:
        program.update("sample", None)
    assert caught.value.code == program.GONE and program.PINS.read_text() == before
    assert "sample 1.10: E: Failed to fetch" in capsys.readouterr().err


def test_no_older_version_replaces_a_vanished_one(program, mirror):
    mirror.publish("1.1")
    check_refused(program, program.GONE)


@pytest.mark.parametrize("signer", ["stranger", None])
def test_a_replacement_needs_debians_signature(program, mirror, signer):
    mirror.publish("1.10", signer=signer)
    check_refused(program, program.GONE)


@pytest.mark.slow
@pytest.mark.parametrize("name", ["sample_1.10.dsc", "sample_1.10.tar.gz"])
def test_a_replacement_must_match_the_signed_index(program, mirror, capsys, name):
    mirror.publish("1.10")
    file = mirror.directory / name
    file.write_bytes(file.read_bytes()[::-1])
    check_refused(program, program.GONE)
    assert "Hash Sum mismatch" in capsys.readouterr().err


@pytest.fixture
def pypi(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The only place where pip finds packages. It has tool 0.9 and 0.10, and a pre-release."""
    directory = tmp_path / "pypi"
    directory.mkdir()
    for version in ("0.9", "0.10", "0.11rc1"):
        (directory / f"tool-{version}-py3-none-any.whl").touch()
    monkeypatch.setenv("PIP_NO_INDEX", "1")
    monkeypatch.setenv("PIP_FIND_LINKS", str(directory))
    return directory


def publish_source(pypi: Path, ran: Path) -> str:
    """Adds the source distribution of tool 0.10, whose setup.py creates `ran`; returns its hash."""
    setup = pypi.parent / "setup.py"
    setup.write_text(
        f"import setuptools\nopen({str(ran)!r}, 'w').close()\n"
        "setuptools.setup(name='tool', version='0.10')\n"
    )
    archive = pypi / "tool-0.10.tar.gz"
    with tarfile.open(archive, "w:gz") as files:
        files.add(setup, "tool-0.10/setup.py")
    return hashlib.sha256(archive.read_bytes()).hexdigest()


@pytest.mark.slow
def test_a_source_distribution_runs_and_is_unpacked_only_with_its_hash(program, pypi, tmp_path):
    sources, ran = tmp_path / "sources", tmp_path / "ran"
    sha256 = publish_source(pypi, ran)
    program.PINS.write_text(f"sdist tool 0.10 {'0' * 64}\n")
    with pytest.raises(SystemExit):
        program.fetch(sources, ["tool"])
    assert not ran.exists() and not list(sources.iterdir())
    program.PINS.write_text(f"sdist tool 0.10 {sha256}\n")
    program.fetch(sources, ["tool"])
    assert sorted(path.name for path in (sources / "tool").iterdir()) == [".pin", "setup.py"]


def status_of_report(program: ModuleType, *pins: str) -> int:
    program.PINS.write_text("".join(f"{pin} {'0' * 64}\n" for pin in pins))
    try:
        program.report_behind()
    except SystemExit as ended:
        return ended.code
    return 0


@pytest.mark.slow
def test_one_command_lists_all_pins_that_are_behind(program, mirror, pypi, capsys):
    mirror.publish("1.2", "1.10")
    assert status_of_report(program, "bookworm sample 1.2", "pypi tool 0.9") == 1
    assert capsys.readouterr().out == "sample 1.2 is behind 1.10\ntool 0.9 is behind 0.10\n"
    assert status_of_report(program, "bookworm sample 1.10", "sdist tool 0.10") == 0
    assert capsys.readouterr().out == "sample 1.10 is up to date\ntool 0.10 is up to date\n"


@pytest.mark.slow
@pytest.mark.parametrize("pin", ["bookworm other 1.2", "pypi other 1.2"])
def test_an_unknown_package_is_not_up_to_date(program, mirror, pypi, capsys, pin):
    mirror.publish("1.2")
    assert status_of_report(program, pin) == program.GONE
    assert "the newest version of other is unknown" in capsys.readouterr().err


def test_no_pin_is_up_to_date_without_the_list_of_security_updates(program, mirror, capsys):
    mirror.publish("1.2")
    listed = program.APT / "sources.list"
    line = listed.read_text()
    listed.write_text(line + line.replace(" bookworm/", " bookworm-security/"))
    assert status_of_report(program, "bookworm sample 1.2") == program.GONE
    assert "bookworm-security" in capsys.readouterr().err
