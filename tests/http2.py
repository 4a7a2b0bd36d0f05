"""As much of HTTP/2 as the tests need to behave worse than any gRPC library."""

import socket
import struct

DATA, HEADERS, RST_STREAM, SETTINGS, WINDOW_UPDATE, CONTINUATION = 0, 1, 3, 4, 8, 9
CANCEL = 8
ACK = 1
END_HEADERS = 4
INITIAL_WINDOW_SIZE = 4
WINDOW_MAX = 2**31 - 1
PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
FRAME_BYTES = 16_384  # the longest that every server accepts


def frame(kind: int, flags: int, stream: int, payload: bytes) -> bytes:
    return struct.pack(">I", len(payload))[1:] + struct.pack(">BBI", kind, flags, stream) + payload


def _length(number: int) -> bytes:
    """A length as HPACK encodes it, with a prefix of 7 bits."""
    if number < 127:
        return bytes([number])
    rest, encoded = number - 127, bytearray([127])
    while rest >= 128:
        encoded.append(rest % 128 + 128)
        rest //= 128
    return bytes([*encoded, rest])


def field(name: bytes, value: bytes) -> bytes:
    """A literal field that is not indexed."""
    return b"\0" + _length(len(name)) + name + _length(len(value)) + value


def call_header(path: str, more: bytes = b"") -> bytes:
    """The fields that open a call, with `more` as an additional one."""
    fields = {
        b":method": b"POST",
        b":scheme": b"http",
        b":path": path.encode(),
        b":authority": b"test",
        b"te": b"trailers",
        b"content-type": b"application/grpc",
    }
    if more:
        fields[b"more"] = more
    return b"".join(field(name, value) for name, value in fields.items())


def message(serialized: bytes) -> bytes:
    """A gRPC message: a protobuf message with its prefix."""
    return b"\0" + struct.pack(">I", len(serialized)) + serialized


def get_request(key: bytes) -> bytes:
    """A serialised GetRequest; `key` has less than 128 bytes."""
    return b"\x0a" + bytes([len(key)]) + key


def get_batch(key: bytes, number: int) -> bytes:
    """A serialised RequestBatch with `number` gets."""
    batch = b""
    for i in range(number):
        get = get_request(key)
        request = b"\x09" + struct.pack("<Q", i + 1) + b"\x12" + bytes([len(get)]) + get
        batch += b"\x0a" + bytes([len(request)]) + request
    return batch


class Connection:
    """A connection that opens calls, and reads only in `confirm_settings` and `await_reset`.

    The server may send `window` bytes in reply to each call: with 0, replies wait in their calls,
    otherwise also in the connection.
    """

    def __init__(self, address: str, window: int = 0) -> None:
        host, port = address.split(":")
        self._socket = socket.create_connection((host, int(port)))
        self._stream = -1
        settings = frame(SETTINGS, 0, 0, struct.pack(">HI", INITIAL_WINDOW_SIZE, window))
        self._socket.sendall(PREFACE + settings)
        if window:
            self._socket.sendall(frame(WINDOW_UPDATE, 0, 0, struct.pack(">I", WINDOW_MAX - 65_535)))

    def call(self, path: str, request: bytes | None, *, more: bytes = b"") -> None:
        """Opens a call, with `more` as an additional header; None: sends no request."""
        self._stream += 2
        sent = frame(HEADERS, END_HEADERS, self._stream, call_header(path, more))
        if request is not None:
            sent += frame(DATA, 0, self._stream, message(request))
        self._socket.sendall(sent)

    def _skip_to(self, wanted: int) -> None:
        """Reads up to the end of a frame of this kind."""
        kind = None
        while kind != wanted:
            head = self._socket.recv(9, socket.MSG_WAITALL)
            if len(head) < 9:
                raise ConnectionError("the server has closed the connection")
            kind = head[3]
            if length := int.from_bytes(head[:3], "big"):
                self._socket.recv(length, socket.MSG_WAITALL)

    def confirm_settings(self) -> None:
        """Some limits of gRPC hold only before this, and others only afterwards."""
        self._skip_to(SETTINGS)
        self._socket.sendall(frame(SETTINGS, ACK, 0, b""))

    def await_reset(self) -> None:
        """Returns when the server has ended a call with RST_STREAM."""
        self._skip_to(RST_STREAM)

    def flood(self, path: str, calls: int, *, cancel: bool) -> bool:
        """Opens calls without requests, all at once. False: the server closed the connection."""
        header, frames = call_header(path), []
        for _ in range(calls):
            self._stream += 2
            frames.append(frame(HEADERS, END_HEADERS, self._stream, header))
            if cancel:
                frames.append(frame(RST_STREAM, 0, self._stream, struct.pack(">I", CANCEL)))
        try:
            self._socket.sendall(b"".join(frames))
        except ConnectionError:
            return False
        return True

    def send_without_end(self, header: bytes) -> bool:
        """Opens a call with an incomplete header. False: the server closed the connection."""
        self._stream += 2
        kind = HEADERS
        try:
            for start in range(0, len(header), FRAME_BYTES):
                part = header[start : start + FRAME_BYTES]
                self._socket.sendall(frame(kind, 0, self._stream, part))
                kind = CONTINUATION
        except ConnectionError:
            return False
        return True

    def close(self) -> None:
        self._socket.close()
