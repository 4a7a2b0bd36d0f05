r"""Patterns for keys, as Redis has them. They match the same keys as those of base/glob.h.

*       any bytes, also none        [abc]    one of these bytes
?       one byte                    [^a-c]   one byte that is not between these
\*      the byte *
"""

import re
from collections.abc import Callable

_MEMBER = re.compile(rb"(?:\\(.)|([^\]]))(?:-([^\]]))?", re.DOTALL)
_ITEM = re.compile(
    rb"\[(?P<negated>\^?)(?P<members>(?:%s)*)\]?|(?P<wild>[*?])|\\?(?P<byte>.)" % _MEMBER.pattern,
    re.DOTALL,
)


def _set_of(members: bytes, is_negated: bool) -> bytes:
    """The regular expression for the bytes between square brackets."""
    chosen: set[int] = set()
    for escaped, plain, last in _MEMBER.findall(members):
        low, high = sorted((ord(escaped or plain), ord(last or escaped or plain)))
        chosen.update(range(low, high + 1))
    allowed = bytes(byte for byte in range(256) if (byte in chosen) != is_negated)
    return b"[%s]" % re.escape(allowed) if allowed else b"(?!)"


def compile(pattern: bytes) -> tuple[bytes, Callable[[bytes], bool]]:
    """Returns the prefix that all matching keys share, and a test for whole keys.

    The test takes at most len(pattern) × len(key) steps: it looks for the parts between the stars
    one after the other, and never goes back.
    """
    prefix, is_literal = b"", True
    parts: list[list[bytes]] = [[]]  # an expression for each byte
    for item in _ITEM.finditer(pattern):
        is_literal = is_literal and item["byte"] is not None
        if is_literal:
            prefix += item["byte"]
        if item["wild"] == b"*":
            parts.append([])
        elif item["wild"]:
            parts[-1].append(b".")
        elif item["byte"]:
            parts[-1].append(re.escape(item["byte"]))
        else:
            parts[-1].append(_set_of(item["members"], bool(item["negated"])))
    first, *others = (re.compile(b"".join(part), re.DOTALL) for part in parts)
    if not others:
        return prefix, lambda key: first.fullmatch(key) is not None
    last = others.pop()

    def matches(key: bytes) -> bool:
        found = first.match(key)
        for part in others:
            found = found and part.search(key, found.end())
        last_at = len(key) - len(parts[-1])
        return bool(found and found.end() <= last_at and last.match(key, last_at))

    return prefix, matches
