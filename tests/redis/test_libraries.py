"""Python libraries that were written for Redis work unchanged, through different nodes."""

import datetime
import http.server
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis
from processes import PATIENCE_S, run_python, wait_until

HOUR_S = 3600


@pytest.fixture
def urls(cluster3):
    return [f"redis://{cluster3.plain_address(node)}" for node in cluster3.nodes[:3]]


@pytest.fixture
def clients(urls):
    """Clients of three different nodes. The cluster is empty."""
    clients = [redis.Redis.from_url(url) for url in urls]
    clients[0].flushall()
    yield clients
    for client in clients:
        client.close()


def at_once(function, arguments):
    with ThreadPoolExecutor(len(arguments)) as pool:
        return list(pool.map(function, arguments))


def check_exclusion(clients, new_lock):
    """Increments by GET and SET get lost unless only one thread at a time has the lock."""

    def count(client):
        for _ in range(5):
            with new_lock(client):
                seen = int(client.get("count") or 0)
                time.sleep(0.002)
                client.set("count", seen + 1)

    at_once(count, clients * 2)
    assert [client.get("count") for client in clients] == [b"30"] * 3


# ---- redis-py ----


def test_the_lock_of_redis_py_excludes_clients_of_all_nodes(clients):
    check_exclusion(clients, lambda client: client.lock("lock", timeout=HOUR_S, sleep=0.005))
    assert not clients[0].exists("lock")


def test_the_lock_of_redis_py_is_extended_and_expires(clients):
    first, second, _ = (client.lock("lock", timeout=HOUR_S, sleep=0.01) for client in clients)
    assert first.acquire() and not second.acquire(blocking=False)
    assert first.extend(HOUR_S) and clients[2].ttl("lock") > HOUR_S
    assert first.reacquire() and 0 < clients[2].ttl("lock") <= HOUR_S
    assert first.extend(0.05, replace_ttl=True)
    assert second.acquire(blocking_timeout=PATIENCE_S)
    with pytest.raises(redis.exceptions.LockNotOwnedError):
        first.release()
    assert second.owned()
    second.release()
    assert not first.locked()


def test_transactions_of_redis_py_sell_each_ticket_once(clients):
    def sell(pipeline):
        left = int(pipeline.hget("concert", "tickets"))
        pipeline.multi()
        if left:
            pipeline.hset("concert", "tickets", left - 1)
        return left

    def sell_all(client):
        return list(iter(lambda: client.transaction(sell, "concert", value_from_callable=True), 0))

    clients[0].hset("concert", "tickets", 30)
    sold = [ticket for tickets in at_once(sell_all, clients) for ticket in tickets]
    assert sorted(sold) == list(range(1, 31))


def test_a_url_names_the_database(clients, urls):
    with redis.Redis.from_url(f"{urls[0]}/1") as one, redis.Redis.from_url(f"{urls[1]}/1") as same:
        assert one.set("key", "one") and clients[0].set("key", "zero")
        assert (same.get("key"), clients[1].get("key")) == (b"one", b"zero")
        same.flushdb()
        assert (one.get("key"), clients[0].get("key")) == (None, b"zero")


# ---- Django and Flask ----

# Django's settings belong to the whole process.
DJANGO_REDIS = """
import sys
from concurrent.futures import ThreadPoolExecutor
from django.conf import settings
settings.configure(CACHES={
    name: {"BACKEND": "django_redis.cache.RedisCache", "LOCATION": f"{url}/1"}
    for name, url in zip("abc", sys.argv[1:])})
from django.core.cache import caches

def visit(name):
    cache = caches[name]
    with cache.lock("lock", timeout=3600, sleep=0.005):
        cache.set("visitors", cache.get("visitors", []) + [name])
    return cache.incr("visits")

a, b, c = caches.all()
a.set("visits", 0, timeout=3600)
with ThreadPoolExecutor(6) as pool:
    assert sorted(pool.map(visit, "abc" * 10)) == list(range(1, 31))
assert sorted(b.get("visitors")) == sorted("abc" * 10)
assert b.decr("visits", 5) == 25 and 0 < c.ttl("visits") <= 3600
with a.lock("lock"):
    assert not b.lock("lock").acquire(blocking=False)
assert not c.has_key("lock")
assert a.delete_pattern("visito*") == 1 and b.keys("*") == ["visits"]
try:
    a.incr("absent")
except ValueError:
    print("not found")
"""


@pytest.mark.slow
def test_django_redis_counts_and_locks(clients, urls):
    done = run_python(DJANGO_REDIS, *urls)
    assert (done.stdout, done.stderr) == ("not found\n", "")
    with redis.Redis.from_url(f"{urls[0]}/1") as one:
        assert one.get(":1:visits") == b"25" and clients[0].keys() == []


CACHEOPS = """
import sys
import django
from django.conf import settings
settings.configure(
    INSTALLED_APPS=["django.contrib.contenttypes", "django.contrib.auth", "cacheops"],
    DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}},
    CACHEOPS={"auth.*": {"ops": "all", "timeout": 3600}},
    CACHEOPS_REDIS=sys.argv[1],
    DEBUG=True)
django.setup()
from django.contrib.auth.models import Group
from django.db import connection
with connection.schema_editor() as editor:
    editor.create_model(Group)

def read_all():
    connection.queries_log.clear()
    names = {Group.objects.filter(pk__gt=-n)[0].name for n in range(2000)}
    print(*names, len(connection.queries))

group = Group.objects.create(name="old")
read_all()
read_all()
group.name = "new"
group.save()
read_all()
"""


@pytest.mark.long
def test_django_cacheops_invalidates_2000_queries_at_once(clients, urls):
    command = [sys.executable, "-c", CACHEOPS, urls[1]]
    done = subprocess.run(command, capture_output=True, text=True, timeout=5 * PATIENCE_S)
    assert (done.stdout, done.stderr) == ("old 2000\nold 0\nnew 2000\n", "")


def limited_app(url, strategy):
    import flask
    import flask_limiter

    app = flask.Flask("shop")
    app.limiter = flask_limiter.Limiter(
        lambda: flask.request.args["user"], app=app, storage_uri=url, strategy=strategy
    )

    @app.route("/yearly")
    @app.limiter.limit("10 per year")
    def yearly():
        return "welcome"

    @app.route("/often")
    @app.limiter.limit("1 per second")
    def often():
        return "welcome"

    return app


def status(app, path):
    return app.test_client().get(path).status_code


@pytest.mark.slow
@pytest.mark.parametrize("strategy", ["fixed-window", "moving-window", "sliding-window-counter"])
def test_flask_limiter_shares_a_limit_between_servers(clients, urls, strategy):
    apps = [limited_app(url, strategy) for url in urls]
    found = at_once(lambda app: status(app, "/yearly?user=ann"), apps * 6)
    assert sorted(found) == [200] * 10 + [429] * 8
    assert status(apps[0], "/yearly?user=bob") == 200
    assert [clients[1].ttl(key) > HOUR_S for key in clients[0].keys("*")] == [True, True]
    wait_until(lambda: status(apps[0], "/often?user=ann") == 429, "the limit is reached")
    wait_until(lambda: status(apps[1], "/often?user=ann") == 200, "the window has passed")
    apps[2].limiter.reset()
    assert status(apps[0], "/yearly?user=ann") == 200


@pytest.mark.slow
def test_flask_caching_clears_more_than_1000_keys(clients, urls):
    import flask
    import flask_caching

    configs = [{"CACHE_TYPE": "RedisCache", "CACHE_REDIS_URL": url} for url in urls]
    first, second, third = (flask_caching.Cache(flask.Flask("shop"), config=c) for c in configs)
    pages = {f"page {i}": i for i in range(1500)}
    clients[0].set("not of the cache", "stays")
    first.set_many(pages, timeout=HOUR_S)
    assert second.get_many(*pages) == list(pages.values())
    assert second.clear()
    assert third.get_many(*pages) == [None] * len(pages)
    assert clients[2].keys() == [b"not of the cache"]


# ---- others ----


def redlock(client, seconds=HOUR_S):
    """One cluster is one master."""
    import pottery

    return pottery.Redlock(key="lock", masters={client}, auto_release_time=seconds)


@pytest.mark.slow
def test_the_redlock_of_pottery_excludes_clients_of_all_nodes(clients):
    check_exclusion(clients, redlock)
    assert clients[0].keys() == [b"count"]


@pytest.mark.slow
def test_the_redlock_of_pottery_is_extended_and_expires(clients):
    import pottery

    first, second = redlock(clients[0]), redlock(clients[1])
    assert first.acquire() and not second.acquire(blocking=False)
    assert 0 < first.locked() <= HOUR_S and not second.locked()
    assert clients[2].expire(first.key, HOUR_S // 2)
    first.extend()
    assert clients[2].ttl(first.key) > HOUR_S // 2
    first.release()
    short = redlock(clients[2], 0.5)
    assert short.acquire(timeout=PATIENCE_S) and second.acquire(timeout=PATIENCE_S)
    with pytest.raises(pottery.ReleaseUnlockedLock):
        short.release()
    assert second.locked()


@pytest.fixture
def website():
    """The URL of a server whose answer is the number of requests so far."""
    requests = []

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            requests.append(self.path)
            self.send_response(200)
            self.end_headers()
            self.wfile.write(str(len(requests)).encode())

    with http.server.HTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.02,)).start()
        yield f"http://127.0.0.1:{server.server_port}"
        server.shutdown()


@pytest.mark.slow
def test_requests_cache_shares_responses(clients, website):
    import requests_cache

    first, second, third = sessions = [
        requests_cache.CachedSession(backend="redis", connection=client, expire_after=HOUR_S)
        for client in clients
    ]
    for session in sessions:
        session.trust_env = False  # no proxy
    assert [session.get(f"{website}/a").text for session in sessions] == ["1"] * 3
    assert second.get(f"{website}/b").text == "2"
    assert third.cache.urls() == [f"{website}/a", f"{website}/b"]
    assert [clients[1].ttl(key) > 0 for key in clients[0].keys("*")] == [True, True]
    third.cache.redirects["moved"] = "there"  # a hash
    assert dict(first.cache.redirects) == {"moved": "there"}
    second.cache.delete(urls=[f"{website}/a"])
    assert [first.get(f"{website}/{page}").text for page in "ab"] == ["3", "2"]
    first.cache.clear()
    assert clients[2].keys() == []


@pytest.mark.slow
def test_apscheduler_runs_the_jobs_that_another_scheduler_stored(clients):
    from apscheduler.events import EVENT_JOB_EXECUTED
    from apscheduler.jobstores.base import ConflictingIdError, JobLookupError
    from apscheduler.jobstores.redis import RedisJobStore
    from apscheduler.schedulers.background import BackgroundScheduler

    def scheduler(client):
        store = RedisJobStore(connection_pool=client.connection_pool)
        scheduler = BackgroundScheduler(jobstores={"default": store}, timezone="UTC")
        scheduler.start(paused=True)
        return scheduler

    now = datetime.datetime.now(datetime.timezone.utc)
    first = scheduler(clients[0])
    first.add_job("math:sqrt", "interval", [4], days=2, id="later")
    first.add_job("math:sqrt", "interval", [9], days=1, id="sooner")
    first.add_job("math:sqrt", "date", [16], run_date=now, id="due", misfire_grace_time=None)
    with pytest.raises(ConflictingIdError):
        first.add_job("math:sqrt", "interval", [1], days=1, id="later")
    first.shutdown()

    second = scheduler(clients[1])
    try:
        assert [job.id for job in second.get_jobs()] == ["due", "sooner", "later"]
        results = []
        second.add_listener(lambda event: results.append(event.retval), EVENT_JOB_EXECUTED)
        second.resume()
        wait_until(lambda: results and not second.get_job("due"), "the job has run")
        assert results == [4]
        second.pause_job("sooner")
        assert clients[2].zrange("apscheduler.run_times", 0, -1) == [b"later"]
        second.remove_job("later")
        with pytest.raises(JobLookupError):
            second.remove_job("later")
        assert clients[2].keys() == [b"apscheduler.jobs"]
    finally:
        second.shutdown()
