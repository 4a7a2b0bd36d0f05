"""Starts the worker that the settings describe, and sends jobs."""

import re
import subprocess
import sys
from pathlib import Path

import rq
import rq_settings
from turns import finish, produce

words = re.search("rq (worker .*)", Path("rq_settings.py").read_text())[1].split()
subprocess.Popen([sys.executable, "-m", "rq.cli", *words, "--with-scheduler"])
queue = rq.Queue(connection=rq_settings.connection)
produce(lambda sent: queue.enqueue(finish, sent))
