"""Combines the options of a backup process with those that its archive has recorded."""

from typing import NamedTuple

from dkv._backup.files import Head, Notes, Recipients

KEEP_S = 7 * 86400.0


class Options(NamedTuple):
    """What the user has asked for. None, or no recipients, leaves the archive's choice as it is."""

    recipients: Recipients
    keep_s: float | None = None
    caches: bool | None = None
    new_caches: bool = True
    """The default of `caches` for a new archive."""

    def notes(self, recorded: Notes, *, may_default: bool) -> Notes:
        """The notes for the next lists. Only with `may_default` is a retention made up."""
        notes = recorded._replace(
            keep_s=self.keep_s or recorded.keep_s or KEEP_S * may_default,
            caches=recorded.caches if self.caches is None else self.caches,
        )
        return notes._replace(revision=recorded.revision + (notes != recorded))


def recorded_notes(heads: list[Head], known: Notes) -> Notes:
    """Merges the last lists of all chains with what this process already knows.

    Two chains can grow at once, so the last chain need not have the latest options.
    """
    notes = [known, *(head.notes for head in heads)]
    return max(reversed(notes), key=lambda one: one.revision)._replace(
        damaged=max(one.damaged for one in notes), checked=max(one.checked for one in notes)
    )
