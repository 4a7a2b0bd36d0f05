"""`dkv ls`: patterns, and keys that are no plain text."""

import base64
import contextlib
import itertools
import json
import os
import random
import subprocess
import sys

import pytest
import redis
from click.testing import CliRunner
from processes import PATIENCE_S, command_environment

from dkv import cli
from dkv._client import patterns

ODD = [
    b"odd\x1b[2J",
    b"odd\nline",
    b"odd\xff'\\",
    "odd\x9b\u202e".encode(),
    b"odd ",
    "oddë".encode(),
]


@pytest.fixture
def ls(cluster3, client3):
    client3.put_many(dict.fromkeys([*ODD, b"user:1:name", b"user:1:age", b"user:22:name"], b""))

    def ls(*words):
        words = ["ls", "--connect", cluster3.address("n1"), *words]
        return CliRunner().invoke(cli.main, words, catch_exceptions=False)

    return ls


def test_patterns_select_keys(ls):
    assert sorted(ls("--match", "user:*:name").output.split()) == ["user:1:name", "user:22:name"]
    assert ls("user:2", "--match", "*name").output == "user:22:name\n"
    assert ls("u", "--match", "user:?:n*").output == "user:1:name\n"
    assert ls("odd", "--match", "user:*").output == ""


def test_a_star_in_a_prefix_gets_a_hint(ls):
    done = ls("user:*")
    assert done.exit_code == 0 and done.output.endswith("write: dkv ls --match 'user:*'\n")
    assert ls("nothing").output == ""


def test_types_are_shown_and_selected(ls, client3):
    client3.put("typed:string", "a")
    client3.sorted_set("typed:zset")["a"] = 1
    assert sorted(ls("typed:", "-l").output.splitlines()) == [
        "string typed:string",
        "zset   typed:zset",
    ]
    assert ls("--type", "zset", "--json").output == '{"key": "typed:zset", "type": "zset"}\n'


def test_scripts_get_every_byte(ls):
    assert sorted(ls("odd", "-0").stdout_bytes.split(b"\0")[:-1]) == sorted(ODD)
    lines = ls("odd", "--json").stdout_bytes
    keys = [
        line["key"].encode() if "key" in line else base64.b64decode(line["key_base64"])
        for line in map(json.loads, lines.splitlines())
    ]
    assert sorted(keys) == sorted(ODD) and lines.isascii()
    assert ls("odd\n").stdout_bytes == b"odd\nline\n"
    assert ls("-0", "--json").exit_code == 2


@pytest.mark.slow
def test_a_terminal_gets_keys_that_the_shell_reads_back(ls, cluster3):
    screen, terminal = os.openpty()
    command = [sys.executable, "-m", "dkv", "ls", "odd"]
    subprocess.run(command, stdout=terminal, env=command_environment(cluster3), timeout=PATIENCE_S)
    os.close(terminal)
    shown = b""
    with os.fdopen(screen, "rb", buffering=0) as file, contextlib.suppress(OSError):
        while data := file.read(4096):
            shown += data
    lines = shown.decode().splitlines()
    assert all(map(str.isprintable, lines)) and {"oddë", r"$'odd\nline'"} < set(lines)
    echoed = subprocess.check_output(["bash", "-c", r"printf '%s\0' " + " ".join(lines)])
    assert sorted(echoed.split(b"\0")[:-1]) == sorted(ODD)


def test_patterns_match_the_same_keys_as_in_a_node(cluster3, client3):
    client3.delete_many(client3.keys())
    keys = [bytes(key) for n in (1, 2, 3) for key in itertools.product(b"ab]-\\\n", repeat=n)]
    client3.put_many(dict.fromkeys(keys, b""))
    chance = random.Random(1)
    with redis.from_url(f"redis://{cluster3.plain_address('n1')}") as node:
        for _ in range(300):
            pattern = bytes(chance.choices(b"aab***?[[]]^-\\\n", k=chance.randint(1, 7)))
            prefix, matches = patterns.compile(pattern)
            found = set(filter(matches, keys))
            assert found == set(node.keys(pattern)), pattern
            assert all(key.startswith(prefix) for key in found)


def test_the_prefix_of_a_pattern_and_many_stars():
    assert patterns.compile(rb"a\*b?c")[0] == b"a*b"
    assert not patterns.compile(b"*a" * 200 + b"*b")[1](b"a" * 1024)
