"""Task queues and Django Channels work unchanged. Producers and workers use different nodes.

arq needs an older redis-py than the other libraries. So it is installed into build/arq instead of
.venv. Delete that folder to get a newer version.
"""

import contextlib
import os
import re
import subprocess
import sys
import textwrap
import threading
from concurrent.futures import ThreadPoolExecutor

import kombu
import pytest
import redis
from processes import PATIENCE_S, wait_until
from redis_clients import connect

import dkv
import support


class Application:
    """The module `jobs` of a user, which gets the address of its node in URL.

    PATIENT_URL is for large requests: on a busy machine, they outlast redis-py's default timeout.
    """

    def __init__(self, cluster, directory, source, path=""):
        self.cluster, self.directory, self.path = cluster, directory, path
        prelude = "import os\nURL = os.environ['URL']\n"
        prelude += f"PATIENT_URL = URL + '?socket_timeout={3 * PATIENCE_S}'\n"
        (directory / "jobs.py").write_text(prelude + textwrap.dedent(source))

    def options(self, node):
        url = f"redis://{self.cluster.plain_address(node)}"
        environment = os.environ | {"URL": url, "PYTHONPATH": f"{self.directory}:{self.path}"}
        return {"cwd": self.directory, "env": environment, "text": True}

    def run(self, node, code):
        """Returns the lines that the code prints."""
        command = [sys.executable, "-c", "from jobs import *\n" + textwrap.dedent(code)]
        done = subprocess.run(
            command, capture_output=True, timeout=5 * PATIENCE_S, **self.options(node)
        )
        assert done.returncode == 0, done.stderr
        return done.stdout.splitlines()

    @contextlib.contextmanager
    def worker(self, node, arguments):
        with (self.directory / "worker.log").open("a") as log:
            command = [sys.executable, "-m", *arguments.split()]
            with subprocess.Popen(command, stdout=log, stderr=log, **self.options(node)) as process:
                try:
                    yield process
                finally:
                    process.terminate()
                    killer = threading.Timer(PATIENCE_S, process.kill)
                    killer.start()
                    process.wait()
                    killer.cancel()


@pytest.fixture
def client(cluster3):
    with connect(cluster3, "n3", decode_responses=False) as client:
        client.flushall()
        yield client


# ---- Celery ----

CELERY = """
    import time
    from celery import Celery, chord

    app = Celery("jobs", broker=URL, backend=URL)

    @app.task
    def add(a, b):
        return a + b

    @app.task
    def total(numbers):
        return sum(numbers)

    @app.task
    def report(size):
        return os.urandom(size // 2).hex()

    @app.task(ignore_result=True)
    def note(number, awaited=".", padding=""):
        while not os.path.exists(awaited):
            time.sleep(0.02)
        with open("done", "a") as file:
            print(number, file=file)
"""
CELERY_WORKER = "celery -A jobs worker --concurrency 2"


def noted(directory):
    file = directory / "done"
    return [int(line) for line in file.read_text().split()] if file.exists() else []


@pytest.mark.long
def test_celery_as_broker_and_result_backend(cluster3, client, tmp_path):
    application = Application(cluster3, tmp_path, CELERY)
    with application.worker("n1", CELERY_WORKER):
        printed = application.run(
            "n2",
            """
            print(add.delay(1, 2).get())
            print((add.s(1, 1) | add.s(5)).delay().get())
            print(chord(add.s(i, i) for i in range(10))(total.s()).get())
            print(add.apply_async((2, 2), countdown=0.2, priority=6).get())
            print(type(add.delay(1, "text").get(propagate=False)).__name__)
            print(len(app.control.ping(timeout=60, limit=1)))
            print(len(report.delay(20_000_000).get()))
            """,
        )
    assert printed == ["3", "7", "90", "4", "TypeError", "1", "20000000"]


@pytest.mark.long
def test_a_celery_worker_finishes_all_jobs_during_a_rolling_restart(tmp_path, n_nodes):
    with dkv.Cluster(n_nodes, 3, directory=tmp_path / "cluster") as cluster:
        application = Application(cluster, tmp_path, CELERY)
        application.run("n2", "for i in range(500): note.delay(i, '.' if i < 490 else 'restarted')")
        with application.worker("n1", CELERY_WORKER):
            for i, node in enumerate(cluster.nodes):
                wait_until(lambda i=i: len(noted(tmp_path)) > 20 + 100 * i, "the worker goes on")
                cluster.restart(node)
            (tmp_path / "restarted").touch()
            wait_until(
                lambda: set(noted(tmp_path)) == set(range(500)),
                lambda: f"missing: {set(range(500)) - set(noted(tmp_path))}",
            )
    assert "Connection to broker lost" in (tmp_path / "worker.log").read_text()


def test_the_examples_of_the_manual(cluster3, client, tmp_path):
    page = (support.ROOT / "docs/queues.md").read_text()
    code = re.search("```python\n(.*?)\n```", page, re.S)[1]
    source = code.replace("127.0.0.1:8001", cluster3.plain_address("n1"))
    Application(cluster3, tmp_path, source).run("n1", "app.send_task('work')")
    assert client.llen("celery") == 1


@pytest.mark.long
def test_a_celery_worker_fetches_no_more_delayed_jobs_than_its_limit(cluster3, client, tmp_path):
    """The jobs have more than 1 MiB together. Those that are due wait behind them."""
    source = CELERY + "    app.conf.worker_eta_task_limit = 70\n"
    application = Application(cluster3, tmp_path, source)
    send = "for i in range(80): note.apply_async((i, '.', 'x' * 5000), countdown=3600)"
    application.run("n2", send)
    with application.worker("n1", CELERY_WORKER):
        wait_until(lambda: client.hlen("unacked") >= 70, "the worker has fetched its jobs")
        application.run(
            "n2", f"{send}\nnote.delay(0)\nassert app.control.ping(timeout=60, limit=1)"
        )
        assert (client.hlen("unacked"), client.llen("celery"), noted(tmp_path)) == (70, 91, [])
        client.delete("celery")  # so that the worker can return its jobs


def test_a_celery_worker_without_a_majority_loses_only_the_job_that_it_has_not_noted(monkeypatch):
    def fail_first(*arguments):
        cluster.kill("n2")
        cluster.kill("n3")
        append(*arguments)

    with dkv.Cluster(3, 3) as cluster:
        url = f"redis://{cluster.plain_address('n1')}"
        with kombu.Connection(url) as connection, connection.SimpleQueue("jobs") as queue:
            for job in "noted", "taken", "waiting":
                queue.put(job)
            assert queue.get_nowait().payload == "noted"
            qos = queue.channel.qos
            append, qos.restore_at_shutdown = qos.append, False
            monkeypatch.setattr(qos, "append", fail_first)
            with pytest.raises(redis.ResponseError, match="NOREPLICAS"):
                queue.get(timeout=60)
            cluster.start("n2")
            cluster.start("n3")
            wait_until(lambda: has_all_replicas(url), "the nodes are back")
        options = {"transport_options": {"visibility_timeout": 0}}
        with (
            kombu.Connection(url, **options) as connection,
            connection.SimpleQueue("jobs") as queue,
        ):
            queue.channel.qos.restore_visible()
            assert {queue.get_nowait().payload for _ in range(len(queue))} == {"noted", "waiting"}


def has_all_replicas(url):
    with redis.Redis.from_url(url) as client, contextlib.suppress(redis.ResponseError):
        return client.set("any key", "")


# ---- the others ----


@pytest.mark.long
def test_huey(cluster3, client, tmp_path):
    source = """
        from huey import PriorityRedisHuey, RedisHuey

        huey = (PriorityRedisHuey if os.path.exists("priorities") else RedisHuey)("jobs", url=URL)

        @huey.task()
        @huey.lock_task("one at a time")
        def add(a, b):
            return a + b
    """
    application = Application(cluster3, tmp_path, source)
    for _ in range(2):
        with application.worker("n1", "huey.bin.huey_consumer jobs.huey"):
            printed = application.run(
                "n2",
                """
                results = [add(i, i) for i in range(20)] + [add.schedule((5, 6), delay=0.5)]
                print(sum(result.get(blocking=True) for result in results), huey.pending_count())
                """,
            )
        assert printed == ["391 0"]
        (tmp_path / "priorities").touch()


@pytest.fixture
def has_large_request(cluster3):
    """The test must cause a request that is too large to run in one piece."""

    def begun():
        return sum(status["large_requests"] for status in cluster3.status().values())

    before = begun()
    yield
    assert begun() > before


@pytest.mark.long
def test_huey_reads_12000_due_jobs_at_once(cluster3, client, tmp_path, has_large_request):
    source = """
        from datetime import datetime
        from huey import RedisHuey

        huey = RedisHuey("jobs", url=PATIENT_URL)

        @huey.task()
        def note(number, padding):
            pass
    """
    application = Application(cluster3, tmp_path, source)
    application.run(
        "n1",
        """
        huey.storage.conn = pipeline = huey.storage.conn.pipeline(transaction=False)
        for i in range(12_000):
            huey.add_schedule(note.s(i, "x" * 50, eta=datetime(2020, 1, 1)))
        pipeline.execute()
        """,
    )
    printed = application.run(
        "n2",
        """
        numbers = sorted(task.args[0] for task in huey.read_schedule())
        print(numbers == list(range(12_000)), huey.scheduled_count())
        """,
    )
    assert printed == ["True 0"]


@pytest.mark.long
@pytest.mark.parametrize(
    ("n", "size"), [pytest.param(4500, 300, marks=pytest.mark.release), (17, 150_000)]
)
def test_a_dramatiq_worker_fetches_all_delayed_jobs(
    cluster3, client, tmp_path, n, size, has_large_request
):
    """It keeps them in its memory. When it stops, it returns them."""
    source = """
        import dramatiq
        from dramatiq.brokers.redis import RedisBroker

        dramatiq.set_broker(RedisBroker(url=PATIENT_URL))

        @dramatiq.actor
        def note(number, padding):
            with open("done", "a") as file:
                print(number, file=file)
    """
    application = Application(cluster3, tmp_path, source)
    application.run(
        "n2",
        f"""
        from concurrent.futures import ThreadPoolExecutor

        def send(i):
            note.send_with_options(args=(i, "x" * {size}), delay=3_600_000 if i else 1)

        with ThreadPoolExecutor(16) as pool:
            list(pool.map(send, range({n})))
        """,
    )
    with application.worker("n1", "dramatiq jobs --processes 1 --threads 8"):
        wait_until(lambda: not client.llen("dramatiq:default.DQ"), "the worker has all jobs")
        wait_until(lambda: noted(tmp_path) == [0], "the due job has run")
    assert client.llen("dramatiq:default.DQ") == client.hlen("dramatiq:default.DQ.msgs") == n - 1
    assert "Traceback" not in (tmp_path / "worker.log").read_text()


@pytest.mark.long
def test_dramatiq_also_with_the_jobs_of_a_dead_worker(cluster3, client, tmp_path):
    source = """
        import dramatiq
        from dramatiq.brokers.redis import RedisBroker
        from dramatiq.results import Results
        from dramatiq.results.backends import RedisBackend

        broker = RedisBroker(url=URL, heartbeat_timeout=3000, maintenance_chance=200_000)
        broker.add_middleware(Results(backend=RedisBackend(url=PATIENT_URL)))
        dramatiq.set_broker(broker)

        @dramatiq.actor(store_results=True)
        def add(a, b):
            return a + b
    """
    application = Application(cluster3, tmp_path, source)
    taken, worker = application.run(
        "n3",
        """
        add.send(40, 2)
        print(next(broker.consume("default")).encode().decode(), broker.broker_id, sep="\\n")
        """,
    )
    with application.worker("n1", "dramatiq jobs --processes 1 --threads 2"):
        printed = application.run(
            "n2",
            f"""
            sent = [add.send(i, i) for i in range(20)]
            sent += [add.send_with_options(args=(5, 6), delay=200)]
            sent += [dramatiq.Message.decode({taken!r}.encode())]
            print(sum(one.get_result(block=True, timeout=120_000) for one in sent))
            """,
        )
        wait_until(lambda: not client.zscore("dramatiq:__heartbeats__", worker), "it is forgotten")
    assert printed == ["433"]
    assert "Traceback" not in (tmp_path / "worker.log").read_text()


@pytest.mark.long
def test_rq_with_its_results_in_streams(cluster3, client, tmp_path):
    source = """
        from datetime import timedelta
        import redis, rq

        queue = rq.Queue(connection=redis.Redis.from_url(PATIENT_URL))

        def add(a, b):
            return a + b
    """
    application = Application(cluster3, tmp_path, source)
    worker = f"rq.cli worker --with-scheduler --url redis://{cluster3.plain_address('n1')}"
    with application.worker("n1", worker):
        printed = application.run(
            "n2",
            """
            jobs = [queue.enqueue(add, i, i) for i in range(10)]
            jobs += [queue.enqueue(add, 1, 2, depends_on=jobs[-1])]
            jobs += [queue.enqueue_in(timedelta(seconds=0.2), add, 5, 6)]
            print(sum(job.latest_result(timeout=120).return_value for job in jobs))
            failed = queue.enqueue(add, 1, "text")
            print(failed.latest_result(timeout=120).type.name, len(failed.results()))
            print(queue.finished_job_registry.count, queue.failed_job_registry.count, queue.count)
            job = queue.enqueue("os.urandom", 20_000_000)
            print(len(job.latest_result(timeout=120).return_value))
            """,
        )
    assert printed == ["104", "FAILED 1", "12 1 0", "20000000"]


@pytest.mark.long
def test_rq_empties_a_queue_of_6500_jobs(cluster3, client, tmp_path, has_large_request):
    source = """
        import redis, rq

        queue = rq.Queue(connection=redis.Redis.from_url(PATIENT_URL))
    """
    application = Application(cluster3, tmp_path, source)
    application.run(
        "n1", "for _ in range(26): queue.enqueue_many([queue.prepare_data('os.getpid')] * 250)"
    )
    assert application.run("n2", "print(queue.empty(), queue.count)") == ["6500 0"]
    assert client.keys("rq:job:*") == []


@pytest.mark.long
def test_arq(cluster3, client, tmp_path):
    home = support.installed("arq", "arq")
    source = """
        import asyncio
        import arq

        async def add(context, a, b):
            if a == 3 and context["job_try"] == 1:
                raise arq.Retry()
            return a + b

        class Settings:
            functions = [add]
            redis_settings = arq.connections.RedisSettings.from_dsn(URL)
            poll_delay = 0.1
    """
    application = Application(cluster3, tmp_path, source, home)
    with (
        application.worker("n1", "arq jobs.Settings"),
        application.worker("n3", "arq jobs.Settings"),
    ):
        printed = application.run(
            "n2",
            """
            async def main():
                pool = await arq.create_pool(Settings.redis_settings)
                jobs = [await pool.enqueue_job("add", i, i, _job_id=f"j{i}") for i in range(20)]
                jobs += [await pool.enqueue_job("add", 5, 6, _defer_by=0.2)]
                print(await pool.enqueue_job("add", 0, 0, _job_id="j0"))
                print(sum([await job.result(poll_delay=0.05) for job in jobs]))

            asyncio.run(main())
            """,
        )
    assert printed == ["None", "391"]


@pytest.mark.long
def test_taskiq_with_streams(cluster3, client, tmp_path):
    source = """
        import asyncio
        from taskiq_redis import RedisAsyncResultBackend, RedisStreamBroker

        broker = RedisStreamBroker(URL).with_result_backend(RedisAsyncResultBackend(URL))

        @broker.task(task_name="add")
        async def add(a, b):
            return a + b
    """
    application = Application(cluster3, tmp_path, source)
    worker = "taskiq worker --workers 1 jobs:broker"
    with application.worker("n1", worker), application.worker("n3", worker):
        printed = application.run(
            "n2",
            """
            async def main():
                await broker.startup()
                tasks = [await add.kiq(i, i) for i in range(100)]
                print(sum([(await task.wait_result()).return_value for task in tasks]))
                await broker.shutdown()

            asyncio.run(main())
            """,
        )
        wait_until(lambda: not client.xpending("taskiq", "taskiq")["pending"], "all are confirmed")
    assert printed == ["9900"] and client.xinfo_groups("taskiq")[0]["entries-read"] == 100


@pytest.mark.slow
def test_workers_break_no_watch_of_a_new_job(cluster3, client):
    """These are the transactions of arq, which would take the job for a duplicate, and drop it."""

    def work(number):
        address = cluster3.plain_address(cluster3.nodes[number % 3])
        with redis.Redis.from_url(f"redis://{address}") as own, own.pipeline() as pipeline:
            for job in (f"job:{number}:{i}" for i in range(20)):
                pipeline.watch(job)
                pipeline.multi()
                pipeline.set(job, "").zadd("arq:queue", {job: 1}).execute()
                pipeline.zrem("arq:abort", job).zrem("arq:queue", job).delete(job).execute()

    with ThreadPoolExecutor(8) as pool:
        list(pool.map(work, range(8)))
    assert client.keys() == []


@pytest.mark.slow
@pytest.mark.parametrize("layer", ["core.RedisChannelLayer", "pubsub.RedisPubSubChannelLayer"])
def test_channels_redis(layer, cluster3, client, tmp_path):
    source = f"""
        import asyncio
        import channels_redis.core, channels_redis.pubsub

        one = channels_redis.{layer}(hosts=[URL])
        other = channels_redis.{layer}(hosts=["redis://{cluster3.plain_address("n2")}"])
    """
    printed = Application(cluster3, tmp_path, source).run(
        "n1",
        """
        async def main():
            a, b = await one.new_channel(), await other.new_channel()
            await one.group_add("room", a)
            await other.group_add("room", b)
            waiting = asyncio.gather(one.receive(a), other.receive(b))
            # The layer for publish/subscribe does not wait for the confirmation of SUBSCRIBE.
            while "PubSub" in type(one).__name__ and await listeners() < 2:
                await asyncio.sleep(0.02)
            await other.group_send("room", {"type": "hello"})
            print([message["type"] for message in await waiting])
            for i in range(10):
                await other.send(a, {"type": "count", "i": i})
            print([(await one.receive(a))["i"] for _ in range(10)])
            await one.flush()
            await other.flush()

        async def listeners():
            clients = [layer._get_layer()._shards[0]._redis for layer in (one, other)]
            return sum([len(await each.pubsub_channels("*room")) for each in clients])

        asyncio.run(main())
        """,
    )
    assert printed == ["['hello', 'hello']", str(list(range(10)))]
    assert client.keys() == []
