"""How long the last step of `dkv import --follow` takes, and how long other keys wait meanwhile.

    python tests/bench/follow.py [CASE...]

A writer changes a real Redis up to 500 times a second, until just before the signal.
"""

import functools
import random
import subprocess
import sys
import tempfile
import threading
import time
from pathlib import Path

import redis

import dkv

sys.path.insert(0, str(Path(__file__).parents[1]))
import real_redis

VALUE = "x" * 100

# The number of commands that fill Redis, these commands, and that of the writer.
CASES = {
    "strings": (200_000, [f"SET key:{{}} {VALUE}"], "SET key:{} y EX 999"),
    "hash": (100_000, [f"HSET large field:{{}} {VALUE}"], "HSET large field:{} y"),
    "huge-hash": (1_000_000, [f"HSET large field:{{}} {VALUE}"], "HSET large field:{} y"),
    "stream": (100_000, [f"XADD large * a {VALUE}"], "XADD large * a {}"),
    "groups": (
        10_000,
        ["XADD log:{} * a 1", "XGROUP CREATE log:{} g 0"],
        "XREADGROUP GROUP g c STREAMS log:1 >",
    ),
}


def fill(source, count, forms):
    for first in range(0, count, 10_000):
        with source.pipeline(transaction=False) as pipeline:
            for number in range(first, first + 10_000):
                for form in forms:
                    pipeline.execute_command(*form.format(number).split())
            pipeline.execute()


def write(source, count, form, done):
    while not done.wait(0.002):
        source.execute_command(*form.format(random.randrange(count)).split())


def delay_s(source, client, number):
    """The time until a small key has arrived."""
    time.sleep(0.2)
    began = time.monotonic()
    source.set("probe", number)
    while client.get_many(["probe"]) != [b"%d" % number]:
        assert time.monotonic() < began + 600
        time.sleep(0.01)
    return time.monotonic() - began


def measure(name, port, cluster):
    count, forms, change = CASES[name]
    source, done = redis.Redis("127.0.0.1", port, protocol=2), threading.Event()
    fill(source, count, forms)
    writer = threading.Thread(target=functools.partial(write, source, count, change, done))
    words = ["import", f"redis://127.0.0.1:{port}", "--follow", "--connect", cluster.address("n1")]
    command = [sys.executable, "-m", "dkv", *words]
    began = time.monotonic()
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as program:
        writer.start()
        try:
            assert any("caught up" in line for line in program.stderr)
            copy_s = time.monotonic() - began
            with cluster.client() as client:
                wait_s = max(delay_s(source, client, number) for number in range(20))
        finally:
            done.set()
            writer.join()
            began = time.monotonic()
            program.terminate()
        assert program.wait() == 0, program.stderr.read()
    print(
        f"{name}: first copy {copy_s:.1f} s, longest wait of another key {wait_s:.2f} s, "
        f"last step {time.monotonic() - began:.1f} s"
    )


if __name__ == "__main__":
    for case in sys.argv[1:] or CASES:
        with (
            tempfile.TemporaryDirectory() as directory,
            real_redis.running(Path(directory)) as redis_port,
            dkv.Cluster(3) as nodes,
        ):
            measure(case, redis_port, nodes)
