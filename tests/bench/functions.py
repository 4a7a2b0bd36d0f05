"""The CPU time of three nodes for one FCALL, by the size of its library."""

import statistics
from pathlib import Path

import redis

import dkv

NODES = ("n1", "n2", "n3")
SIZES = {"small": 1000, "large": 150_000}
BODIES = {"incr": "return redis.call('INCR', keys[1])", "constant": "return 1"}
FILLER = "local v = redis.call('GET', keys[1]) if v then return tonumber(v) + %d end return args[1]"
CALLS, RUNS = 150, 5


def library(name, size):
    def function(suffix, body):
        return f"redis.register_function('{name}_{suffix}', function(keys, args) {body} end)\n"

    code = f"#!lua name={name}\n" + "".join(function(*pair) for pair in BODIES.items())
    while len(code) < size:
        code += function(len(code), FILLER % len(code))
    return code


def cpu_us(cluster):
    threads = [path for n in NODES for path in Path(f"/proc/{cluster.pid(n)}/task").iterdir()]
    return sum(int((path / "schedstat").read_text().split()[0]) for path in threads) / 1000


def per_call(cluster, clients, function, keys):
    began = cpu_us(cluster)
    for i in range(CALLS):
        clients[i % len(clients)].fcall(function, len(keys), *keys)
    return (cpu_us(cluster) - began) / CALLS


if __name__ == "__main__":
    with dkv.Cluster(len(NODES)) as cluster:
        clients = [redis.from_url(f"redis://{cluster.plain_address(node)}") for node in NODES]
        for name, size in SIZES.items():
            clients[0].function_load(library(name, size))
        for body, keys in ("incr", ["counter"]), ("constant", []):
            runs = [
                [per_call(cluster, clients, f"{n}_{body}", keys) for n in SIZES]
                for _ in range(RUNS)
            ]
            for size, times in zip(SIZES.values(), zip(*runs, strict=True), strict=True):
                print(f"{body}, {size // 1000} KB: {statistics.median(times):.0f} µs")
