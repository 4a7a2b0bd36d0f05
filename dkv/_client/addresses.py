"""The ways to name a cluster: addresses, URLs, or a host and a port."""

import re
import sys
from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING, Any, NamedTuple
from urllib.parse import unquote

from dkv import tls
from dkv.errors import InvalidArgumentError

if TYPE_CHECKING:
    from typing_extensions import TypeIs

    from dkv._redirect import AnyCluster
    from dkv.cluster import Cluster

PORTS = {"dkv": 7001, "redis": 6379, "rediss": 6379}
"""The schemes of URLs, each with the port that a URL means if it has none."""

DATABASES = 16

SEEDS_MAX = 16
"""The addresses that a client or a new node gets."""

REDIS_USER = "default"
"""The user that Redis clients mean if they have only a password."""

_URL = re.compile(
    r"(?P<scheme>\w+)://(?:(?P<login>.*)@)?(?P<hosts>[^/?#]*)(?P<rest>[^?]*)(?P<query>.*)",
    re.DOTALL,
)
_OPTION = re.compile("(write|read)=(one|quorum|all)|max_value=[0-9.]+([KMkm]i?[Bb])?")

Seeds = str | Iterable[str]
Login = tuple[str | None, str | None]


class Target(NamedTuple):
    """What dkv._net needs to connect."""

    seeds: str
    files: tls.Files
    login: Login
    database: int


def is_cluster(seeds: object) -> "TypeIs[Cluster]":
    """Whether it is a `dkv.Cluster`. Programs that have none need not import its module."""
    return isinstance(seeds, getattr(sys.modules.get("dkv.cluster"), "Cluster", ()))


def belong_to(cluster: "AnyCluster", seeds: str) -> bool:
    """Whether these addresses, or this URL, name only nodes of `cluster`."""
    named = re.sub(r"^\w+://(.*@)?|[/?].*|\s", "", seeds).replace("localhost:", "127.0.0.1:")
    return set(named.split(",")) <= set(cluster.addresses.values())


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
    seeds: Seeds,
    files: tls.Tls | None = None,
    user: str | None = None,
    password: str | None = None,
    database: int | None = None,
) -> Target:
    """Reads the arguments of `dkv.connect`. No error repeats a URL, which may hold a password."""
    text = joined(seeds)
    addresses, schemes = [], set()
    for part, url in _parts(text):
        if not url:
            addresses.append(part)
            continue
        schemes.add(url["scheme"].lower())
        addresses += _hosts(url)
    user, password = login_of(text, user, password)
    listed = ",".join(addresses)
    found = tls.files(files, listed)
    if "rediss" in schemes and not any(found):
        raise InvalidArgumentError("rediss:// needs the certificates: pass tls, or set DKV_TLS")
    return Target(listed, found, tls.login(user, password), database_of(text, database) or 0)


def login_of(seeds: str, user: str | None, password: str | None) -> Login:
    """The user and the password that the URLs or the arguments name."""
    for _, url in _parts(seeds):
        if url:
            name, _, secret = (url["login"] or "").partition(":")
            user = _agreed("users", user, unquote(name))
            password = _agreed("passwords", password, unquote(secret))
            if secret and not user:
                user = REDIS_USER
    return user, password


def database_of(seeds: str, given: int | None = None) -> int | None:
    """The database that the URLs or `given` name; None if they name none."""
    if isinstance(given, bool) or not (given is None or hasattr(given, "__index__")):
        raise TypeError(f"database must be a whole number, not {given!r}")
    named = set() if given is None else {int(given)}
    for _, url in _parts(seeds):
        if url and url["rest"] not in ("", "/"):
            if not re.fullmatch("/[0-9]{1,9}", url["rest"]):
                raise InvalidArgumentError("a URL can end only with a database, such as /1")
            named.add(int(url["rest"][1:]))
    if len(named) > 1:
        raise InvalidArgumentError("the URLs and arguments name different databases")
    for number in named:
        if not 0 <= number < DATABASES:
            raise InvalidArgumentError(f"the database must be 0 to {DATABASES - 1}, not {number}")
    return named.pop() if named else None


def options_of(seeds: str, **given: Any) -> dict[str, Any]:
    """The options in the URLs. Those that are `given`, and not None, take precedence."""
    options: dict[str, Any] = {}
    for _, url in _parts(seeds):
        for option in filter(None, url["query"][1:].split("&") if url else ()):
            if not _OPTION.fullmatch(option):
                raise InvalidArgumentError(
                    "a URL can have only the options write and read (one, quorum or all) and "
                    "max_value (a size such as 64MiB): pass others as arguments"
                )
            name, _, value = option.partition("=")
            if options.setdefault(name, value) != value:
                raise InvalidArgumentError(f"the URLs have different values for {name}")
    return options | {name: value for name, value in given.items() if value is not None}


def without_database(seeds: str) -> str:
    """The same addresses, for any database."""
    return ",".join(
        part.strip()[: url.start("rest")] + url["query"] if url else part
        for part, url in _parts(seeds)
    )


def _parts(seeds: str) -> Iterator[tuple[str, re.Match[str] | None]]:
    """Each URL of nodes with its parts, and the other addresses."""
    for part in re.split(r",\s*(?=\w+://)", seeds):
        url = _URL.fullmatch(part.strip())
        yield part, url if url and url["scheme"] != "etcd" else None


def joined(seeds: Seeds) -> str:
    """The seeds as one text."""
    if is_cluster(seeds):  # it yields the ids of its nodes
        raise TypeError("a Cluster is no list of addresses: dkv.connect(cluster) makes its client")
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
    hosts = (host.strip() for host in url["hosts"].split(","))
    return [host if ":" in host.rpartition("]")[2] else f"{host}:{port}" for host in hosts]


def _agreed(what: str, known: str | None, in_url: str) -> str | None:
    if known and in_url and known != in_url:
        raise InvalidArgumentError(f"the URLs and arguments name different {what}")
    return in_url or known
