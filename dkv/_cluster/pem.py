"""Looks into certificate files, with only the standard library."""

import base64
import re
from pathlib import Path
from typing import NamedTuple

_BLOCK = re.compile(r"-----BEGIN CERTIFICATE-----([A-Za-z0-9+/=\s]+)-----END CERTIFICATE-----")


class Certificate(NamedTuple):
    """The names are in DER."""

    text: str
    issuer: bytes
    subject: bytes
    begins: bytes
    """As YYYYMMDDHHMMSSZ."""


def _fields(data: bytes) -> list[bytes]:
    """The contents of consecutive DER values, without those that have an explicit tag."""
    found = []
    while data:
        start = 2 + max(0, data[1] - 128)
        end = start + (data[1] if start == 2 else int.from_bytes(data[2:start], "big"))
        if data[0] < 128:
            found.append(data[start:end])
        data = data[end:]
    return found


def certificates(text: str) -> list[Certificate]:
    """Skips those that are damaged."""
    found = []
    for block in _BLOCK.finditer(text):
        try:
            signed = _fields(_fields(base64.b64decode(block[1]))[0])[0]
            _, _, issuer, validity, subject, *_ = _fields(signed)
            begins = _fields(validity)[0]
        except (ValueError, IndexError):
            continue
        century = b"" if len(begins) > 13 else b"20" if begins < b"50" else b"19"
        found.append(Certificate(f"{block[0]}\n", issuer, subject, century + begins))
    return found


def is_newer(text: str, other: str) -> bool:
    """Whether `text` has a certificate that was issued after all those in `other`."""
    latest = max((one.begins for one in certificates(other)), default=b"")
    return any(one.begins > latest for one in certificates(text))


def has_issuer(bundle: str, chain: str) -> bool:
    """Whether `bundle` has the issuer of a certificate in `chain`. Compares only their names."""
    subjects = {one.subject for one in certificates(bundle)}
    return any(one.issuer in subjects for one in certificates(chain))


def owner_of(key: Path, bundle: str) -> Certificate | None:
    """The certificate in `bundle` that belongs to the private key in this file."""
    import ssl
    import tempfile

    with tempfile.TemporaryDirectory() as folder:
        for one in certificates(bundle):
            (file := Path(folder, "one.pem")).write_text(one.text)
            try:
                ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).load_cert_chain(file, key, password="")
            except OSError:
                continue
            return one
    return None
