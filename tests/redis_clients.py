"""Clients of redis-py for the nodes of a `dkv.Cluster`."""

import redis
from processes import PATIENCE_S
from redis.backoff import NoBackoff
from redis.retry import Retry


def connect(cluster, node="n1", **options):
    """A client that answers with text. It repeats nothing, so it hides no error of the node."""
    usual = {"decode_responses": True, "socket_timeout": PATIENCE_S, "retry": Retry(NoBackoff(), 0)}
    return redis.Redis.from_url(f"redis://{cluster.plain_address(node)}", **usual | options)
