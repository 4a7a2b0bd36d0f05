"""A user's Celery application for test_production.py. As a program, it sends numbered jobs."""

import itertools
import time
from pathlib import Path

from celery import Celery
from kombu.exceptions import OperationalError

app = Celery("shop")
app.config_from_object("celeryconfig")


def append(name, number):
    with Path(name).open("a") as file:
        print(number, file=file)


@app.task(name="note")
def note(number):
    while Path("hold").exists():
        time.sleep(0.1)
    append("done", number)


if __name__ == "__main__":
    for number in itertools.takewhile(lambda _: not Path("stop").exists(), itertools.count()):
        try:
            note.delay(number)
            append("queued", number)
        except OperationalError:
            append("refused", number)
        time.sleep(0.1)
