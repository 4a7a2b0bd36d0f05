"""A part of continuous.py: a week of moments in one chain, on an S3 server with a delay.

The first copy comes from real nodes. Each later moment changes one key, and goes through the real
writer without a round. That is the worst case: with more changes, a new chain would begin earlier.
"""

import bisect
import os
import struct
import subprocess
import sys
import time

import archives
import fake_s3
import pytest
from processes import wait_until

from dkv import _core
from dkv._admin import backup_watch
from dkv._backup import files, standby
from dkv._backup.chains import Chain, no_progress
from dkv._backup.packing import Packer
from dkv._backup.rounds import Batch
from dkv._backup.state import State
from dkv._backup.writer import Job, Writer
from dkv._bench.cpu_time import cpu_seconds

KEYS = 100_000
EVERY_S = 10
MOMENTS = 7 * 86400 // EVERY_S
DELAY_S = 0.02
LABEL = struct.pack("<IB", 0, 1)  # no expiry time, database 0
READ = """import sys, dkv
url, key, *identity = sys.argv[1:]
with dkv.backup.open(url, match=key, identity="".join(identity) or None) as moment:
    sys.stdout.buffer.write(moment.get(key))
"""


class Shortcut:
    """A target that puts files straight into the server's memory."""

    def __init__(self, objects):
        self.objects, self.names = objects, []

    def read(self, name):
        return self.objects[f"prod/{name}"]

    def create(self, name, data):
        if f"prod/{name}" in self.objects:
            raise FileExistsError(name)
        self.objects[f"prod/{name}"] = data
        bisect.insort(self.names, name)

    def files(self, folder, after, before):
        start, end = (bisect.bisect(self.names, f"{folder}/{one}") for one in (after, before))
        return {one.partition("/")[2]: len(self.read(one)) for one in self.names[start:end]}


def write_week(client, objects, recipients):
    """Returns the last key that changed, with its value."""
    notes, state = files.Notes(keep_s=30 * 86400.0, revision=1), State.of(client).encode()
    job = Job(client, files.Recipients(recipients), lambda: notes, EVERY_S, bool, sys.exit, 1)
    writer = Writer(Chain(Shortcut(objects), 1), job, no_progress)
    while not writer.save(makes_moment=False).time_ms:
        pass
    start_s = int(time.time()) - MOMENTS * EVERY_S
    for n in range(MOMENTS):
        key, value, version = b"key:%d" % (n % 1000), os.urandom(16).hex().encode(), os.urandom(16)
        entry = struct.pack("<QQ", *_core.key_hash(key, 0)) + version
        record = version + struct.pack("<QIHBB", 0, len(value), len(key), 0, 0) + key + value
        writer.ledger.apply(entry, b"", LABEL)
        encoded = writer._encoded(Batch(entry, b"", record, b"", LABEL), b"" if n else state)
        writer._append(encoded, 1000 * (start_s + n * EVERY_S))
    Packer(writer.chain).catch_up(writer.steps, no_progress)
    return key, value


def former_size(name, data):
    """That of a file in dkv 0.5.0, which had neither packs nor notes."""
    if name.endswith(".list"):
        block = data.split(b"\n", 3)[3]
        return len(data) - len(block) + len(files.pack(*files.unpack(block)[:2]))
    return 0 if "pack-" in name else len(data)


def figures(cluster, client, identity):
    """With an `identity`, the archive is encrypted."""
    week, requests = "encrypted week" if identity else "week", []
    with pytest.MonkeyPatch.context() as patch, fake_s3.server(patch) as server:
        recipients = [archives.new_key(identity)] if identity else []
        key, value = write_week(client, server.objects, recipients)
        former = sum(map(former_size, server.objects, server.objects.values()))
        yield f"{week}: MB", sum(map(len, server.objects.values())) / 1e6, 2 * former / 1e6
        server.handle_error = lambda *_: None  # the backup is killed at the end
        server.fault = lambda request: requests.append(request.key) or time.sleep(DELAY_S)

        began, cpu_s = time.monotonic(), sum(os.times()[2:4])
        words = [sys.executable, "-c", READ, fake_s3.URL, key, identity or ""]
        assert subprocess.check_output(words) == value
        yield f"{week}: s to read one key", time.monotonic() - began, 30
        yield f"{week}: CPU s for that", sum(os.times()[2:4]) - cpu_s, None
        yield f"{week}: requests for that", len(requests), MOMENTS / 40

        began = time.monotonic() - standby.PATIENCE * EVERY_S
        with archives.process(cluster, fake_s3.URL, "--next-to=n1") as process:
            wait_until(
                lambda: time.sleep(0.2) or backup_watch.latest_ms(client, fake_s3.URL),
                "a moment",
                3600,
            )
            yield f"{week}: s of a takeover with its wait", time.monotonic() - began, 30
            yield f"{week}: CPU s for that", cpu_seconds([process.pid]), None
        backup_watch.end(client, fake_s3.URL)
