"""Makes the same certificates as csrc/net/rpc/issue.c, with the package `cryptography`."""

import ipaddress
import os
import re
import secrets
from datetime import datetime, timedelta, timezone
from pathlib import Path
from typing import Any

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from dkv.errors import InputOutputError, InvalidArgumentError

AUTHORITY_DAYS = 3650
NODE_NAME = "dkv-node"
PEM = serialization.Encoding.PEM


def issue(directory: str, name: str, hosts: str | None, is_node: bool, days: int) -> None:
    """Writes NAME.pem, and the key and the authority if they are missing."""
    names: list[x509.GeneralName] = [x509.DNSName(name), *[x509.DNSName(NODE_NAME)] * is_node]
    names += [_host(name, host) for host in (hosts.split(",") if hosts else ())]
    uses = [ExtendedKeyUsageOID.SERVER_AUTH] * is_node + [ExtendedKeyUsageOID.CLIENT_AUTH]
    try:
        authority, signer = _authority(Path(directory))
        signer_id = authority.extensions.get_extension_for_class(x509.SubjectKeyIdentifier).value
        builder = _builder(name, _key(Path(directory, f"{name}.key")), authority, days)
        for extension in (
            x509.ExtendedKeyUsage(uses),
            x509.AuthorityKeyIdentifier.from_issuer_subject_key_identifier(signer_id),
            x509.SubjectAlternativeName(names),
        ):
            builder = builder.add_extension(extension, critical=False)
        made = builder.sign(signer, hashes.SHA256())
        _write(Path(directory, f"{name}.pem"), made.public_bytes(PEM), 0o644)
    except OSError as error:
        raise InputOutputError(f"{error.filename or directory}: {error.strerror}") from None


def hosts(directory: str, name: str) -> str:
    """The hosts in NAME.pem, separated by commas."""
    try:
        found = x509.load_pem_x509_certificate(Path(directory, f"{name}.pem").read_bytes())
        names = found.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except (OSError, ValueError, x509.ExtensionNotFound):
        return ""
    texts = (str(one.value) for one in names if isinstance(one, x509.DNSName | x509.IPAddress))
    return ",".join(text for text in texts if text not in (name, NODE_NAME))


def _host(name: str, host: str) -> x509.GeneralName:
    if not re.fullmatch(r"(\*\.)?[A-Za-z0-9.:_-]{1,253}", host):
        raise InvalidArgumentError(f"{name}: its host names are not allowed")
    try:
        return x509.IPAddress(ipaddress.ip_address(host))
    except ValueError:
        return x509.DNSName(host)


def _authority(directory: Path) -> tuple[x509.Certificate, Any]:
    file, key_file = directory / "authority.pem", directory / "authority.key"
    if not file.exists():
        key = _key(key_file)
        builder = _builder(f"dkv authority {secrets.token_hex(4)}", key, None, AUTHORITY_DAYS)
        _write(file, builder.sign(key, hashes.SHA256()).public_bytes(PEM), 0o644)
    try:
        found = x509.load_pem_x509_certificate(file.read_bytes())
    except ValueError:
        raise InvalidArgumentError(f"{file}: contains no certificate") from None
    if found.not_valid_after_utc < datetime.now(timezone.utc):
        raise InvalidArgumentError(
            f"{file}: this authority has expired: make a new one, in a new directory"
        )
    if not key_file.exists():
        raise InvalidArgumentError(
            f"{key_file}: is missing: only the directory with this file can make more certificates"
        )
    return found, _key(key_file)


def _builder(
    name: str, key: Any, issuer: x509.Certificate | None, days: int
) -> x509.CertificateBuilder:
    """What all certificates have. One without an `issuer` is an authority."""
    subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)])
    now, is_authority = datetime.now(timezone.utc), issuer is None
    end = now + timedelta(days)
    usage = x509.KeyUsage(
        digital_signature=not is_authority,
        key_cert_sign=is_authority,
        crl_sign=is_authority,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        encipher_only=False,
        decipher_only=False,
    )
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer.subject if issuer else subject)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - timedelta(1))  # clocks may differ
        .not_valid_after(min(end, issuer.not_valid_after_utc) if issuer else end)
        .add_extension(x509.BasicConstraints(is_authority, None), critical=True)
        .add_extension(usage, critical=True)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
    )


def _key(file: Path) -> Any:
    """Loads a private key, or makes one."""
    if not file.exists():
        form = serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
        _write(file, ec.generate_private_key(ec.SECP256R1()).private_bytes(PEM, *form), 0o600)
    try:
        return serialization.load_pem_private_key(file.read_bytes(), None)
    except (ValueError, TypeError):
        raise InvalidArgumentError(f"{file}: contains no private key") from None


def _write(file: Path, content: bytes, mode: int) -> None:
    unfinished = file.with_name(f"{file.name}.new")
    unfinished.touch(mode)
    with unfinished.open("wb") as opened:
        opened.write(content)
        opened.flush()
        os.fsync(opened.fileno())
    unfinished.replace(file)
