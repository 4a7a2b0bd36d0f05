"""A Redis client that never retries, and records its errors and waits."""

import time

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from fault_matrix.record import ERROR


class Client:
    """For one thread. It has a connection to each node that it uses; `node` is the usual one."""

    def __init__(self, store, record, work, node, database=0):
        self.store, self.record, self.work, self.node = store, record, work, node
        self._database = database
        self._connections = {}
        self._waits_since = None

    def address(self, node):
        return self.store.address(node)

    def connection(self, node):
        if node not in self._connections:
            host, port = self.address(node)
            connection = redis.Connection(
                host=host,
                port=port,
                db=self._database,
                protocol=2,
                decode_responses=True,
                socket_timeout=self.store.timeout_s,
                retry=Retry(NoBackoff(), 0),
            )
            connection.connect()
            self._connections[node] = connection
        return self._connections[node]

    def send(self, commands, node):
        """Returns the connection on which the replies arrive."""
        connection = self.connection(node)
        connection.send_packed_command(connection.pack_commands(commands))
        return connection

    def call(self, *command, **options):
        return self.pipeline([command], **options)[0]

    def pipeline(self, commands, node=None, timed=True):
        """Returns the replies. The wait of a request that fails lasts until the next success."""
        node, name = node or self.node, commands[0][0]
        self._waits_since = self._waits_since or time.monotonic()
        try:
            connection = self.send(commands, node)
            replies = [connection.read_response() for _ in commands]
        except redis.RedisError as error:
            self.record.note(ERROR, self.work, f"{name} at {node}: {type(error).__name__}: {error}")
            self.close()
            raise
        if timed:
            self.record.waited(f"{self.work} {name}", self._waits_since)
        self._waits_since = None
        return replies

    def close(self):
        while self._connections:
            self._connections.popitem()[1].disconnect()
