"""One connection in dkv's own protocol (csrc/net/rpc/native.h). It never waits for its socket."""

import contextlib
import functools
import math
import os
import selectors
import socket
import ssl
import struct
import time
from typing import Any

from dkv import errors
from dkv._client import sockets
from dkv._client.cuts import Cuts
from dkv._client.routes import Dial, Routes
from dkv._portable.arguments import error_of, is_address
from dkv._portable.tables import C

SESSION = "KV/Session"
NO_GRPC = (
    "this wheel of dkv has no gRPC, so nodes need a client port (`plain`); if they have one, "
    "connect to that"
)

_BEGIN = b"\xd4dkv\1"
_TLS_RECORDS = (b"\x15", b"\x16")
_OTHER_AUTHORITY = (7, 18, 19, 20, 21)  # codes of OpenSSL
_CHUNK = 1 << 18


def failure(error: Exception) -> errors.Error:
    """The error for something that a `Link` has raised."""
    if isinstance(error, errors.Error):
        return error
    if isinstance(error, ssl.SSLCertVerificationError):
        is_foreign = error.verify_code in _OTHER_AUTHORITY
        why = (
            "was issued by another authority"
            if is_foreign
            else f"is refused: {error.verify_message}"
        )
        return errors.UnauthenticatedError(f"its certificate {why}")
    if isinstance(error, socket.gaierror):
        return errors.UnavailableError("the host name cannot be resolved")
    if isinstance(error, ConnectionError) and not isinstance(error, ConnectionRefusedError):
        return errors.UnavailableError("connection closed")
    if isinstance(error, ValueError):
        return errors.ProtocolError(str(error))
    text = getattr(error, "strerror", None) or str(error)
    return errors.UnavailableError(text[:1].lower() + text[1:])


class Link:
    """Its methods raise `OSError`, `ValueError` or `dkv.Error`; then it must be closed."""

    # The finalizer needs these two even if Ctrl-C has interrupted `__init__`.
    socket: Any = None
    race: Dial | None = None
    """Takes the place of `socket` until that is connected."""

    def __init__(
        self,
        routes: Routes,
        cuts: Cuts,
        node: str,
        address: str,
        method: str,
        login: bytes,
        tls: Any,
        timeout_ms: int,
    ) -> None:
        self.address, self.method, self.pid = address, method, os.getpid()
        self.is_open = self.takes_more_calls = False
        self.heard = 0.0
        """When the node has last sent something."""
        self.owes_since = 0.0
        self.pinged = self.signed = 0.0
        """When the node was last asked for a sign of life, and when it last gave one."""
        self.ails = False
        """That sign said that the node is cut off or slow."""
        """When the first request after that has left; 0: none has."""
        self.last_id = 0
        self._is_seed = method == "KV/Map"
        path = f"/dkv.v1.{method}".encode()
        self._hello = _BEGIN + struct.pack("<BHI", len(path), len(login), timeout_ms) + path + login
        self._context, self._name, self._may_move = tls, sockets.NODE_NAME, True
        self._routes, self._node = routes, node
        self._is_cut = functools.partial(cuts.holds, node)
        self.renews = math.inf
        """See `Dial.renews`."""
        self._host = self._dial(address).host

    def close(self) -> None:
        """In the child of a fork, the parent's connection stays."""
        if self.race:
            self.race.close()
        if self.socket:
            self.socket.close()

    __del__ = close

    def _dial(self, address: str) -> Dial:
        self._dialled = address
        self.close()
        self._is_secure = self._speaks_tls = False
        self._in, self._out = bytearray(), bytearray()
        self.race = Dial(self._routes, self._node, address, is_session=self.method == SESSION)
        return self.race

    @property
    def has_output(self) -> bool:
        """Whether it waits until the socket can be written."""
        return bool(self._out or self.race)

    @property
    def events(self) -> int:
        """Those of `selectors` for which it waits."""
        writes = self.race or (self._out and not self._is_cut(writes=True))
        return (0 if self._is_deaf else selectors.EVENT_READ) | selectors.EVENT_WRITE * bool(writes)

    @property
    def _is_deaf(self) -> bool:
        return self.is_open and self._is_cut(writes=False)

    def send(self, message: bytes) -> None:
        """Sends a frame, as far as the socket takes it."""
        self.owes_since = self.owes_since or time.monotonic()
        self._write(struct.pack("<I", len(message)) + message)

    def _write(self, data: bytes) -> None:
        if self._context:
            if data:
                self._tls.write(data)
            data = self._encrypted.read()
        self._out += data
        # If the node has closed the connection, `advance` finds that after its last frames.
        with contextlib.suppress(BlockingIOError, BrokenPipeError, ConnectionResetError):
            while self._out and not self._is_cut(writes=True):
                del self._out[: self.socket.send(self._out[:_CHUNK])]

    def advance(self) -> bytes | None:
        """Goes on when the socket is ready, and returns the next message. None: there is none yet.

        At the orderly end of a call or session it raises `EOFError`.
        """
        if self.race and (connected := self.race.advance()):
            self.socket, self.renews, self.race = connected, self.race.renews, None
            self._greet()
        while not self.race and (message := self._next_message()) is None:
            if (data := self._receive()) is None:
                self._write(b"")
                return None
            if not data:  # so does the gRPC port of a node without a client port
                is_first = not self.is_open and self._is_seed
                raise errors.UnavailableError("connection closed" + f"; {NO_GRPC}" * is_first)
            self.heard, self.owes_since = time.monotonic(), 0.0
            self._in += self._decrypt(data) if self._context else data
        return None if self.race else message

    def _receive(self) -> bytes | None:
        """None: nothing has arrived."""
        try:
            return None if self._is_deaf else bytes(self.socket.recv(_CHUNK))
        except BlockingIOError:
            return None
        except ConnectionResetError:
            return b""

    def _greet(self) -> None:
        self.heard = time.monotonic()
        if self._context:
            self._received, self._encrypted = ssl.MemoryBIO(), ssl.MemoryBIO()
            self._tls = self._context.wrap_bio(self._received, self._encrypted, False, self._name)
            self._decrypt(b"")
        else:
            self._write(self._hello)

    def _decrypt(self, data: bytes) -> bytes:
        if data and not self._speaks_tls and data[:1] not in _TLS_RECORDS:
            self._move(data.decode("latin-1").rstrip())
            return b""
        self._speaks_tls |= bool(data)
        self._received.write(data)
        parts = []
        try:
            if not self._is_secure:
                self._tls.do_handshake()
                self._is_secure = True
                self._tls.write(self._hello)
            while part := self._tls.read(_CHUNK):
                parts.append(part)
        except (ssl.SSLWantReadError, ssl.SSLZeroReturnError):
            pass
        except ssl.SSLCertVerificationError as error:
            host = self._host
            if error.verify_code not in sockets.OTHER_NAME:
                raise
            if self._name == host:
                raise errors.UnauthenticatedError(f"its certificate does not name {host}") from None
            self._name = host
            self._dial(self._dialled)
        return b"".join(parts)

    def _move(self, text: str) -> None:
        """Invariant 4 of native.h."""
        elsewhere = text.removeprefix(C["NATIVE_ELSEWHERE"])
        if not self._may_move or elsewhere == text or not is_address(elsewhere):
            raise errors.UnauthenticatedError("it does not encrypt: connect without `tls`")
        self._may_move, self._node = False, ""
        self._dial(elsewhere)

    def _next_message(self) -> bytes | None:
        if not self.is_open:
            if self._in.startswith(b"-ERR this port accepts only encrypted"):
                raise errors.UnauthenticatedError(
                    "it accepts only encrypted connections: pass `tls`, or set DKV_TLS"
                )
            if not _BEGIN.startswith(self._in[: len(_BEGIN)]):
                raise errors.UnavailableError(f"{C['NATIVE_FOREIGN']}; {NO_GRPC}")
            if len(self._in) < 8:
                return None
            self.is_open, self.takes_more_calls = True, self._in[5] == 1
            del self._in[:8]
        if len(self._in) < 4 or len(self._in) < (end := 4 + int.from_bytes(self._in[:3], "little")):
            return None
        is_end, content = self._in[3], bytes(self._in[4:end])
        del self._in[:end]
        if not is_end:
            return content
        if is_end != 1 or len(content) < 4:
            raise ValueError("the node has sent a malformed frame")
        if code := int.from_bytes(content[:4], "little", signed=True):
            raise error_of(code, content[4:].decode(errors="replace"))
        raise EOFError("connection closed")
