"""Each sentence about the state of the cluster is true.

The test repeats the same moment outside of the page and looks at the world itself.
"""

import re
from collections.abc import Callable

import pytest
from page_facts import Facts

from dkv.sim import replay

pytestmark = [pytest.mark.release, pytest.mark.xdist_group("page")]

NODES = r"(?:n\d+(?:, | and )?)+"


def named(text: str) -> set[str]:
    return set(re.findall(r"n\d+", text))


def is_split(facts: Facts, text: str) -> bool:
    side = named(text)
    rest = facts.members - side
    return all(facts.unreachable(node) == rest for node in side)


def is_catching_up(facts: Facts, text: str) -> bool:
    """They have old copies, or have lost data and were not compared with all others since."""
    old = set().union(*facts.waiting().values())
    for difference in facts.world.differences():  # after a restart, the latest writes count too
        old |= {node for node in difference.behind if facts.world.trace.filter("kill", node=node)}
    for node in named(text) - old:
        wiped = facts.world.trace.filter("wipe", node=node)
        synced = facts.world.trace.filter("log", node=node, text="it is in sync")
        if not wiped or (synced and synced[-1].time > wiped[-1].time):
            return False
    return True


def is_clock(facts: Facts, text: str) -> bool:
    found = re.search(r"(n\d+) is ([\d.,]+) ([sh]) (fast|slow)", text)
    assert found
    ms = round(float(found[2].replace(",", "")) * {"s": 1000, "h": 3_600_000}[found[3]])
    return facts.clocks == {found[1]: ms if found[4] == "fast" else -ms}


def becomes_identical(facts: Facts, _: str) -> bool:
    """Except for values that are being written, which reach all copies within a second."""
    before = not facts.waiting()
    facts.world.run(seconds=2)
    is_good = not facts.waiting() if facts.is_changing() else facts.world.converged()
    return before and is_good


STEPS = {
    "1 of 4: new nodes connect to the others": "new nodes join",
    "3 of 4: the new copies are complete and answer reads now": "the new nodes have all keys",
    "4 of 4: the former copies are not used any more": "the nodes that leave have no keys any more",
}


def is_changing(facts: Facts, text: str) -> bool:
    """Nodes with higher numbers than 5 were not there at the beginning."""
    is_new = {int(node[1:]) > 5 for node in named(text)}
    return facts.is_changing() and is_new == {"joining" in text}


def has_failed(facts: Facts, text: str) -> bool:
    kinds = [kind for word, kind in {"reads": "get", "writes": "put"}.items() if word in text]
    return all(facts.has_failed(kind, 5) for kind in kinds)


def refusing(facts: Facts) -> set[str]:
    full = {node for node, disk in facts.disks.items() if disk == "full"}
    return facts.members - facts.nodes("running") | full


Check = Callable[[Facts, str], bool]
SENTENCES: dict[str, Check] = {
    rf"{NODES} (is|are) down": lambda facts, text: facts.nodes("ended") == named(text),
    rf"{NODES} (is|are) paused": lambda facts, text: facts.nodes("paused") == named(text),
    rf"{NODES} cannot reach the other nodes": is_split,
    rf"{NODES} cannot reach each other": lambda facts, text: facts.cuts == {frozenset(named(text))},
    r"\d+ connections are cut": lambda facts, text: len(facts.cuts) == int(text.split()[0]),
    rf"{NODES} (is|are) catching up": is_catching_up,
    r"the clock of n\d+ is [\d.,]+ [sh] (fast|slow)": is_clock,
    rf"the clocks of {NODES} are wrong": lambda facts, text: set(facts.clocks) == named(text),
    rf"the disks? of {NODES} (is|are) (full|slow)": lambda facts, text: (
        {node for node, disk in facts.disks.items() if disk == text.split()[-1]} == named(text)
    ),
    r"\d+ keys? waits? to be copied": lambda facts, text: (
        len(facts.waiting()) == int(text.split()[0])
    ),
    r"all copies are identical": becomes_identical,
    r"all nodes are up": lambda facts, _: facts.nodes("running") == facts.members,
    r"clients still reach all nodes": lambda facts, _: bool(facts.cuts),
    r"a node refuses writes at level “quorum” if it reaches fewer than 2 copies": (
        lambda facts, _: facts.quorum_decides()
    ),
    r"each key is on \d of \d+ nodes": lambda facts, text: (
        [int(number) for number in re.findall(r"\d+", text)]
        == [facts.world.ring.replication, len(facts.members)]
    ),
    r"a new value reaches them within a second": becomes_identical,
    r"the default level “all” needs all 3 copies for a write": lambda facts, _: facts.all_decides(),
    r"the cluster goes on working": lambda facts, _: (
        facts.can_read_all() and facts.can_write_all("all")
    ),
    r"(some )?(reads|writes|reads and writes) have failed( in the last 5 s)?": has_failed,
    r"every key can still be read": lambda facts, _: facts.can_read_all(),
    rf"writes to the keys of {NODES} fail at the default level “all”, which needs all 3 copies": (
        lambda facts, text: (
            named(text) == refusing(facts) and facts.writes_fail("all", named(text), 1)
        )
    ),
    r"level “quorum” still works": lambda facts, _: (
        "slow" not in facts.disks.values() and facts.can_write_all()
    ),
    r"level “quorum” fails too where fewer than 2 are left": lambda facts, _: facts.writes_fail(
        "quorum", refusing(facts), 2
    ),
    r"some keys may be unreadable for now": lambda facts, _: (
        len({entry.node for entry in facts.world.trace.filter("kill")}) >= 3
    ),
    r"keys that only these nodes hold cannot be read": lambda facts, _: not facts.can_read_all(),
    rf"{NODES} (is|are) (joining|leaving)": is_changing,
    rf"{NODES} wants? to join": lambda facts, text: (
        not any(facts.world.trace.filter("start", node=node) for node in named(text))
    ),
    r"the other nodes vote on that": lambda facts, _: not facts.is_changing(),
    rf"step ({'|'.join(STEPS)})": lambda facts, text: facts.last_step() == STEPS[text[5:]],
    r"step 2 of 4: \d+ % of the copies that move have arrived": lambda facts, text: (
        facts.percent_moved() == int(text.split()[4])
    ),
    rf"this waits for {NODES}": lambda facts, text: (
        named(text) == {node for node in facts.world.nodes if facts.world.state(node) != "running"}
    ),
}

# Steps, each with the seconds that pass afterwards.
SCRIPTS = {
    "nothing": [(3.0, [])],
    "kill": [(0.4, ["kill,1"]), (4.0, []), (0.3, ["start,1"]), (3.0, [])],
    "default level": [(2.0, ["load,12,all,one", "kill,2"]), (2.5, ["start,2"])],
    "kill two": [(3.0, ["kill,1", "kill,3"]), (5.0, ["start,1", "start,3"])],
    "kill three": [(3.0, ["kill,1", "kill,2", "kill,3"])],
    "pause": [(4.0, ["pause,2"]), (5.0, ["resume,2"])],
    "wipe": [(0.3, ["wipe,2"]), (0.5, []), (0.7, []), (5.0, [])],
    "split": [(5.0, ["split,aabbb"]), (0.5, ["heal"]), (4.0, [])],
    "cut one path": [(5.0, ["cut,1,2"]), (3.0, ["cut,3,5"])],
    "split twice": [(0.3, ["split,aabbb", "split,abbba", "wipe,3"]), (5.0, ["kill,1"])],
    "all copies": [(2.0, ["kill,1", "kill,2", "wipe,3"]), (0.3, ["start,1", "start,2"])],
    "kill and wipe": [(3.0, ["kill,1"]), (0.3, ["wipe,2"]), (3.0, [])],
    "clock": [(1.0, ["clock,2,-7200000"])],
    "clocks": [(1.0, ["clock,3,10000"]), (9.0, []), (4.0, ["clock,4,-3600000"])],
    "full disks": [(4.0, ["disk,1,full", "disk,2,full"])],
    "disks": [(4.0, ["disk,1,full"]), (2.0, ["disk,1,ok"]), (4.0, ["disk,2,slow"])],
    "add": [(0.1, ["add"]), *[(0.7, [])] * 8],
    "remove": [(0.1, ["remove,2"]), *[(0.7, [])] * 7],
    "replace": [(2.0, ["kill,3"]), (0.1, ["replace,3"]), *[(0.7, [])] * 9],
    "add and kill": [(1.5, ["add"]), (2.0, ["kill,2"]), (6.0, ["start,2"]), (2.0, [])],
    "several": [(4.0, ["kill,4", "clock,1,5000", "disk,2,slow"])],
}


@pytest.mark.parametrize("name", SCRIPTS)
def test_each_sentence_is_true(open_page, name: str) -> None:
    page = open_page("nodes=5&copies=3&seed=3&at=100000&do=0,load,12,quorum,one")
    act = "async (step) => { await dkv.act(...step.split(',')); dkv.setPlaying(false); }"
    for seconds, steps in SCRIPTS[name]:
        for step in steps:
            page.evaluate(act, step)
        page.evaluate("s => { dkv.cluster.run(dkv.cluster.now + s * 1e6); dkv.look(); }", seconds)
        link = page.evaluate("dkv.cluster.link()")
        text = page.inner_text("#verdict h2") + " " + page.inner_text("#verdict p")
        text = re.sub(r", and \d other things are wrong", "", text)
        if page.locator("#figures .bad").count():
            assert re.search("fail|refuses", text), f"{text!r} hides failures: {link}"
        facts = None
        for sentence in filter(None, re.split(r"\.(?: |$)|, and |, but ", text)):
            words = sentence if re.match(r"n\d", sentence) else sentence[0].lower() + sentence[1:]
            checks = [check for form, check in SENTENCES.items() if re.fullmatch(form, words)]
            assert checks, f"no check for {words!r}"
            for check in checks:
                facts = facts or Facts(replay(link))
                before = facts.world.trace_hash, facts.world.time
                assert check(facts, words), f"{words!r}: {link}"
                if (facts.world.trace_hash, facts.world.time) != before:
                    facts = None  # the check has used this world up
