"""Threads that repeat their work during a chaos test."""

import contextlib
import threading
from collections import Counter

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

NOT_APPLIED = ("NOREPLICAS", "TRYAGAIN")  # these words in an error say that nothing was written


class Workers:
    """Counts what the threads have done, and collects the broken promises that they find."""

    def __init__(self):
        self.counts = Counter()
        self.violations = []
        self._lock = threading.Lock()

    def count(self, name):
        with self._lock:
            self.counts[name] += 1

    @contextlib.contextmanager
    def repeating(self, steps, pause_s):
        """Repeats each function in a thread of its own, until the end of the block."""
        stop = threading.Event()

        def run(step):
            try:
                while not stop.wait(pause_s):
                    step()
            except Exception as error:
                self.violations.append(f"{step}: {error!r}")

        threads = [threading.Thread(target=run, args=[step]) for step in steps]
        for thread in threads:
            thread.start()
        try:
            yield
        finally:
            stop.set()
            for thread in threads:
                thread.join()


def through(address, work):
    """Does something with a new Redis client that repeats nothing. Returns outcome and result.

    The client waits longer than any fault lasts, so it never leaves a command behind.
    """
    with redis.Redis(*address.split(":"), retry=Retry(NoBackoff(), 0), socket_timeout=120) as port:
        try:
            port.ping()
        except redis.RedisError:
            return "not applied", None
        try:
            return "applied", work(port)
        except redis.ConnectionError:
            return "unknown", None
        except redis.ResponseError as error:
            if isinstance(error, redis.exceptions.TryAgainError):
                return "not applied", None
            if any(word in str(error) for word in NOT_APPLIED):
                return "not applied", None
            if "UNKNOWN" in str(error):
                return "unknown", None
            raise
