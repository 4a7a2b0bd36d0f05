"""Tells from a chain's lists which data files hold one key, so that a restore can skip the rest."""

import re
import struct

from dkv import _core
from dkv._backup.chains import Step
from dkv._backup.rounds import Ledger
from dkv._client.addresses import DATABASES


class Trail:
    """Follows the keys of one name, in all databases."""

    def __init__(self, name: bytes) -> None:
        self._name = name
        hashes = [struct.pack("<QQ", *_core.key_hash(name, one)) for one in range(DATABASES)]
        self._hashes = re.compile(b"|".join(map(re.escape, hashes)))
        self._tokens = {one[:8] for one in hashes}
        self._records: dict[bytes, int] = {}
        self._pages: set[int] = set()
        self._state = 0

    def follow(self, step: Step) -> None:
        """Takes the next step."""
        number = step.head.step
        for found in self._hashes.findall(step.entries):
            self._records[found] = number
        if step.page_ids and any(token in step.page_ids for token in self._tokens):
            self._pages.add(number)
        if step.head.state_sha256:
            self._state = number

    def steps(self) -> set[int]:
        """Those with the keys' last records, their pages, and the last state."""
        return {*self._records.values(), *self._pages, self._state}

    def entries(self, ledger: Ledger) -> list[bytes | None]:
        """What a ledger says about the keys."""
        return [ledger.entry(self._name, one) for one in range(DATABASES)]
