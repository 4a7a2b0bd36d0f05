"""Helpers for the tests of continuous backups."""

import contextlib
import signal
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime, timezone

from click.testing import CliRunner
from manual import blocks
from processes import command_environment, wait_until

import dkv
from dkv import backup, cli
from dkv._backup import files


def save(client, url, **options):
    """Saves one moment, and returns its time."""
    return backup.run(client, url, once=True, every=0.05, **options)


def moments(client, url, count, **options):
    """In the nth moment, the key "n" is n."""
    return [client.put("n", n) and save(client, url, **options) for n in range(count)]


def step_files(url, step, chain=1):
    listed = url / f"chain-{chain:08}/{step:010}.list"
    return {"list": listed, "data": listed.parent / files.decode_list(listed.read_bytes())[0].data}


def chains(url):
    return sorted({int(path.parent.name[6:]) for path in url.glob("chain-*/0*.list")})


def strings(url, **options):
    """The strings of a moment."""
    with backup.open(url, **options) as moment:
        return dict(moment.scan())


def next_moment(url):
    """Waits for a moment that is later than this call, and returns its time."""
    now = datetime.now(timezone.utc)

    def later():
        with contextlib.suppress(dkv.PreconditionError):
            latest = backup.status(url).latest
            return latest if latest and latest > now else None

    return wait_until(later, "the next moment")


@contextlib.contextmanager
def running(client, url, every=0.05, **options):
    """Backs up in a thread, whose future it yields. Raises its errors, except that of a rival."""
    stop = threading.Event()
    with ThreadPoolExecutor(1) as thread:
        future = thread.submit(backup.run, client, url, every=every, stop=stop, **options)
        try:
            yield future
        finally:
            stop.set()
            with contextlib.suppress(dkv.LockedError):
                future.result()


@contextlib.contextmanager
def process(cluster, url, *options):
    """Runs `dkv backup run`, and kills it at the end."""
    words = [sys.executable, "-m", "dkv", "backup", "run", url, *options]
    with subprocess.Popen(words, env=command_environment(cluster)) as started:
        try:
            yield started
        finally:
            started.kill()


def command(cluster, *words):
    """Runs `dkv ...` in this process; returns its exit status and its output, single-spaced."""
    handlers = {number: signal.getsignal(number) for number in (signal.SIGTERM, signal.SIGHUP)}
    where = ["--connect", cluster.address("n1"), "--timeout", "60"] if cluster else []
    try:
        done = CliRunner().invoke(cli.main, [*map(str, words), *where], catch_exceptions=False)
    finally:
        for number, handler in handlers.items():
            signal.signal(number, handler)
    return done.exit_code, " ".join(done.output.split())


def new_key(file):
    """Writes a secret key as `age-keygen` does, and returns the public one."""
    from pyrage.x25519 import Identity

    key = Identity.generate()
    file.write_text(f"# public key: {key.to_public()}\n{key}\n")
    return str(key.to_public())


def flip_a_bit(path):
    data = bytearray(path.read_bytes())
    data[len(data) // 2] ^= 1
    path.write_bytes(data)


def guide():
    """The shell examples of the guide, changed so that they neither wait nor ask."""
    for text in blocks("docs/backups.md", "sh"):
        text = text.replace("/backups/", "backups/").replace("backup run", "backup run --once")
        yield text.replace("--at 10m", "--at 0s").replace("--rewind", "--rewind --yes")
