"""The commands of docs/tutorial.md print what it shows, on real nodes.

A line `...` stands for any number of lines. Ports, process ids and the directory are replaced by
those of this run, and times and the widths of columns are ignored.
"""

import contextlib
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from manual import blocks
from processes import PATIENCE_S, Running, Up, free_ports, wait_until

import dkv

HOME = "/home/you"
TIME = re.compile(r"\d{4}-\d\d-\d\dT[\d:.]+Z")
# These give another answer until the nodes have noticed a kill or a start, and are safe to repeat.
REPEATABLE = re.compile(r"dkv (put|verify)|redis-cli .* get")
FAILING = {"dkv: put needs": 3, "dkv: there is no key": 1}


def steps():
    """Each command with the output that is shown."""
    text = "".join(blocks("docs/tutorial.md", "console"))
    return re.findall(r"^\$ (.*)\n((?:(?!\$ ).*\n)*)", text, re.MULTILINE)


def lines(text):
    return [" ".join(line.split()) for line in TIME.sub("TIME", text).splitlines()]


def matches(shown, printed):
    parts = ("(.*\n)*" if line == "..." else f"{re.escape(line)}\n" for line in lines(shown))
    return re.fullmatch("".join(parts), "".join(f"{line}\n" for line in lines(printed)))


def run(command, shown, environment):
    """Runs a command in a shell, with a longer timeout, and compares its output and status."""
    if command.startswith("redis-cli"):
        command = command.replace("redis-cli", "redis-cli --no-raw")  # as on a terminal
    elif "dkv " in command:
        command += f" --timeout {PATIENCE_S}"
    status = next((status for start, status in FAILING.items() if shown.startswith(start)), 0)
    report = []

    def is_as_shown():
        done = subprocess.run(
            ["sh", "-c", command],
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=2 * PATIENCE_S,
        )
        report.append(f"$ {command}\n{done.stdout}\nstatus {done.returncode}; expected:\n{shown}")
        return done.returncode == status and matches(shown, done.stdout)

    if REPEATABLE.match(command):
        wait_until(is_as_shown, lambda: report[-1])
    else:
        assert is_as_shown(), report[-1]


def real_values(up, table, ports):
    """Maps the tutorial's directory, ports and process ids to those of this run."""
    values = {HOME: str(Path.cwd()), "7004": str(ports[0]), "8004": str(ports[1])}
    with dkv.connect(up.column("n1", 2), timeout=PATIENCE_S) as client:
        members = {member.id: member for member in client.ring.members}
    for node, port, pid in re.findall(r"^(n\d) .*:(\d+) +(\d+) ", table, re.MULTILINE):
        values[pid] = up.column(node, 3)
        values[port] = members[node].address.rpartition(":")[2]
        values[str(int(port) + 1000)] = members[node].plain.rpartition(":")[2]
    return values


def test_only_the_dots_match_other_lines():
    assert matches("a  b\n...\nc\n", "a b \nx\ny\nc") and matches("...\nc\n", "c\n")
    assert not matches("a\n", "a\nb\n") and not matches("", "a") and not matches("1 key", "2 key")


@pytest.mark.slow
@pytest.mark.skipif(not shutil.which("redis-cli"), reason="needs redis-tools")
def test_the_tutorial(tmp_path, monkeypatch):
    (start, table), *story = steps()
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PATH", str(Path(sys.executable).parent), prepend=os.pathsep)
    monkeypatch.setenv("COLUMNS", "300")  # the table has long paths here
    with contextlib.ExitStack() as stack:
        up = stack.enter_context(Up(tmp_path, *start.replace("7001", "0").split()[2:]))
        up.limit.cancel()  # each step has its own limit
        values = real_values(up, table, stack.enter_context(free_ports(2)))

        def here(text):
            return re.sub("|".join(values), lambda found: values[found[0]], text)

        assert matches(here(table), up.text), up.text
        for command, shown in story:
            if background := re.fullmatch(r"dkv-node (.*) 2> (\S+) &", here(command)):
                node = Running(tmp_path / background[2], *background[1].split())
                stack.enter_context(contextlib.closing(node))
                node.await_log("waits to join" if "--join" in command else "listening")
            else:
                run(here(command), here(shown), up.env)
