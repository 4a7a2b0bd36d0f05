"""Each row of wire/peer_fields.c names the member that its field is called after.

A row serves both directions, so two swapped members would survive every round trip. They would only
break a cluster with nodes of two releases.
"""

import re

import support

ROWS = (support.ROOT / "csrc/common/wire/peer_fields.c").read_text()
PROTO = re.sub("//.*", "", (support.ROOT / "proto/peer.proto").read_text())
# A row's number, and its member after the kind, if it has one.
ROW = re.compile(r"\b(?:FIELD|ARRAY|VERSION|CHOICE)\((\d+), (?:[A-Z]+, )?([\w.]+)")
# The fields whose members have another name.
MEMBERS = {
    "Message.new_pages": "m.pages.list",
    "Hello.horizon": "m.hello.horizons.least",
    "Hello.horizons": "m",
    "Hello.clock_verdict": "m.hello.time.verdict",
    "Hello.highest_feature_level": "m.hello.features.highest",
    "Hello.feature_level": "m.hello.features.level",
    "Pong.clock_verdict": "m.pong.time.verdict",
    "Closing.horizons": "m",
    "Closing.left": "m.close.left.times",
    "Hello.left": "m.hello.left.times",
    "Forward.request": "wire.inner",
    "Lease.digest_low": "m.lease.digest.lo",
    "Lease.digest_high": "m.lease.digest.hi",
}


def rows():
    """Yields message, field and member. A table has the name of its message, in lower case."""
    tables = dict(re.findall(r"dkv_field (\w+)\[\] = \{(.*?)\};", ROWS, re.DOTALL))
    tables["message"] = tables["dkv_head_fields"]
    for message, body in re.findall(r"^message (\w+) \{\n(.*?)^\}", PROTO, re.DOTALL | re.M):
        if message == "MessageBatch":
            continue
        fields = {number: name for name, number in re.findall(r"(\w+) = (\d+);", body)}
        for number, member in ROW.findall(tables[re.sub(r"\B([A-Z])", r"_\1", message).lower()]):
            yield message, fields[number], member


def is_called_after(field, member):
    """For example, `m.cut.from.token` after from_token, or `m.hello.n_members` after members."""
    path = member.split(".")
    return field in (path[-1], re.sub("^(is|n)_", "", path[-1]), "_".join(path[-2:]))


def test_each_row_has_the_member_of_its_field():
    found = list(rows())
    assert len(found) > 150
    others = {
        f"{message}.{field}": member
        for message, field, member in found
        if not is_called_after(field, member)
    }
    assert others == MEMBERS
