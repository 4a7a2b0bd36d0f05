"""Whatever happens to an archive, every moment that a healthy status offers restores exactly.

A seed fixes the actions, but not how they interleave with the backup's threads.
"""

import contextlib
import errno
import random
import threading
import time

import pytest
from archives import running, save
from processes import PATIENCE_S, wait_until

import dkv
from dkv import backup
from dkv._admin import backup_watch
from dkv._backup import process, retention
from dkv._backup.chains import list_name
from dkv._backup.history import as_time
from dkv._backup.inspection import Inspector
from dkv._backup.targets import Directory
from dkv._backup.writer import Writer

ACTIONS = 25
SHORT_S, LONG_S = 0.3, 10_000


class Story(contextlib.ExitStack):
    """Runs random actions, and knows what each moment must hold. `close` stops the backup."""

    def __init__(self, client, url, seed, patch):
        super().__init__()
        self.client, self.url, self.random = client, url, random.Random(seed)
        self.lock = threading.RLock()  # pauses rounds and deletions
        self.keys, self.seen, self.saved, self.lists = {}, {}, {}, {}
        self.backup, self.faults, self.inspected = None, [], 0
        self.kept_since = 0  # no later moment may be deleted or given up
        self.keep_s = LONG_S

        def wrap(owner, name, wrapper):
            real = getattr(owner, name)
            patch.setattr(owner, name, lambda *arguments: wrapper(real, *arguments))

        wrap(Writer, "_round", self._round)
        wrap(Writer, "_append", self._append)
        wrap(Inspector, "inspect_all", self._inspect)
        wrap(retention.Retention, "_delete", self._delete)
        for name in ("create", "read", "files", "folders", "delete"):
            wrap(Directory, name, self._request)

    # ---- watching the backup ----

    def _round(self, real, *arguments):
        with self.lock:
            outcome, state = real(*arguments)
            self.seen[outcome.time_ms] = dict(self.keys)
        return outcome, state

    def _append(self, real, writer, encoded, time_ms):
        real(writer, encoded, time_ms)
        if time_ms:
            self.saved[time_ms] = self.seen[time_ms]
            self.lists[time_ms] = self.url / writer.chain.folder / list_name(writer.steps)

    def _inspect(self, real, *arguments):
        began = time.time()
        real(*arguments)
        self.inspected = began

    def _delete(self, real, *arguments):
        with self.lock:
            real(*arguments)

    def _request(self, real, *arguments):
        fault = None
        with contextlib.suppress(IndexError):
            fault = self.faults.pop()
        result = None if fault == "refused" else real(*arguments)
        if fault:
            raise OSError(errno.EIO, fault)
        return result

    def _reported_ms(self):
        return backup_watch.latest_ms(self.client, str(self.url))

    def _await_moment(self):
        now_ms = 1000 * time.time()

        def is_healthy():
            return any(
                one.has_moment and one.time_ms > now_ms and not one.is_late
                for one in backup_watch.read(self.client)
            )

        wait_until(lambda: self.backup.done() or is_healthy(), "a moment")
        assert not self.backup.done(), self.backup.result()

    # ---- actions ----

    def write(self):
        key, value = b"%d" % self.random.randrange(6), self.random.randbytes(200)
        with self.lock:
            time.sleep(0.002)  # so that different contents never share a millisecond
            if key == b"0":
                self.client.list(key).extend([value] * 60)
                self.keys[key] = self.keys.get(key, []) + [value] * 60
            elif self.random.random() < 0.3:
                self.client.delete(key)
                self.keys.pop(key, None)
            else:
                self.client.put(key, value)
                self.keys[key] = value

    def start_or_stop(self):
        self.faults.clear()
        if self.backup:
            self.close()
            assert self.saved[max(self.saved)] == self.keys
            self.backup = None
        else:
            self.backup = self.enter_context(running(self.client, self.url))
            self._await_moment()

    def manual_run(self):
        with contextlib.suppress(dkv.LockedError, OSError):
            save(self.client, self.url)

    def change_retention(self):
        self.faults.clear()
        if self.backup:
            self.start_or_stop()
        self.keep_s = SHORT_S if self.keep_s == LONG_S else LONG_S
        for _ in range(2):  # so that one list with it survives `lose_files`
            self.kept_since = save(self.client, self.url, keep=self.keep_s).timestamp()

    def fail_requests(self):
        self.faults += self.random.choices([None, "refused", "reply lost"], [8, 1, 1], k=60)
        if self.backup:
            self._await_moment()
        else:
            self.manual_run()

    def unmount(self):
        if self.backup:
            away = self.url.rename(self.url.with_name("away"))
            wait_until(lambda: backup_watch.read(self.client)[0].is_late, "the backup is late")
            assert not self.url.exists()
            away.rename(self.url)
            self._await_moment()

    def lose_files(self):
        kind, share = self.random.choice(["any", "any", "oldest", "last"]), self.random.random()
        with self.lock:
            paths = sorted([*self.url.glob("*/*.list*"), *self.url.glob("*/*.data")])
            lists, at = [one for one in paths if one.suffix == ".list"], int(share * len(paths))
            lost = {"any": [paths[at]], "oldest": paths[: at // 2], "last": lists[-1:]}[kind]
            print("   ", *(one.relative_to(self.url) for one in lost))
            for path in lost:
                path.unlink()
            # Nothing remembers the last list of a manual run, so no status offers its moment.
            if (last := max(self.saved)) > self._reported_ms() and self.lists[last] in lost:
                del self.saved[last]
        self.kept_since = None
        self.check()

    def check(self):
        self.faults.clear()
        if self.backup:
            now = time.time()
            wait_until(lambda: self.inspected > now or self.backup.done(), "an inspection")
            self._await_moment()
        else:
            save(self.client, self.url)
        with self.lock:
            status = backup.status(self.url)
            assert status.keep.total_seconds() == self.keep_s
            if self.kept_since is None:
                self.kept_since = status.latest.timestamp()
            for time_ms, keys in dict(self.saved).items():
                if status.oldest <= (at := as_time(time_ms)):
                    with backup.open(self.url, at=at) as moment:
                        assert (moment.time, {key: moment.read(key) for key in moment}) == (
                            at,
                            keys,
                        )
                else:
                    assert at.timestamp() < max(self.kept_since, time.time() - self.keep_s)


SEEDS = [
    pytest.param(n, marks=pytest.mark.slow if n < 2 else pytest.mark.release) for n in range(30)
]


@pytest.mark.parametrize("seed", SEEDS)
def test_every_offered_moment_restores_exactly(seed, url, monkeypatch):
    monkeypatch.setattr("dkv._backup.chains.SPAN", 4)
    monkeypatch.setattr(retention, "CHANGES_MIN", 10_000)
    monkeypatch.setattr(process, "BASE_S", 0.1)
    monkeypatch.setattr(process, "INSPECTION_S", 0.2)
    with (
        dkv.Cluster(1) as cluster,
        cluster.client(timeout=PATIENCE_S) as client,
        Story(client, url, seed, monkeypatch) as story,
    ):
        story.write()
        for _ in range(2):
            save(client, url, keep=LONG_S)
        actions = [story.start_or_stop, story.manual_run, story.lose_files, story.fail_requests] * 2
        actions += [story.change_retention, story.unmount, story.check]
        for action in [*story.random.choices(actions, k=ACTIONS), story.check]:
            print(action.__name__)
            story.write()
            action()
        story.close()
        client.delete_many([*story.keys])
        assert backup.restore(client, url, rewind=True, confirm=True).created == len(story.keys)
        with client.snapshot() as restored:
            assert {key: restored.read(key) for key in story.keys} == story.keys
