"""A connection that is never idle gets no error from a healthy cluster."""

import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from redis_clients import connect

SECONDS = 6  # longer than any timer of a connection (csrc/shell/plain/plain.h)
PIECE = 20
LOADS = [
    ("SET", "string:{}", "x"),
    ("HSET", "hash:{}", "field", "x"),
    ("RPUSH", "list", "{}"),
    ("EVAL", "return redis.call('incr', KEYS[1]) + redis.call('incr', KEYS[2])", "2", "a", "b:{}"),
]


def load(cluster, command):
    """Sends each piece before it reads the answers to the one before."""
    with connect(cluster) as client:
        connection = client.connection_pool.get_connection()
        sent, end = 0, time.monotonic() + SECONDS

        def send():
            piece = [[word.format(sent + i) for word in command] for i in range(PIECE)]
            connection.send_packed_command(connection.pack_commands(piece))
            return sent + PIECE

        sent = send()
        sent = send()
        while time.monotonic() < end:
            sent = send()
            for _ in range(PIECE):
                connection.read_response()  # raises an error
        for _ in range(2 * PIECE):
            connection.read_response()
        return sent


@pytest.mark.slow
def test_a_bulk_load_outlasts_the_timers_of_its_connection(cluster3):
    with ThreadPoolExecutor(len(LOADS)) as pool:
        strings, hashes, items, scripts = pool.map(lambda one: load(cluster3, one), LOADS)
    with connect(cluster3) as client:
        assert client.exists(f"string:{strings - 1}", f"hash:{hashes - 1}") == 2
        assert (client.llen("list"), int(client.get("a"))) == (items, scripts)
