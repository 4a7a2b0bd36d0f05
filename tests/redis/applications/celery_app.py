"""A Celery worker with a thread that sends jobs. Each search for the master logs whom it asks."""

import os
import threading
import time

import celery
import redis.sentinel
from turns import finish, produce

app = celery.Celery()
app.config_from_object("celeryconfig")
job = app.task(name="finish")(finish)
discover = redis.sentinel.Sentinel.discover_master


def discover_and_log(self, name):
    address = "{host}:{port}".format_map(self.sentinels[0].connection_pool.connection_kwargs)
    os.write(2, f"asks {address} first\n".encode())
    return discover(self, name)


def send(sent):
    result = job.delay(sent)
    if app.conf.result_backend:
        result.get(disable_sync_subtasks=False)
        finish(time.time(), "results")


redis.sentinel.Sentinel.discover_master = discover_and_log
app.finalize()
threading.Thread(target=produce, args=[send], daemon=True).start()
app.worker_main(["worker", "--loglevel=info", "--pool=solo", "--without-heartbeat"])
