"""The ways to name a cluster: addresses, URLs, or a host and a port."""

import re
from collections.abc import Iterable
from typing import NamedTuple
from urllib.parse import unquote

from dkv import tls
from dkv.errors import InvalidArgumentError

PORTS = {"dkv": 7001, "redis": 6379, "rediss": 6379}
"""The schemes of URLs, each with the port that a URL means if it has none."""

DATABASES = 16

REDIS_USER = "default"
"""The user that Redis clients mean if they have only a password."""

_URL = re.compile(r"(?P<scheme>\w+)://(?:(?P<login>.*)@)?(?P<hosts>[^/?#]*)(?P<rest>.*)", re.DOTALL)

Seeds = str | Iterable[str]
Login = tuple[str | None, str | None]


class Target(NamedTuple):
    """What dkv._net needs to connect."""

    seeds: str
    files: tls.Files
    login: Login


def of_host(seeds: Seeds | None, host: str | None, port: int | None) -> Seeds | None:
    """The address that `host` and `port` name; `seeds` if both are None."""
    if host is None and port is None:
        return seeds
    if seeds is not None:
        raise InvalidArgumentError("name the cluster either by seeds, or by host and port")
    host = "127.0.0.1" if host is None else host
    if "/" in host or host.count(":") == 1:
        raise InvalidArgumentError(
            "host must be only a name or an IP address: pass a URL or host:port as the first "
            "argument"
        )
    if ":" in host and not host.startswith("["):
        host = f"[{host}]"
    return f"{host}:{PORTS['dkv'] if port is None else port}"


def target(
    seeds: Seeds, files: tls.Tls | None = None, user: str | None = None, password: str | None = None
) -> Target:
    """Reads the arguments of `dkv.connect`. No error repeats a URL, which may hold a password."""
    text = _joined(seeds)
    addresses, schemes = [], set()
    for part in re.split(r",\s*(?=\w+://)", text):
        url = _URL.fullmatch(part.strip())
        if not url or url["scheme"] == "etcd":
            addresses.append(part)
            continue
        schemes.add(url["scheme"].lower())
        addresses += _hosts(url)
        name, _, secret = (url["login"] or "").partition(":")
        user = _agreed("users", user, unquote(name))
        password = _agreed("passwords", password, unquote(secret))
        if secret and not user:
            user = REDIS_USER
    joined = ",".join(addresses)
    found = tls.files(files, joined)
    if "rediss" in schemes and not any(found):
        raise InvalidArgumentError("rediss:// needs the certificates: pass tls, or set DKV_TLS")
    return Target(joined, found, tls.login(user, password))


def _joined(seeds: Seeds) -> str:
    listed = [seeds] if isinstance(seeds, str) else seeds
    if not isinstance(listed, Iterable) or isinstance(listed, bytes):
        raise TypeError(f'seeds must be "host:port,host:port" or a list of them, not {seeds!r}')
    listed = list(listed)
    for seed in listed:
        if not isinstance(seed, str):
            raise TypeError(f'each seed must be text, "host:port", not {seed!r}')
    return ",".join(listed)


def _hosts(url: re.Match[str]) -> list[str]:
    port = PORTS.get(url["scheme"].lower())
    if port is None:
        raise InvalidArgumentError(
            "an address must be host:port, or a URL with dkv://, redis://, rediss:// or etcd://, "
            f"not {url['scheme']}://"
        )
    if "?" in url["rest"] or "#" in url["rest"]:
        raise InvalidArgumentError("a URL cannot have options: pass them as arguments")
    if url["rest"] not in ("", "/", "/0"):
        raise InvalidArgumentError(
            "a URL can end only with /0, because dkv has one database: separate keys by prefixes"
        )
    hosts = (host.strip() for host in url["hosts"].split(","))
    return [host if ":" in host.rpartition("]")[2] else f"{host}:{port}" for host in hosts]


def _agreed(what: str, known: str | None, in_url: str) -> str | None:
    if known and in_url and known != in_url:
        raise InvalidArgumentError(f"the URLs and arguments name different {what}")
    return in_url or known
