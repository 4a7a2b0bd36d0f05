"""Creates the Secret, or adds what it lacks. The CA, the keys and the passwords never change."""

import secrets
import tempfile
import time
from collections.abc import Mapping, Sequence
from pathlib import Path

from dkv import tls
from dkv._cluster import pem
from dkv._kubernetes.api import Api, Object

CERTIFICATE = f"{tls.CLIENT}.pem"
TLS_FILES = (f"{tls.AUTHORITY}.pem", f"{tls.AUTHORITY}.key", CERTIFICATE, f"{tls.CLIENT}.key")
RENEW_S = 365 * 86400
"""The age at which a certificate is renewed."""


def complete(api: Api, metadata: Object, hosts: Sequence[str], passwords: Sequence[str]) -> None:
    """`hosts` are the names in the pods' certificate, and `passwords` are keys of the Secret."""
    found = api.secret()
    new = {key: secrets.token_hex(16).encode() for key in passwords if not (found or {}).get(key)}
    new |= _certificates(found or {}, hosts)
    if found is None:
        api.create_secret(new, metadata)
    else:
        api.update_secret(new, metadata)


def _certificates(found: Mapping[str, bytes], hosts: Sequence[str]) -> dict[str, bytes]:
    """The files that are missing or outdated."""
    with tempfile.TemporaryDirectory() as folder:
        for name in found.keys() & TLS_FILES:
            Path(folder, name).write_bytes(found[name])
        has_all = found.keys() >= set(TLS_FILES) and {*tls.hosts(folder, tls.CLIENT)} >= {*hosts}
        if has_all and _is_recent(found[CERTIFICATE]):
            return {}
        tls.issue(folder, {tls.CLIENT: hosts}, clients=())
        made = {name: Path(folder, name).read_bytes() for name in TLS_FILES}
    return {name: data for name, data in made.items() if data != found.get(name)}


def _is_recent(certificate: bytes) -> bool:
    limit = time.strftime("%Y%m%d%H%M%SZ", time.gmtime(time.time() - RENEW_S)).encode()
    return any(one.begins > limit for one in pem.certificates(certificate.decode()))
