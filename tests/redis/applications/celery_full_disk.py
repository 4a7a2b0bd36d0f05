"""Fills the disk, and checks that the printed transport can still record jobs and their results."""

import contextlib
import time

import celery
import celeryconfig
import redis

app = celery.Celery()
app.config_from_object(celeryconfig)
app.conf.result_backend = celeryconfig.broker_url
celeryconfig._sentinel.update(socket_timeout=60, socket_connect_timeout=60)

with app.connection() as connection, connection.SimpleQueue("jobs") as queue:
    client = connection.default_channel._create_client()
    for _ in range(20):
        queue.put("job")
    for size in 100_000, 10_000, 1000, 1000:
        with contextlib.suppress(redis.OutOfMemoryError):
            while True:
                client.rpush("filler", bytes(size))
    for number in range(20):
        began, job = time.time(), queue.get(timeout=60)
        assert client.zscore("unacked_index", job.delivery_tag) >= began, "it would run again soon"
        app.backend.mark_as_done(str(number), "result")
        job.ack()
