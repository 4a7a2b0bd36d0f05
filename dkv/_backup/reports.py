"""The results of the calls in `dkv.backup`. Each prints as its command does."""

import shlex
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from typing import Literal

from dkv._backup.counting import CACHE_ADVICE
from dkv._backup.history import History, as_time, time_text, with_age
from dkv._backup.state import DEFAULTS
from dkv._transfer._rows import shown
from dkv._views import display

NAMED = 10


def _table(rows: list[tuple[str, object]]) -> str:
    width = max(len(name) for name, _ in rows)
    texts = ((name, f"{value:,}" if isinstance(value, int) else value) for name, value in rows)
    return "\n".join(f"{name:{width}}  {text}" for name, text in texts)


@dataclass(frozen=True)
class Fall:
    """A sharp fall in the number of keys, as after FLUSHALL."""

    before: datetime
    """The last moment before it began."""

    keys_before: int
    keys_after: int


@dataclass(frozen=True)
class Status:
    """Which moments an archive holds."""

    url: str
    cluster: str
    oldest: datetime | None
    latest: datetime | None
    """Both are None until the first copy is complete."""

    lag: float
    """Seconds since the latest moment, by this machine's clock; infinite without one."""

    keys: int
    """At the latest moment, including expired keys that the nodes had not dropped yet."""

    size: int
    """The approximate number of stored bytes."""

    encrypted: bool
    falls: tuple[Fall, ...]
    keep: timedelta | None = None
    """The recorded retention. Archives of dkv 0.5.0 have none."""

    damaged_since: datetime | None = None
    """Set if files are lost: from this moment until `oldest`, only some can be restored."""

    caches: bool = True
    """Whether the keys of caches are saved."""

    mostly_caches: bool = False
    """Whether they are saved, and fill most of the archive."""

    def __str__(self) -> str:
        return self._text("", None)

    def _text(self, cluster_option: str, identity: str | None) -> str:
        """The arguments complete the commands that it suggests."""
        rows: list[tuple[str, object]] = [("archive", self.url), ("cluster", self.cluster)]
        if self.latest and self.oldest:
            rows += [("oldest moment", with_age(self.oldest))]
            rows += [("latest moment", with_age(self.latest)), ("keys", self.keys)]
        else:
            rows += [("latest moment", "none: the first copy is incomplete")]
        if self.damaged_since:
            since = time_text(self.damaged_since)
            rows += [("earlier moments", f"since {since}, but some of them have lost files")]
        rows += [("retention", str(self.keep or "not recorded").removesuffix(", 0:00:00"))]
        rows += [("size", display.size(self.size) + ", encrypted" * self.encrypted)]
        if not self.caches:
            rows += [("caches", "left out")]
        if self.mostly_caches:
            rows += [("advice", CACHE_ADVICE)]
        options = cluster_option + f" --identity {shlex.quote(identity or 'FILE')}" * self.encrypted
        return _table(rows) + "".join(
            f"\n\nThe number of keys fell from {one.keys_before:,} to {one.keys_after:,} after "
            f"{with_age(one.before)}.\nTo undo that:\n  dkv restore {shlex.quote(self.url)} "
            f"--at {time_text(one.before)} --rewind{options}"
            for one in self.falls
        )


@dataclass(frozen=True)
class Verification:
    """A check that has found no damage."""

    time: datetime
    """The moment."""

    keys: int | None
    """The keys that were read. None if, without the secret key, only checksums were checked."""

    def __str__(self) -> str:
        if self.keys is None:
            return (
                f"all checksums up to the moment {with_age(self.time)} are correct; add "
                "--identity FILE to decrypt and check the keys too"
            )
        return f"the moment {with_age(self.time)} is restorable; keys checked: {self.keys:,}"


@dataclass
class Restore:
    """What a restore changes."""

    time: datetime
    """The moment."""

    created: int = 0
    replaced: int = 0
    deleted: int = 0
    expired: int = field(default=0, compare=False)
    """Keys that don't come back, because they have expired since the moment."""

    receipts: int = 0
    """Transactions after the moment whose ids can be used again."""

    settings: dict[str, tuple[str, str]] = field(default_factory=dict)
    """The current and the restored value of each setting that changes."""

    libraries: dict[str, Literal["create", "replace", "delete"]] = field(default_factory=dict)
    unfinished: list[bytes] = field(default_factory=list)
    """Keys that are left out, because an import had written only a part of them at the moment."""

    resumed: bool = False
    """Whether it continues an interrupted restore."""

    applied: bool = False
    """False in a dry run, and while asking for confirmation."""

    abandons: datetime | None = None
    """The moment of an unfinished restore with other options, whose place this one takes."""

    during_restore: bool = False
    """Whether the moment was saved in the middle of a restore."""

    fall: Fall | None = None
    """Set if many keys had already disappeared at this moment, so it may be too late."""

    omitted_caches: list[int] = field(default_factory=list)
    """The databases whose keys the backup has left out. A rewind empties them."""

    revived: int = field(default=0, compare=False)
    """The written keys that had expired since the moment, and get a new time to live."""

    kept: list[tuple[int, bytes]] = field(default_factory=list)
    """With `missing`: the database and name of each key that stays although it differs from the
    backup. Collections come first, because they can hide the largest losses."""

    def _kept_text(self) -> str:
        names = [shown(key) + f" in database {one}" * bool(one) for one, key in self.kept[:NAMED]]
        more = f" and {len(self.kept) - NAMED:,} more" * (len(self.kept) > NAMED)
        return ", ".join(names) + more

    @classmethod
    def _of(cls, history: History) -> "Restore":
        fall = history.lasting_fall()
        return cls(as_time(history.latest_ms), fall=fall and Fall(as_time(fall[0]), *fall[1:]))

    @property
    def destructive(self) -> bool:
        """Whether it replaces or deletes anything, and therefore needs confirmation."""
        return (
            bool(self.replaced or self.deleted or self.receipts)
            or any(old != DEFAULTS[name] for name, (old, _) in self.settings.items())
            or any(action != "create" for action in self.libraries.values())
        )

    def __str__(self) -> str:
        def doing(verb: str) -> str:
            return f"{verb}d" if self.applied else f"to {verb}"

        rows: list[tuple[str, object]] = [
            ("moment", with_age(self.time) + ", resuming an interrupted restore" * self.resumed),
            (f"keys {doing('create')}", self.created),
            (f"keys {doing('replace')}", self.replaced),
            (f"keys {doing('delete')}", self.deleted),
        ]
        rare: list[tuple[str, object]] = [
            ("keys expired since", self.expired),
            ("expired keys with a new life", self.revived),
            ("keys kept although they differ", self._kept_text()),
            ("half-imported keys left out", ", ".join(map(shown, self.unfinished[:NAMED]))),
            (
                "caches that the backup left out",
                ", ".join(f"database {one}" for one in self.omitted_caches),
            ),
            ("undone transactions that can run again", self.receipts),
            ("abandons an unfinished restore to", self.abandons and time_text(self.abandons)),
            ("warning", "this moment holds a half-finished restore" * self.during_restore),
        ]
        rows += (row for row in rare if row[1])
        rows += ((f"library {doing(verb)}", name) for name, verb in self.libraries.items())
        for name, (old, new) in self.settings.items():
            rows.append((f"setting {doing('change')}", f"{name} from {old!r} to {new!r}"))
        if fall := self.fall:
            fell = f"the number of keys fell from {fall.keys_before:,} to {fall.keys_after:,}"
            cure = f"to undo that too, use --at {time_text(fall.before)}"
            rows.append(("before this moment", f"{fell}; {cure}"))
        return _table(rows)
