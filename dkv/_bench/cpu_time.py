"""The CPU time of processes on this machine, for `dkv.bench`."""

import contextlib
import socket
import time
from collections.abc import Iterable, Sequence
from pathlib import Path


def cpu_seconds(pids: Sequence[int] | None) -> float | None:
    """The CPU time that these processes have used; None if one has ended or `pids` is None."""
    if pids is None:
        return None
    try:
        # Linux's clock_getcpuclockid, which Python lacks. /proc has only hundredths of a second.
        return sum(time.clock_gettime(~pid << 3 | 2) for pid in pids)
    except OSError:
        return None


def local_pids(addresses: Iterable[str]) -> list[int] | None:
    """The processes that listen on these addresses; None if not all are on this machine."""
    ports = set()
    for address in addresses:
        host, _, port = address.rpartition(":")
        if host not in ("127.0.0.1", "localhost", "[::1]", socket.gethostname()):
            return None
        ports.add(int(port))
    found = _listeners(ports)
    return sorted(set(found.values())) if set(found) == ports else None


def _listeners(ports: set[int]) -> dict[int, int]:
    """Maps ports to the processes that listen there, as far as this user may inspect them."""
    listening = "0A"
    port_of: dict[str, int] = {}
    for table in (Path("/proc/net/tcp"), Path("/proc/net/tcp6")):
        for line in table.read_text().splitlines()[1:] if table.exists() else ():
            fields = line.split()
            port = int(fields[1].rpartition(":")[2], 16)
            if fields[3] == listening and port in ports:
                port_of[f"socket:[{fields[9]}]"] = port
    found = {}
    for process in Path("/proc").glob("[0-9]*"):
        links: list[Path] = []
        with contextlib.suppress(OSError):  # the process may end meanwhile, or belong to others
            links = list((process / "fd").iterdir())
        for link in links:
            with contextlib.suppress(OSError):
                port = port_of.get(str(link.readlink()), 0)
                if port:
                    found[port] = int(process.name)
    return found
