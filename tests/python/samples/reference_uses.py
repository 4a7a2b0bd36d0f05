"""What the Python reference describes in its tables and sentences. Only pyright reads this."""

import array
import asyncio
import json
import math
import pickle
from datetime import timedelta
from decimal import Decimal

import numpy
import pandas
from typing_extensions import assert_type

import dkv


def values(client: dkv.Client) -> None:
    for value in (numpy.zeros((2, 2)).T, numpy.int64(1), numpy.float32(1), array.array("i")):
        client.put("key", value, ttl=timedelta(days=1))
    client["price"] = Decimal("1.5")
    client.put_many(pandas.Series({"a": 1}))
    client.mapping(codec=json)["a"] = client.mapping(codec=pickle)["b"]
    client.list("jobs").popleft(timeout=math.inf)
    assert_type(client.hash("h", codec="str").get_many(["a"], 0), list[str | int])
    with client.pipeline() as pipe:
        pipe["key"] = pipe.hash("h", codec="str")["a"] = "text"
        name = pipe.hash("h", codec="str").get("a")
    assert_type(name.value, str | None)


async def tasks() -> None:
    db = await dkv.aio.connect(max_value="64MiB")
    assert_type(await asyncio.create_task(db.get("key")), bytes)
    await asyncio.gather(db.put("key", 1), asyncio.wait_for(db.ttl("key"), 1))
    async with db.pipeline() as pipe:
        count = pipe.increment("n")
    assert_type(count.value, int)
