"""A Celery worker with a thread that sends jobs. Each search for the master logs whom it asks."""

import os
import threading
import time
from pathlib import Path

import celery
import celery.exceptions
import redis.sentinel
from turns import finish, produce

LOST_AFTER_S = 20

app = celery.Celery()
app.config_from_object("celeryconfig")
job = app.task(name="finish")(finish)
discover = redis.sentinel.Sentinel.discover_master


def discover_and_log(self, name):
    address = "{host}:{port}".format_map(self.sentinels[0].connection_pool.connection_kwargs)
    os.write(2, f"asks {address} first\n".encode())
    return discover(self, name)


def wait_for(result, sent):
    """Gives up only on a job that has not run, so that the timeout hides no missed result."""
    try:
        result.get(timeout=LOST_AFTER_S, disable_sync_subtasks=False)
    except celery.exceptions.TimeoutError:
        if str(sent) not in Path("turns").read_text().split():
            raise TimeoutError(f"job {sent} has not run") from None
        while not result.on_ready.ready:  # a second get() would bypass the subscription
            result.backend.result_consumer.drain_events(1)


def send(sent):
    result = job.delay(sent)
    if app.conf.result_backend:
        wait_for(result, sent)
        finish(time.time(), "results")


redis.sentinel.Sentinel.discover_master = discover_and_log
app.finalize()
threading.Thread(target=produce, args=[send], daemon=True).start()
app.worker_main(["worker", "--loglevel=info", "--pool=solo"])
