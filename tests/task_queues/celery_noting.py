"""A Celery worker whose jobs note their numbers in a file. Arguments: the broker, and the file."""

import os
import sys
from pathlib import Path

from celery import Celery

app = Celery("jobs", broker=sys.argv[1])


@app.task(name="note")
def note(number):
    with Path(sys.argv[2]).open("a") as file:
        print(number, file=file)


options = ["--concurrency", "1", "--without-mingle"]  # that would wait for other workers
app.worker_main(["worker", *options, "--hostname", f"worker@{os.getpid()}"])
