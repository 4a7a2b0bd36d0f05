"""Commands that only the client port runs, such as PING, FLUSHDB, EVALSHA and FCALL.

Each node has its own script cache, while a client uses any node. So SCRIPT goes to all nodes, and
EVALSHA tries the others after NOSCRIPT. A client also remembers its own scripts, and sends their
EVALSHA as EVAL, which works even after all nodes have restarted.
"""

import contextlib
import hashlib
from collections import OrderedDict
from collections.abc import AsyncIterator
from typing import Any

from dkv._client.calls import Level
from dkv._client.client_port import members_with_port
from dkv._client.port import levels_of
from dkv._timeout import Seconds
from dkv.errors import Error, TimeoutError, UnavailableError

SCRIPTS_MAX = 256
"""A client remembers those that it has used last."""

_BY_SOURCE = {b"EVALSHA": b"EVAL", b"EVALSHA_RO": b"EVAL_RO"}
_SWEEPS = (b"DBSIZE", b"FLUSHALL", b"FLUSHDB", b"KEYS")

READS = frozenset(
    b"COMMAND DBSIZE ECHO EVALSHA_RO FCALL_RO INFO KEYS PING RANDOMKEY SCAN TIME".split()
)
WRITING_SCRIPTS = frozenset((b"EVAL", b"EVALSHA", b"FCALL"))
NAMES = READS.union(b"EVALSHA FCALL FLUSHALL FLUSHDB FUNCTION PUBLISH SCRIPT".split())
"""None of them changes the state of its connection, which later calls will use."""


class Scripts:
    """The scripts that a client has loaded or run."""

    def __init__(self) -> None:
        self.sources: OrderedDict[bytes, bytes] = OrderedDict()

    def resolve(self, command: list[bytes]) -> bytes:
        """Notes the command's script, or turns its EVALSHA into EVAL. Returns its name."""
        name = command[0].upper()
        if len(command) < 2:
            return name
        if name in _BY_SOURCE and (source := self.sources.get(command[1].lower())) is not None:
            self._remember(source)
            command[:2] = _BY_SOURCE[name], source
            return command[0]
        if name in (b"EVAL", b"EVAL_RO"):
            self._remember(command[1])
        elif name == b"SCRIPT" and command[1].upper() == b"LOAD":
            self._remember(command[-1])
        elif name == b"SCRIPT" and command[1].upper() == b"FLUSH":
            self.sources.clear()
        return name

    def _remember(self, source: bytes) -> None:
        sha = hashlib.sha1(source, usedforsecurity=False).hexdigest().encode()
        self.sources[sha] = source
        with contextlib.suppress(KeyError):  # another thread has flushed them
            self.sources.move_to_end(sha)
            if len(self.sources) > SCRIPTS_MAX:
                self.sources.popitem(last=False)


def lacks_script(reply: object) -> bool:
    """Whether an EVALSHA has not run, because its node does not know the script."""
    return isinstance(reply, Error) and reply.message.startswith("NOSCRIPT No matching script")


async def run(
    client: Any, command: list[bytes], write: Level | None, timeout: Seconds | None
) -> Any:
    """The reply to one of `NAMES`, which may be an error."""
    name, levels = command[0].upper(), levels_of(client, write)

    async def ask(node: str | None = None) -> Any:
        may_repeat = name in READS or name == b"SCRIPT"
        (reply,) = await client._port.run(
            [command],
            levels,
            timeout,
            may_repeat=may_repeat,
            is_atomic=True,
            sweeps=name in _SWEEPS,
            is_brief=name in (b"EVALSHA_RO", b"FCALL_RO"),
            node=node,
        )
        return reply

    async def ask_each() -> AsyncIterator[Any]:
        for member in members_with_port(client):
            with contextlib.suppress(UnavailableError, TimeoutError):  # nothing was sent
                yield await ask(member.id)

    reply = await ask()
    if name == b"SCRIPT" and not isinstance(reply, Error):
        others = [one async for one in ask_each() if not isinstance(one, Error)]
        if command[1].upper() == b"EXISTS":
            own = [int(sha.lower() in client._scripts.sources) for sha in command[2:]]
            return list(map(max, own, reply, *others))
    elif name in _BY_SOURCE and lacks_script(reply):
        async for other in ask_each():
            if not lacks_script(other):
                return other
    return reply
