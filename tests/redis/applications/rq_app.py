"""Starts the worker that the settings describe, and sends jobs."""

import re
import subprocess
import sys
import threading
from pathlib import Path

import rq
import rq_settings
from turns import finish, produce

words = re.search("rq (worker .*)", Path("rq_settings.py").read_text())[1].split()


def supervise():
    """RQ quits after an error reply. No other failure may need a restart."""
    while True:
        subprocess.run([sys.executable, "-m", "rq.cli", *words, "--with-scheduler"], check=False)
        if not re.search("NOREPLICAS|UNKNOWN", Path("log").read_text()):
            return


threading.Thread(target=supervise, daemon=True).start()
queue = rq.Queue(connection=rq_settings.connection)
produce(lambda sent: queue.enqueue(finish, sent))
