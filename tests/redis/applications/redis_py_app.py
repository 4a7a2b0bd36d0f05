"""A list as a queue, with redis-py. A job stays in the list until it has run."""

import threading
import time
import traceback

import redis
from rq_settings import connection
from turns import finish, produce

threading.Thread(
    target=produce, args=[lambda sent: connection.rpush("jobs", sent)], daemon=True
).start()
while True:
    try:
        for job in connection.lrange("jobs", 0, -1):
            finish(float(job))
            connection.lrem("jobs", 0, job)
    except redis.RedisError:
        traceback.print_exc()
    time.sleep(0.1)
