"""A Celery application. Run as a program, it sends jobs until the file "stop" exists.

It notes the jobs in files of the current directory, so that the test doesn't rely on dkv for that.
"""

import itertools
import os
import time
from pathlib import Path

from celery import Celery

app = Celery("jobs", broker=os.environ.get("REDIS_URL"))
if Path("celeryconfig.py").exists():
    app.config_from_object("celeryconfig")


def note(name, text):
    with Path(name).open("a") as file:
        file.write(f"{text}\n")


@app.task(name="work")
def work(number):
    note("done", number)


if __name__ == "__main__":
    for number in itertools.count():
        if Path("stop").exists():
            break
        try:
            work.delay(number)
            note("confirmed", number)
        except Exception as error:
            note("failed", repr(error))
        time.sleep(0.1)
