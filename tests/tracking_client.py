"""A Redis client that shows the notices of client tracking."""

import socket

from processes import PATIENCE_S, wait_until

ALL = None
"""Stands for the notice that outdates all keys."""


class Push(list):
    pass


class Client:
    """Sends commands with " ; " between them, and keeps the keys of all notices in `outdated`."""

    def __init__(self, address, first="HELLO 3 ; CLIENT TRACKING ON"):
        host, port = address.split(":")
        with socket.create_connection((host, int(port)), PATIENCE_S) as raw:
            self.file = raw.makefile("rwb")
        self.outdated = set()
        self.first = self(first)

    def read(self):
        line = self.file.readline().decode()
        kind, text = line[0], line[1:-2]
        if kind == "_" or line == "$-1\r\n":
            return None
        if kind in "$=":
            return self.file.read(int(text) + 2)[:-2].decode()
        if kind not in "*~%>":
            return int(text) if kind == ":" else text
        items = [self.read() for _ in range(int(text) * (1 + (kind == "%")))]
        assert not any(isinstance(item, Push) for item in items), "a notice interrupts an answer"
        return Push(items) if kind == ">" else items

    def send(self, text):
        self.file.write(text.replace(" ; ", "\r\n").encode() + b"\r\n")
        self.file.flush()

    def answer(self):
        while isinstance(found := self.read(), Push):
            assert found[0] == "invalidate"
            self.outdated.update(found[1] or [ALL])
        return found

    def __call__(self, text):
        self.send(text)
        return [self.answer() for _ in text.split(" ; ")]

    def cache(self, text):
        """Repeats the commands until no needless notice follows."""

        def lasts():
            self.outdated.clear()
            self(text)
            return self("PING") and not self.outdated

        wait_until(lasts, "the read causes no notice")

    def expect(self, *keys):
        """Sends nothing meanwhile."""
        missing = set(keys) - self.outdated
        while missing:
            missing.difference_update(self.read()[1] or [ALL])
        self.outdated.clear()
