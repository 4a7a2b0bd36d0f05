"""What the applications in Python share."""

import time
import traceback
from pathlib import Path


def finish(sent, file="turns"):
    with Path(file).open("a") as turns:
        print(sent, file=turns)


def produce(send):
    """Slows down while jobs wait, because a busy machine might never work a backlog off."""
    n_sent = 0
    while True:
        try:
            send(sent := time.time())
            finish(sent, "confirmed")
            n_sent += 1
        except Exception:
            traceback.print_exc()
        time.sleep(0.1 * max(1, n_sent - len(Path("turns").read_text().split())))
