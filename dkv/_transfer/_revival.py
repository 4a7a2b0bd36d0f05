"""Gives a new life to keys that have expired since their backup, for the option --ttl."""

from dkv._transfer._exports import Record
from dkv._transfer._parts import EXPIRING_HASH, Parts, items_in


def revived(whole: Record, now_ms: int, ttl_ms: int) -> Record:
    """Takes a key that was alive in its backup. A hash also gets its expired fields back."""
    if not (ttl_ms and 0 < whole.vanishes_ms <= now_ms):
        return whole

    def renewed(end_ms: int) -> int:
        return now_ms + ttl_ms if 0 < end_ms <= now_ms else end_ms

    if whole.type == EXPIRING_HASH and whole.parts:
        fields = (field for part in whole.parts for field in items_in(EXPIRING_HASH, part))
        living = ((name, value, renewed(end_ms)) for name, value, end_ms in fields)
        whole = whole._replace(parts=Parts.of(EXPIRING_HASH, living))
    return whole._replace(expires_ms=renewed(whole.expires_ms))
