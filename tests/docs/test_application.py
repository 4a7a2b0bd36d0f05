"""The manual's FastAPI service answers every request while each node in turn is killed."""

import contextlib
import functools
import re

import pytest
from manual import blocks
from processes import repeating, wait_until

import dkv
from dkv.cli.urls import application_url

STOCK = 1_000_000


@contextlib.contextmanager
def worker():
    """Runs the manual's module, with its own client and event loop."""
    from fastapi.testclient import TestClient

    (example,) = (text for text in blocks("docs/python.md", "python") if "FastAPI" in text)
    exec(example, names := {"__name__": "shop"})
    with TestClient(names["app"]) as service:

        def ask(method, path, status=200, **parameters):
            reply = service.request(method, path, params=parameters)
            assert reply.status_code == status, reply.text
            return reply.json()

        yield ask
        service.portal.call(names["db"].close)


def test_the_guide_shows_the_url_that_is_printed(cluster3):
    (shown,) = blocks("docs/python.md", "sh")
    printed = f"export DKV_CONNECT='{application_url(cluster3)}'\n"
    assert re.sub(r":\d+", "", shown) == re.sub(r":\d+", "", printed)


@pytest.mark.slow
@pytest.mark.filterwarnings("error::RuntimeWarning")  # memoize must keep its results
@pytest.mark.parametrize("nodes", [3, 5])
def test_the_service_answers_every_request_while_each_node_is_killed(nodes, monkeypatch):
    shipped, prices = [], []

    def buy(ask):
        assert ask("GET", "/products/tea") == {"price": 3}
        ask("POST", "/orders/tea")
        shipped.append(ask("POST", "/shipments")["stock"])

    def reprice():
        first("PUT", "/products/milk", price=len(prices), stock=0)
        assert second("GET", "/products/milk") == {"price": len(prices)}
        prices.append(len(prices))

    def await_requests():
        orders, changes = len(shipped) + 6, len(prices) + 3
        wait_until(lambda: len(shipped) > orders and len(prices) > changes, "more requests")

    with dkv.Cluster(nodes, 3) as cluster:
        monkeypatch.setenv("DKV_CONNECT", application_url(cluster))
        with worker() as first, worker() as second:
            first("GET", "/products/tea", 404)
            first("PUT", "/products/tea", price=3, stock=STOCK)
            first("PUT", "/products/milk", price=-1, stock=0)
            with (
                repeating(functools.partial(buy, first)),
                repeating(functools.partial(buy, second)),
                repeating(reprice),
                repeating(lambda: first("GET", "/products/milk")),  # races with `forget`
            ):
                for node in cluster.nodes:
                    await_requests()
                    cluster.kill(node)
                    with worker() as newcomer:
                        buy(newcomer)
                    await_requests()
                    cluster.start(node)
                    cluster.wait_ready()
            first("POST", "/orders/milk", 409)
            first("POST", "/shipments", 404)
    assert sorted(shipped) == list(range(STOCK - len(shipped), STOCK))
