"""Fills the disk, and checks that the printed settings can still record jobs and their results."""

import contextlib
import itertools
import sys
import time

import celery
import celeryconfig
import redis
from celery.app.task import Context

RESULT = "x" * 10_000  # a chord stores it twice, which is more than one pop pays for

app = celery.Celery()
app.config_from_object(celeryconfig)
app.conf.result_backend = celeryconfig.broker_url
celeryconfig._sentinel.update(socket_timeout=60, socket_connect_timeout=60)


def fill(client):
    """Returns when garbage collection makes no more room either."""
    length = None
    while length != (length := client.llen("filler")):
        for size in 100_000, 10_000, 1000, 10:
            with contextlib.suppress(redis.OutOfMemoryError):
                while True:
                    client.rpush("filler", bytes(size))
        time.sleep(0.5)
    with contextlib.suppress(redis.OutOfMemoryError):  # the room that new workers have for sets
        for number in itertools.count():
            client.sadd(f"filler {number}", bytes(10_000))


with app.connection() as connection, connection.SimpleQueue("jobs") as queue:
    client = connection.default_channel._create_client()
    for _ in range(10):
        queue.put("job" * 5000)  # too long for a note
    if sys.argv[1] == "before":
        fill(client)
    for number in range(10):
        began, job = time.time(), queue.get(timeout=60)
        assert client.zscore("unacked_index", job.delivery_tag) >= began, "it would run again soon"
        if sys.argv[1] == "during" and number == 0:
            fill(client)
        part = Context(id=str(number), group="chord", group_index=number, chord={"task": "sum"})
        app.backend.mark_as_done(part.id, RESULT, part)
        assert app.AsyncResult(part.id).result == RESULT
        assert client.zcard(app.backend.get_key_for_group("chord", ".j")) == number + 1
        job.ack()
