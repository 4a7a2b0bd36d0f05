"""dramatiq. Its workers poll, and here they sleep only briefly if they find no job."""

import signal
import sys

import dramatiq
from dramatiq.brokers.redis import RedisBroker
from python_jobs import URL, finish, produce

broker = RedisBroker(url=URL)
job = dramatiq.actor(finish, broker=broker)

if sys.argv[1] == "produce":
    produce(job.send)
else:
    broker.emit_after("process_boot")
    dramatiq.Worker(broker, worker_threads=1, worker_timeout=10).start()
    signal.pause()
