"""The reports through which a cluster notices that a continuous backup lags or has died.

Each archive has a field in the cluster's settings (model/settings.h), so a healthy backup
cannot hide a dead one. The field says when the next report is due, and stays until `end`.
"""

import os
import time
from collections.abc import Mapping
from typing import TYPE_CHECKING, NamedTuple

from dkv._admin.cluster_keys import BACKUP, CONFIRM_MS, _run
from dkv._timeout import Seconds
from dkv._views.display import duration
from dkv._views.report import printable
from dkv.errors import Error, NotFoundError

if TYPE_CHECKING:
    from dkv._client.keys import Keys
    from dkv.results import NodeStatus

LATE_S = 60
LATE_ROUNDS = 3
"""A backup is late when its latest moment is older than both."""

MARKER = b"dkv:unfinished-restore"
"""The key that exists while a restore runs, after any prefix. It is never restored itself."""

LOST, GAPS, UNDELETABLE = "lost", "gaps", "undeletable"
"""Troubles that follow the kind of a report: the latest moment is gone, earlier ones are, and the
target refuses deletions."""


class Watched(NamedTuple):
    """The state of one backup. `url` is empty if only the nodes' metrics were available."""

    url: str
    age_s: float
    is_late: bool
    has_moment: bool = True
    time_ms: int = 0
    troubles: tuple[str, ...] = ()

    @property
    def name(self) -> str:
        """The subject of a sentence."""
        return f"the backup to {printable(os.fsencode(self.url))}" if self.url else "a backup"

    def __str__(self) -> str:
        name = self.name
        if LOST in self.troubles:
            return f"{name} is late: its archive has vanished or lost files"
        state = f"can restore the data of {duration(self.age_s)} ago"
        if not self.has_moment:
            state = f"began {duration(self.age_s)} ago, and can restore nothing yet"
        return f"{name} lags or has died: it {state}" if self.is_late else f"{name} {state}"


def _report(client: "Keys", url: str, time_ms: int, every_s: float, *words: str) -> None:
    patience_s = 0 if LOST in words else max(LATE_S, LATE_ROUNDS * every_s)
    due_ms, kind = time_ms + round(1000 * patience_s), " ".join(words)
    _run(
        client, ["HMSET", "settings", BACKUP + os.fsencode(url), f"{time_ms} {due_ms} {kind}"], None
    )


def begin(client: "Keys", url: str, every_s: float) -> None:
    """Announces a backup. An earlier report stays, so a process that keeps crashing gets late."""
    if all(one.url != url for one in read(client)):
        _report(client, url, int(time.time() * 1000), every_s, "start")


def record(client: "Keys", url: str, time_ms: int, every_s: float, *troubles: str) -> None:
    """Reports that the moment `time_ms` is durable in the archive or, with LOST, that it was."""
    _report(client, url, time_ms, every_s, "moment", *troubles)


def end(client: "Keys", url: str) -> None:
    """Stops expecting reports. Raises `NotFoundError` if the cluster knows no such backup."""
    if not _run(client, ["HDEL", "settings", BACKUP + os.fsencode(url)], None, CONFIRM_MS):
        known = ", ".join(repr(one.url) for one in read(client))
        raise NotFoundError(f"the cluster knows no such backup{known and ', only '}{known}")


def read(client: "Keys", timeout: Seconds | None = None) -> list[Watched]:
    """All backups that have not been ended. It needs a majority of the settings' replicas."""
    found = []
    for name, value in sorted(_run(client, ["HGETALL", "settings"], timeout).items()):
        if name.startswith(BACKUP):
            time_ms, due_ms, kind, *troubles = os.fsdecode(value).split(" ")
            url, now = os.fsdecode(name.removeprefix(BACKUP)), time.time()
            age_s, is_late = now - int(time_ms) / 1000, now > int(due_ms) / 1000 or LOST in troubles
            found.append(Watched(url, age_s, is_late, kind != "start", int(time_ms), (*troubles,)))
    return found


def latest_ms(client: "Keys", url: str) -> int:
    """The last moment that was reported for an archive, or 0."""
    return next((one.time_ms for one in read(client) if one.url == url and one.has_moment), 0)


def from_metrics(answers: Mapping[str, "NodeStatus | None"]) -> list[Watched]:
    """The latest report that a node remembers."""
    knowing = (one for one in answers.values() if one and one.get("backup_age_ms"))
    return sorted(Watched("", one.backup_age_ms / 1000, one.backup_late) for one in knowing)[:1]


def sentences(client: "Keys", answers: Mapping[str, "NodeStatus | None"]) -> list[str]:
    """One for each backup, for `dkv status`. Without backups, this sends no request."""
    remembered = from_metrics(answers)
    try:
        backups = remembered and read(client)
    except Error:
        backups = remembered
    return [f"warning: {one}. See `dkv doctor`." if one.is_late else str(one) for one in backups]
