"""A Celery worker, and a producer of jobs with two queues, priorities and countdowns.

The producer notes each confirmed job in `confirmed`, until it has renamed `stop` to `stopped`.
"""

import itertools
import os
import time
import traceback
from pathlib import Path

import celery
from turns import finish

app = celery.Celery()
app.config_from_object("celeryconfig")


@app.task(name="job")
def job(due):
    finish(due, "turns" if time.time() >= due - 0.1 else "early")


if os.fork():
    app.worker_main(["worker", "--concurrency=2", "--queues=q0,q1"])
else:
    for i in itertools.takewhile(lambda _: not Path("stop").exists(), itertools.count()):
        countdown = 0 if i % 3 else 2
        due = time.time() + countdown
        try:
            job.apply_async([due], queue=f"q{i % 2}", priority=i % 7, countdown=countdown)
            finish(due, "confirmed")
        except Exception:
            traceback.print_exc()
        waiting = i - len(Path("turns").read_text().split())
        time.sleep(0.1 if waiting < 30 else 1)  # a busy machine must work the backlog off
    Path("stop").rename("stopped")
