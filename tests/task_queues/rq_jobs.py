"""RQ. Its worker runs the jobs itself here, instead of forking for each one."""

import sys

from python_jobs import URL, finish, produce
from redis import Redis
from rq import Queue, SimpleWorker

queue = Queue(connection=Redis.from_url(URL))

if sys.argv[1] == "produce":
    produce(lambda *arguments: queue.enqueue(finish, *arguments))
else:
    SimpleWorker([queue], connection=queue.connection).work(logging_level="WARNING")
