"""Finds out whether dkv-node can run on a machine, and at which address and ports."""

import contextlib
import ipaddress
import re
import socket
from dataclasses import dataclass
from pathlib import Path

from dkv._cluster.ssh import Shell, assignments
from dkv.errors import InvalidArgumentError, PreconditionError

BASE = ".local/state/dkv/nodes"  # below the home directory

_PROCESSORS = {62: "x86_64", 183: "aarch64"}
"""By their numbers in the head of an executable."""

_SURVEY = """
uname -s; uname -m; echo "$1"; echo "$HOME"
cat /proc/net/fib_trie 2>/dev/null | grep -B1 'host LOCAL' || :
sed 's/^/ipv6 /' /proc/net/if_inet6 2>/dev/null || :
case $base in /*) ;; *) base=$HOME/$base ;; esac
cat "$base"/*/*/ports 2>/dev/null || :
"""
LISTENING = "cat /proc/net/tcp /proc/net/tcp6 2>/dev/null | grep ' 0A ' || :"


def parse(machine: object) -> tuple[str, str]:
    """What ssh gets, and the address for nodes and clients if the user has named one.

    >>> parse("admin@db3=10.0.0.3"), parse("db1")
    (('admin@db3', '10.0.0.3'), ('db1', ''))
    """
    form = (
        r"([^\s=,\0]+)(?:=(?:([A-Za-z0-9._-]+)|\[?([0-9A-Fa-f]*:[0-9A-Fa-f]*:[0-9A-Fa-f:.]*)]?))?"
    )
    found = re.fullmatch(form, machine) if isinstance(machine, str) else None
    if not found:
        raise InvalidArgumentError(
            f"{machine!r} is no machine: write what ssh takes, such as 'db1' or 'admin@db1', and "
            "perhaps the address for its nodes, without a port: 'db1=10.0.0.1'"
        )
    return found[1], found[2] or found[3] or ""


def base(remote_directory: str) -> str:
    """Where a machine keeps nodes without systemd. A relative path starts from home."""
    return re.sub("^~(/|$)", "./", remote_directory) or BASE


def ports_in(output: str) -> set[int]:
    """The ports in the output of `LISTENING`."""
    return {int(port, 16) for port in re.findall(r"(?m)^ *\d+: \w+:(\w{4}) ", output)}


def is_loopback(host: str) -> bool:
    with contextlib.suppress(ValueError):
        return ipaddress.ip_address(host).is_loopback
    return host == "localhost"


@dataclass
class Survey:
    """What a machine has said about itself."""

    home: str
    address: str
    """Where this computer probably reaches it."""

    own: set[str]
    """Its IP addresses."""

    used_ports: set[int]
    """Also those of other clusters' nodes that are down."""

    def bound_for(self, host: str) -> str:
        """What a node at `host` binds instead: it may be behind NAT, or a name for 127.0.1.1."""
        if host in self.own:
            return ""
        if ":" in host:
            return "" if self.own.intersection(_resolved(host)) else "::"
        has_ipv6 = any(":" in one for one in self.own)
        return "::" if has_ipv6 and any(":" in one for one in _resolved(host)) else "0.0.0.0"


def survey(shell: Shell, program: Path, base: str) -> Survey:
    """Changes nothing there. Raises `PreconditionError` if `program` is for another system."""
    output = shell.run(assignments(base=base) + _SURVEY + LISTENING)
    system, processor, connection, home, rest = output.split("\n", 4)
    with program.open("rb") as file:
        head = file.read(20)
    built_for = _PROCESSORS.get(head[18]) if head.startswith(b"\x7fELF") else None
    if system != "Linux":
        raise PreconditionError(f"machine {shell.destination} runs {system}; dkv-node needs Linux")
    if built_for not in (None, processor):
        raise PreconditionError(
            f"machine {shell.destination} has the processor {processor}, but {program} is built "
            f"for {built_for}: name the wheel for {processor}, with `dkv deploy --wheel` or wheel="
        )
    reached = "".join(connection.split()[2:3]).removeprefix("::ffff:")
    own = {reached, *re.findall(r"\|-- (\S+)", rest)}
    for digits in re.findall(r"(?m)^ipv6 (\w{32}) ", rest):
        own.add(str(ipaddress.IPv6Address(int(digits, 16))))
    reserved = {int(port) for port in re.findall(r"(?m)^port (\d+)$", rest)}
    return Survey(home, _address(shell.host_name(), reached), own, ports_in(rest) | reserved)


def _address(name: str, reached: str) -> str:
    """Chooses between the `name` that ssh has used, and the address that it has `reached`.

    The result is an IP address, because the other machines may not know the name. Behind NAT, only
    the name leads to the machine. With a tunnel or a jump host, only the other address does.
    """
    found = _resolved(name)
    if reached in found or (reached and all(map(is_loopback, found))):
        return reached
    return min(found, key=lambda one: ":" in one, default=name)


def _resolved(name: str) -> list[str]:
    """The IP addresses of `name`, as far as this computer knows them."""
    try:
        return [str(one[4][0]) for one in socket.getaddrinfo(name, None, type=socket.SOCK_STREAM)]
    except (OSError, UnicodeError):
        return []
