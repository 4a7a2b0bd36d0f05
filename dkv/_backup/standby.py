"""Lets the backup services of a deployment take turns at one archive.

Each service starts as a writer, which also tests its settings. The one that loses the race for a
file stands by until the cluster gets no more reports of moments, and then tries again. Only the
archive decides who writes, so a wrong guess costs work, but does no harm.
"""

import contextlib
import gc
import time
from collections.abc import Callable
from typing import TYPE_CHECKING

from dkv import errors
from dkv._admin import backup_watch
from dkv._backup.inspection import log
from dkv._backup.writer import LASTING

if TYPE_CHECKING:
    from dkv.client import Client

PATIENCE = 1.5
"""How long a standby waits for a moment, as a multiple of the gap between the last two."""

GAP_MAX_S = 600.0
POLLS = 10
"""How often a standby asks the cluster in each period of the backup."""

EXIT_LEFT = 78
"""The exit status of a service whose node has left the cluster. systemd doesn't restart it."""


def take_turns(
    client: "Client", url: str, node: str, every_s: float, back_up: Callable[[], object]
) -> None:
    """Returns when `node` is no member: nobody updates the settings of a replaced machine."""
    gap_s = 0.0
    while node in client.status():
        before = _latest_ms(client, url)
        with contextlib.suppress(errors.LockedError):
            back_up()
        gc.collect()  # frees the ledger
        log.info("another process is writing to %s, so this one stands by", url)
        is_copying = _latest_ms(client, url) == before  # a first copy reports no moments
        gap_s = max(every_s, min(2 * gap_s, GAP_MAX_S)) if is_copying else every_s
        gap_s = _await_silence(client, url, every_s, gap_s)
        log.info("the moments have stopped, so this process takes over")
    log.warning("%s has left the cluster, so its backup service ends", node)


def _await_silence(client: "Client", url: str, every_s: float, gap_s: float) -> float:
    """Takes and returns the expected time between two moments."""
    seen_ms, since = _latest_ms(client, url), time.monotonic()
    while time.monotonic() < since + PATIENCE * gap_s:
        time.sleep(every_s / POLLS)
        if (latest_ms := _latest_ms(client, url)) > seen_ms:
            gap_s = max(every_s, min((latest_ms - (seen_ms or latest_ms)) / 1000, GAP_MAX_S))
            seen_ms, since = latest_ms, time.monotonic()
    return gap_s


def _latest_ms(client: "Client", url: str) -> int:
    try:
        return backup_watch.latest_ms(client, url)
    except LASTING:
        raise
    except errors.Error:
        return 0
