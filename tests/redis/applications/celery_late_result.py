"""Waits for a result that is stored during a reconnect, between Celery's MGET and SUBSCRIBE."""

import celery
import redis
from turns import finish

app = celery.Celery()
app.config_from_object("celeryconfig")
client = app.backend.client


def store_and_subscribe(**options):
    del client.pubsub
    app.backend.mark_as_done("job", 42)
    return client.pubsub(**options)


def break_once():  # Celery calls `on_interval` only once
    client.pubsub = store_and_subscribe
    with app.backend.result_consumer.reconnect_on_error():
        raise redis.ConnectionError


finish(app.AsyncResult("job").get(on_interval=break_once), "results")
