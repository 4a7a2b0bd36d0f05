"""LangChain's cache works unchanged.

LangChain is large, and brings a plugin for pytest. So it is installed into build/langchain instead
of .venv, and runs in its own process. Delete that folder to get a newer version.
"""

import os
import subprocess
import sys

import pytest
import redis

import support

pytestmark = pytest.mark.release

PROGRAM = """
import sys
import redis
from langchain_community.cache import RedisCache
from langchain_core.language_models import FakeListLLM

def model(url):
    cache = RedisCache(redis.Redis.from_url(url), ttl=3600)
    return FakeListLLM(responses=["first", "second", "third"], cache=cache)

a, b, c = map(model, sys.argv[1:])
print(a.invoke("one?"), a.invoke("one?"), a.invoke("two?"), b.invoke("two?"))
c.cache.clear()
print(a.invoke("one?"), c.invoke("one?"))
"""


@pytest.fixture(scope="module")
def langchain():
    """The environment of a process that can import LangChain."""
    home = support.installed("langchain", "langchain-community")
    ours = {k: v for k, v in os.environ.items() if not k.startswith(("LANGCHAIN_", "LANGSMITH_"))}
    return ours | {"PYTHONPATH": str(home)}


def test_langchain_asks_the_model_once_for_each_prompt(langchain, cluster3):
    urls = [f"redis://{cluster3.plain_address(node)}" for node in cluster3.nodes[:3]]
    command = [sys.executable, "-c", PROGRAM, *urls]
    done = subprocess.run(command, env=langchain, capture_output=True, text=True)
    assert done.stdout == "first first second second\nthird third\n", done.stderr
    with redis.Redis.from_url(urls[1]) as client:
        (key,) = client.keys()
        assert client.type(key) == b"hash" and 0 < client.ttl(key) <= 3600
