"""What the programs for Celery, dramatiq and RQ share."""

import functools
import os
import sys

URL = f"redis://{os.environ['ADDRESS']}"
PADDING = "x" * int(os.environ.get("PADDING", "100"))


@functools.cache
def pipe():
    os.write(2, b"first job\n")
    return os.open(os.environ["FINISHED"], os.O_WRONLY)


def finish(number, padding):
    assert padding == PADDING
    os.write(pipe(), b"%d\n" % number)


def produce(send):
    for line in sys.stdin:
        if line.strip():
            send(int(line), PADDING)
        else:
            print(flush=True)
