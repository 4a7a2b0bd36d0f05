"""Fills the disk, and checks that the printed settings can still record jobs and their results."""

import contextlib
import sys
import time

import celery
import celeryconfig
import redis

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


with app.connection() as connection, connection.SimpleQueue("jobs") as queue:
    client = connection.default_channel._create_client()
    for _ in range(20):
        queue.put("job" * 10_000)  # too long for a note
    if sys.argv[1] == "before":
        fill(client)
    for number in range(20):
        began, job = time.time(), queue.get(timeout=60)
        assert client.zscore("unacked_index", job.delivery_tag) >= began, "it would run again soon"
        if sys.argv[1] == "during" and number == 0:
            fill(client)
        app.backend.mark_as_done(str(number), "result")
        assert app.AsyncResult(str(number)).result == "result"
        job.ack()
