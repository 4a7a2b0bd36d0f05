"""Checks the printed transport without a worker, with a failure at each step of a fetch."""

import contextlib
import sys
import time
from unittest import mock

import celery
import celeryconfig
import kombu
import redis

app = celery.Celery()
app.config_from_object(celeryconfig)
celeryconfig._sentinel.update(socket_timeout=60, socket_connect_timeout=60)
app.conf.broker_transport_options.update(
    global_keyprefix=sys.argv[1], socket_timeout=60, health_check_interval=60
)
celeryconfig._CLAIM_S = 600
EXCHANGE = kombu.Exchange("shop")
QUEUES = [kombu.Queue(name, EXCHANGE, name) for name in ("mail", 'say "é"')]


def send(body, queue=QUEUES[0], priority=0, **headers):
    with app.connection() as connection:
        route = {"exchange": EXCHANGE, "routing_key": queue.name, "declare": QUEUES}
        connection.Producer().publish(body, priority=priority, headers=headers, **route)


def fetch(connection, n, **options):
    got, deadline = [], time.monotonic() + 60
    with connection.Consumer(QUEUES, on_message=got.append, **options):
        while len(got) < n:
            assert time.monotonic() < deadline, f"only {len(got)} of {n} jobs have come"
            connection.default_channel.qos.restore_visible()
            with contextlib.suppress(TimeoutError):
                connection.drain_events(timeout=0.2)
    return got


def finish(n, **options):
    with app.connection() as connection:
        jobs = fetch(connection, n, **options)
        for job in jobs:
            job.ack()
        assert not connection.default_channel._create_client().hlen("unacked")
        return [job.payload for job in jobs]


def failing(target, name):
    return mock.patch.object(target, name, side_effect=redis.ResponseError("NOREPLICAS"))


# Priorities come first, and queues take turns.
for body, queue, priority in ("z", 0, 9), ("a", 0, 0), ("a", 0, 0), ("b", 1, 0), ("y", 1, 3):
    send(body, QUEUES[queue], priority)
assert "".join(finish(5)) in ("abayz", "baayz")

send("no ack")
assert finish(1, no_ack=True) == ["no ack"]

send("the reply is lost", QUEUES[1], 6)
with app.connection() as one, failing(celeryconfig, "loads") as reading:
    with contextlib.suppress(redis.ResponseError), mock.patch("celeryconfig._CLAIM_S", 0):
        fetch(one, 1)
    assert reading.called
assert finish(1) == ["the reply is lost"]

send("the renewal fails")
with failing(celeryconfig.kombu_redis.QoS, "append"):
    assert finish(1) == ["the renewal fails"]

send("the return to the queue fails")
with app.connection() as one:
    fetch(one, 1)
    with failing(celeryconfig._Channel, "get_table"):
        one.close()
assert finish(1) == ["the return to the queue fails"]

for step, returning in ("ack", 0), ("reject", 0), ("requeue", 1):
    send(f"{step} fails")
    with app.connection() as one:
        (job,), qos = fetch(one, 1, prefetch_count=1), one.default_channel.qos
        with failing(celeryconfig._QoS, "_remove_from_indices"):
            getattr(job, step)()
        assert qos.can_consume()
        qos.restore_visible()
        assert one.default_channel._size("mail") == returning
        assert finish(returning) == [f"{step} fails"] * returning

# After a failure, countdown jobs return in batches, behind other jobs. A clean exit returns all.
with mock.patch("celeryconfig._BATCH", 3):
    for number in range(10):
        send(number, priority=3, eta="2999-01-01T00:00:00+00:00")
    send("due", priority=3)
    with app.connection() as one:
        fetch(one, 11)
        one.collect()
    send("new", priority=3)
    with app.connection() as one:
        assert one.default_channel._size("mail") == 2
        one.default_channel.qos.restore_visible()
        assert one.default_channel._size("mail") == 5
        due, new = (one.default_channel.basic_get("mail") for _ in range(2))
        assert (due.payload, new.payload) == ("due", "new") and due.delivery_info["redelivered"]
        due.ack()
        new.ack()
    with app.connection() as one:
        assert one.default_channel._size("mail") == 10
    assert sorted(finish(10)) == list(range(10))

# kombu reconnects while it declares a queue, and then publishes on the channel that it has closed.
for exchange in "", EXCHANGE:
    failures = [redis.ConnectionError(), None, None]
    with (
        app.connection() as one,
        mock.patch.object(celeryconfig._Channel, "_queue_bind"),
        mock.patch.object(celeryconfig._Channel, "_new_queue", side_effect=failures),
    ):
        route = {"exchange": exchange, "routing_key": "mail", "declare": QUEUES[:1]}
        kombu.Producer(one).publish("declared twice", retry=True, **route)
    assert finish(1) == ["declared twice"]

# A late reply closes connections only if another node is the master, and then all of them.
with app.connection() as one, app.connection() as other:
    waiting, idle = (each.default_channel._create_client() for each in (one, other))
    number = idle.client_id()
    assert waiting.brpop("nothing", 1) is None and idle.client_id() == number
    sentinels = waiting.connection_pool.sentinel_manager
    with (
        mock.patch.object(sentinels, "discover_master", return_value=None),
        contextlib.suppress(redis.ConnectionError),
    ):
        waiting.brpop("nothing", 30)
    assert idle.client_id() != number
