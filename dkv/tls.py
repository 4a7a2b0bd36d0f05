"""The files with which clients and nodes encrypt their connections and authenticate each other.

`dkv certificates` makes a directory with all of them:

    authority.pem, authority.key    the authority; its key only makes more certificates
    n1.pem, n1.key                  the certificate of the node n1 and its private key
    client.pem, client.key          those of clients

A client needs client.pem, client.key and authority.pem, a node n1.pem, n1.key and authority.pem.
"""

import hashlib
import os
import re
import secrets
from collections.abc import Collection, Iterable, Mapping
from pathlib import Path
from typing import BinaryIO, TypeAlias

from dkv import running
from dkv.errors import InvalidArgumentError

PathText: TypeAlias = str | os.PathLike[str]
Tls: TypeAlias = PathText | Mapping[str, PathText]
"""A directory of `dkv certificates`, the CA's file, or the files "certificate", "key" and
"authority"."""

Files: TypeAlias = tuple[str | None, str | None, str | None]
"""Certificate, key and authority, as dkv._net takes them. All None: no encryption."""

CLIENT = "client"
AUTHORITY = "authority"
VALID_DAYS = 1825
VALID_DAYS_MAX = 3650


def files(tls: Tls | None, seeds: str) -> Files:
    """The files for a client that connects to `seeds`.

    Without `tls`, these are the files in the directory that the environment variable DKV_TLS names,
    or else those of the cluster with these addresses that `dkv up --tls` runs on this machine. If
    `tls` is "", the client uses no encryption, whatever the environment says.
    """
    if tls is None:
        tls = os.environ.get("DKV_TLS") or running.tls_of(seeds)
    if tls is None or tls == "":
        return None, None, None
    if not isinstance(tls, Mapping):
        path = Path(tls)
        if not path.is_dir() and (path.exists() or path.suffix in (".pem", ".crt")):
            return None, None, str(path)
        names = (f"{CLIENT}.pem", f"{CLIENT}.key", f"{AUTHORITY}.pem")
        certificate, key, authority = (str(path / name) for name in names)
        if not Path(certificate).exists() and Path(authority).exists():
            return None, None, authority  # a user with a password needs no certificate
        return certificate, key, authority
    if not {"authority"} <= set(tls) <= {"certificate", "key", "authority"}:
        raise InvalidArgumentError(
            "tls must be a directory that `dkv certificates` has made, the CA's file, or name "
            f"the files certificate, key and authority, not {', '.join(tls) or 'nothing'}"
        )
    if ("certificate" in tls) != ("key" in tls):
        raise InvalidArgumentError("tls needs both files, certificate and key, or neither")
    given = {name: os.fspath(file) for name, file in tls.items()}
    return given.get("certificate"), given.get("key"), given["authority"]


def login(user: str | None = None, password: str | None = None) -> tuple[str | None, str | None]:
    """Name and password. None if `user` is "".

    By default those in DKV_USER and DKV_PASSWORD, or in the file that DKV_PASSWORD_FILE names.
    """
    if user is None and password is None:
        return os.environ.get("DKV_USER") or None, os.environ.get(
            "DKV_PASSWORD"
        ) or _file_password()
    return (None, None) if user == "" and password is None else (user, password)


def _file_password() -> str | None:
    path = os.environ.get("DKV_PASSWORD_FILE")
    if not path:
        return None
    try:
        with Path(path).open("rb") as file:
            password = read_password(file)
    except OSError as error:
        raise InvalidArgumentError(f"DKV_PASSWORD_FILE: {path}: {error.strerror}") from None
    if not password:
        raise InvalidArgumentError(f"DKV_PASSWORD_FILE: the first line of {path} is empty")
    return password


def read_password(file: BinaryIO) -> str:
    """The first line of a file, without its end."""
    return file.readline(1024).decode(errors="replace").rstrip("\r\n")


def stored_password(password: str) -> str:
    """What the configuration of a node contains instead of the password.

    >>> stored_password("secret").startswith("scrypt:32768:8:1:")
    True
    """
    if not re.fullmatch("[ -~]{1,256}", password):
        raise InvalidArgumentError("a password has 1 to 256 printable ASCII characters")
    return _hash(password, secrets.token_bytes(16))


def _is_hash_of(stored: str, password: str) -> bool:
    salt = re.fullmatch("scrypt:[0-9:]+:([0-9a-f]{32}):[0-9a-f]+", stored)
    return salt is not None and _hash(password, bytes.fromhex(salt[1])) == stored


def _hash(password: str, salt: bytes) -> str:
    n, r, p = 32768, 8, 1
    key = hashlib.scrypt(password.encode(), salt=salt, n=n, r=r, p=p, maxmem=1 << 26, dklen=32)
    return f"scrypt:{n}:{r}:{p}:{salt.hex()}:{key.hex()}"


def hosts(directory: PathText, node: str) -> list[str]:
    """The host names and IP addresses in the certificate of `node`; empty if it has none yet."""
    from dkv import _net

    found = _net.certificate_hosts(str(directory), node)
    return found.split(",") if found else []


def issue(
    directory: PathText,
    nodes: Mapping[str, Iterable[str]],
    clients: Collection[str] = (CLIENT,),
    valid_days: int = VALID_DAYS,
) -> None:
    """Makes certificates in `directory`, and an authority if there is none.

    `nodes` maps ids to host names and IP addresses. dkv does not need these; other clients
    compare them with the address. A certificate that exists already is replaced. Its key stays, and
    so do its hosts if none are given.

    Raises `InvalidArgumentError` for a wrong name, and if the authority has expired or its key is
    missing; `InputOutputError` if a file cannot be written.
    """
    from dkv import _net

    for name in (*nodes, *clients):
        if not re.fullmatch("[A-Za-z0-9._-]{1,64}", name) or name == AUTHORITY:
            raise InvalidArgumentError(
                f"a certificate cannot have the name {name!r}: allowed are 1 to 64 characters of "
                f"A-Z a-z 0-9 . _ - and not {AUTHORITY!r}"
            )
    if both := set(nodes).intersection(clients):
        raise InvalidArgumentError(f"{', '.join(sorted(both))}: a client cannot be named as a node")
    Path(directory).mkdir(mode=0o700, parents=True, exist_ok=True)
    for node, given in nodes.items():
        named = ",".join(given) or ",".join(hosts(directory, node))
        _net.issue_certificate(str(directory), node, named, True, valid_days)
    for client in clients:
        _net.issue_certificate(str(directory), client, None, False, valid_days)
