"""A failure of the API, of DNS or of a token stops no pod, but the end of the release does."""

import socket

import pytest
from fake_kubernetes import has_all_values

from dkv._kubernetes import network, stopping
from dkv._kubernetes.api import ApiError

SERVICE = "db-redis.shop.svc"


def attempt(pod):
    return stopping._Hook(pod).attempt()


def resolve_with(monkeypatch, failures):
    """Replaces DNS. `failures` has the error for the API's name, and that for the Service's."""

    def resolve(host, *arguments, **options):
        if host == "127.0.0.1":
            return real(host, *arguments, **options)
        if failure := failures[("kubernetes.default.svc", f"{SERVICE}.example.").index(host)]:
            raise socket.gaierror(failure, "no address")
        return [(socket.AF_INET, socket.SOCK_STREAM, 0, f"{host}.example", ("127.0.0.1", 0))]

    real = socket.getaddrinfo
    monkeypatch.setattr(socket, "getaddrinfo", resolve)
    monkeypatch.setenv("DKV_POD_SERVICE", SERVICE)


@pytest.mark.slow
def test_a_hook_waits_through_every_failure_of_the_api(pods):
    pods.install(3)
    pods.api.error = 503
    hook = pods.delete(0)
    for pods.api.error in (503, 401, 403, 404, 200):  # the last one has a damaged body
        hook.waits(f"the Kubernetes API replies {pods.api.error}")
    (token := pods.directory / "account/token").rename(token.with_name("away"))
    hook.waits("the Kubernetes API does not answer")
    pods.api.error = None
    token.with_name("away").rename(token)
    hook.ends()


@pytest.mark.slow
def test_a_scale_down_goes_on_after_the_token_has_expired(pods):
    pods.install(4)
    pods.kill(1)
    pods.api.replicas = 3
    hook = pods.delete(3)
    hook.waits("no answer from db-1")
    pods.api.error = 401
    hook.waits("the Kubernetes API replies 401 Unauthorized for statefulsets/db; no answer from")
    pods.start(1)
    hook.ends()
    assert has_all_values(pods.await_members(3))


def test_an_unexpected_error_does_not_end_a_hook(pods, monkeypatch):
    replies = [{}, {"spec": None}]
    monkeypatch.setattr("dkv._kubernetes.pod.POLL_S", 0)
    pods.enter(0, monkeypatch).retry("stop", lambda: replies.pop(0)["spec"])
    assert not replies


@pytest.mark.slow
def test_a_pod_that_cannot_find_any_node_stays_for_as_long_as_its_own_serves(pods, monkeypatch):
    pods.install(3)
    monkeypatch.setenv("DKV_NODE_LISTEN", "127.0.9.10")
    pods.address = pods.address.replace("127.0.9.1", "127.0.9.2")  # nothing listens there
    hook = stopping._Hook(pods.enter(0, monkeypatch))
    monkeypatch.setattr(stopping, "SILENCE_S", 0)
    assert hook.attempt()
    pods.kill(0)
    assert hook.attempt() is None


@pytest.mark.parametrize(
    "metadata",
    [None, {"uid": "first", "deletionTimestamp": "2030-01-01T00:00:00Z"}, {"uid": "second"}],
    ids=["deleted", "being deleted", "installed again"],
)
def test_a_pod_stops_when_its_stateful_set_is_gone(pods, monkeypatch, metadata):
    pods.api.metadata, pods.api.deleted["db-0"] = metadata, "2030-01-01T00:00:00Z"
    assert attempt(pods.enter(0, monkeypatch)) is None


def test_a_pod_without_an_account_stops_when_dns_confirms_the_end(pods, monkeypatch):
    resolve_with(monkeypatch, (None, socket.EAI_NONAME))
    pod = pods.enter(0, monkeypatch)
    for pods.api.error in (401, 403):
        assert attempt(pod) is None
    pods.api.error = 503
    with pytest.raises(ApiError):
        attempt(pod)


@pytest.mark.parametrize(
    "failures", [(None, None), (None, socket.EAI_AGAIN), (socket.EAI_NONAME, socket.EAI_NONAME)]
)
def test_failing_dns_confirms_nothing(monkeypatch, failures):
    resolve_with(monkeypatch, failures)
    assert not network.service_is_gone()
