"""The certificate authorities of a deployment.

The nodes trust all those in authority.pem. A directory has the key of one of them, and its copy of
the file begins with that one, because `tls.issue` signs in the name of the first.
"""

import tempfile
from collections.abc import Iterable
from pathlib import Path

from dkv import tls
from dkv._cluster import copies, pem
from dkv.errors import PreconditionError

BUNDLE = "tls/authority.pem"
KEY = "tls/authority.key"


def own_first(directory: Path, bundle: str) -> str:
    """The `bundle` as this directory keeps it."""
    found = pem.certificates(bundle)
    own = pem.owner_of(directory / KEY, bundle) if found[1:] else None
    return own.text + bundle.replace(own.text, "") if own and own != found[0] else bundle


def own(directory: Path) -> pem.Certificate:
    """Raises `PreconditionError` if the nodes would reject what this directory issues."""
    if found := pem.owner_of(directory / KEY, (directory / BUNDLE).read_text()):
        return found
    raise PreconditionError(
        f"{directory / KEY} is missing, or the nodes don't trust its CA: get that file from a "
        f"colleague or a backup. Without the file, `dkv attach {directory}` introduces a new CA"
    )


def issue_missing(directory: Path, name: str, host: str = "") -> None:
    """For a node at `host`, or for a client. The first certificate creates the authority."""
    if all((directory / f"tls/{name}.{suffix}").exists() for suffix in ("pem", "key")):
        return
    if (directory / BUNDLE).exists():
        own(directory)
    tls.issue(directory / "tls", {name: [host]} if host else {}, [] if host else [name])


def issued_by_others(directory: Path, names: Iterable[str]) -> list[str]:
    """Those whose certificates come from another authority than the directory's."""
    subject = own(directory).subject
    files = {name: directory / f"tls/{name}.pem" for name in names}
    return [
        name
        for name, file in files.items()
        if file.exists() and subject not in (c.issuer for c in pem.certificates(file.read_text()))
    ]


def introduce(directory: Path) -> None:
    """Adds a new authority to the directory's bundle. Its key comes last, so this can resume."""
    with tempfile.TemporaryDirectory(dir=directory) as folder:
        tls.issue(Path(folder, "tls"), {})
        bundle = Path(folder, BUNDLE).read_text() + (directory / BUNDLE).read_text()
        copies.write(directory / BUNDLE, bundle)
        Path(folder, KEY).replace(directory / KEY)
