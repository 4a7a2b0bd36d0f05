"""Celery with its default settings, and without results."""

import os
import sys

from celery import Celery
from python_jobs import URL, finish, produce

app = Celery("jobs", broker=URL)
app.conf.task_publish_retry = False  # would hide the errors of the server
job = app.task(name="finish")(finish)


def send(number, padding):
    try:
        job.delay(number, padding)
    except Exception as error:
        if "is full" not in str(error) and " full)" not in str(error):
            raise
        print(number)


if sys.argv[1] == "produce":
    produce(send)
else:
    app.worker_main(["worker", "--concurrency", "1", "--hostname", f"worker{os.getpid()}"])
