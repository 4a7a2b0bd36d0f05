"""With write="quorum" and default timeouts, every call that writes succeeds beside a hung node.

Each call runs twice, on equal keys: on a healthy cluster, and while the owner of its key hangs.
Both runs must return the same, and leave the same data.
"""

import contextlib
import inspect
import itertools
import operator
import zlib
from concurrent.futures import ThreadPoolExecutor

import pytest

import dkv
from dkv import hashes, lists, mappings, pipelines, sets, sorted_sets, streams, updates

HUNG = "n1"
AT_ONCE = 8
LIBRARY = """#!lua name=lists
redis.register_function('push', function(keys, args)
    return redis.call('RPUSH', keys[1], args[1])
end)"""


class Case:
    """A key of the node that will hang. Its client is its own, and so suspects no node yet."""

    def __init__(self, client, name, size):
        self.db = client
        names = (f"{name}:{i}:k" for i in itertools.count())
        owned = (key for key in names if client.ring.owner(key) == HUNG)
        self.key, self.other = next(owned), next(owned)
        self.old, self.new = b"o" * size, b"n" * size

    def string(self):
        self.version = self.db.put(self.key, self.old).version
        return self.db

    def filled(self, view, method, items):
        getattr(view, method)(items)
        return view

    def mapping(self):
        return self.string().mapping(self.key.removesuffix("k"))

    def stream(self):
        stream = self.db.stream(self.key)
        for id in "1-1", "2-1":
            stream.append({"f": self.old}, id=id)
        return stream

    def group(self):
        group = self.stream().group("g", after="0-0")
        group.read("first", count=1)
        return group

    def locks(self):
        held, free = (self.db.lock(key, ttl=600, renew=False) for key in (self.key, self.other))
        held.acquire()
        return held, free

    def data(self):
        return digest(
            [
                (contents(self.db, key), self.db.command("TTL", key) > 0)
                for key in (self.key, self.other)
            ]
        )


def contents(db, key):
    match db.command("TYPE", key):
        case "hash":
            return [
                (*item, db.hash(key).ttl(item[0]) is None) for item in sorted(db.hash(key).items())
            ]
        case "list":
            return list(db.list(key))
        case "set":
            return sorted(db.set(key))
        case "zset":
            return list(db.sorted_set(key).items())
        case "stream":
            return [entry.fields for entry in db.stream(key)], db.command("XINFO", "GROUPS", key)
    return (
        db.exists(key, read="quorum")
        if key.startswith("Lock")
        else db.get(key, None, read="quorum")
    )


def digest(value):
    """Keeps plain data short, and leaves out versions and views, which differ between keys."""
    if isinstance(value, bytes | str):
        return (
            value
            if len(value) < 20
            else zlib.crc32(value if isinstance(value, bytes) else value.encode())
        )
    if isinstance(value, dict):
        return digest(sorted(value.items()))
    if isinstance(value, streams.Entry):
        return value.id, digest(value.fields)
    if type(value) in (list, tuple):
        return [digest(item) for item in value]
    return value if isinstance(value, int | float) else type(value).__name__


def if_unchanged(c, write, *value):
    """The search for a lost answer gives the key a new version, so the condition may fail once."""
    try:
        return write(c.key, *value, if_version=c.version)
    except dkv.ConditionError as error:
        found = c.db.get_versioned(c.key, read="quorum")
        assert error.outcome == "not applied" and found.value == c.old
        return write(c.key, *value, if_version=found.version)


def swap(db, c, **options):
    def function(tx):
        old = tx.get(c.key)
        tx.put(c.key, c.new)
        tx.command("INCR", c.other)
        return len(old)

    return db.transaction(function, **options)


def raise_in_second_run(db, c, id=None):
    def function(tx):
        if tx.get(c.other, None):
            raise LookupError("sold out")
        tx.put(c.key, c.new)
        c.rival.put(c.other, "taken")

    with pytest.raises(LookupError, match="sold out"):
        db.transaction(function, id=id)


def commit(c, *command, id=None):
    c.db.transaction(lambda tx: tx.command(*command), id=id)


def refuse_then_commit(c, id=None):
    with pytest.raises(dkv.WrongTypeError) as raised:
        commit(c, "HSET", c.key, "f", c.new, id=id)
    commit(c, "RPUSH", c.key, c.new, id=id)
    return raised.value.outcome


def queued(pipe, c):
    pipe.put(c.key, c.new)
    pipe.increment(c.other)
    return pipe


def push_in_pipeline(c):
    pipe = c.db.pipeline()
    pipe.command("RPUSH", c.key, c.new)
    return pipe.execute()


def memoize(db, c):
    remembered = db.memoize(name=c.key, codec="bytes")(lambda: c.new * db.increment(c.other))
    return remembered(), remembered()


OF_MAPPINGS = {
    "put": lambda m, c: m.put("k", c.new, ttl=600),
    "update": lambda m, c: m.update(k=c.new),
    "expire": lambda m, c: m.expire("k", 600),
    "delete": lambda m, c: m.delete("k"),
    "pop": lambda m, c: m.pop("k"),
    "popitem": lambda m, c: m.popitem(),
    "clear": lambda m, c: m.clear(),
    "__setitem__": lambda m, c: operator.setitem(m, "k", c.new),
    "__delitem__": lambda m, c: operator.delitem(m, "k"),
}

# For each class: how a case gets one, its methods that write no key, and calls of all others.
TABLE = {
    dkv.Client: (
        Case.string,
        "__array__ __enter__ __exit__ close exists get_versioned scan snapshot "
        "counter hash list lock mapping pipeline set sorted_set stream "  # see their classes
        "events publish subscribe "
        "caches cancel_change change compact declare_lost disable_events doctor enable_events "
        "plan recover set_cache sizes stats status top usage verify",
        {
            "put": lambda db, c: db.put(c.key, c.new),
            "put ttl": lambda db, c: db.put(c.key, c.new, ttl=600),
            "put if_absent": lambda db, c: db.put(c.other, c.new, if_absent=True),
            "put if_version": lambda db, c: if_unchanged(c, db.put, c.new),
            "put_many": lambda db, c: db.put_many({c.key: c.new, c.other: c.new}),
            "delete": lambda db, c: db.delete(c.key),
            "delete if_version": lambda db, c: if_unchanged(c, db.delete),
            "delete_many": lambda db, c: db.delete_many([c.key, c.other]),
            "increment": lambda db, c: db.increment(c.other),
            "expire": lambda db, c: db.expire(c.key, 600),
            "command GETSET": lambda db, c: db.command("GETSET", c.key, c.new),
            "command APPEND": lambda db, c: db.command("APPEND", c.key, c.new),
            "command MSET": lambda db, c: db.command("MSET", c.key, "short", c.other, c.new),
            "command RENAME": lambda db, c: db.command("RENAME", c.key, c.other),
            "command EVAL": lambda db, c: db.command(
                "EVAL", "return redis.call('RPUSH', KEYS[1], ARGV[1])", 1, c.other, c.new
            ),
            "command FCALL": lambda db, c: db.command("FCALL", "push", 1, c.other, c.new),
            "transaction": swap,
            "transaction id": lambda db, c: swap(db, c, id=c.key),
            "transaction raises": raise_in_second_run,
            "transaction id raises": lambda db, c: raise_in_second_run(db, c, id=c.key),
            "memoize": memoize,
            "__setitem__": lambda db, c: operator.setitem(db, c.key, c.new),
            "__delitem__": lambda db, c: operator.delitem(db, c.key),
        },
    ),
    pipelines.Pipeline: (
        lambda c: c.string().pipeline(),
        "__enter__ __setitem__ command delete exists expire hash increment list put set "
        "sorted_set stream",  # these only queue commands
        {
            "execute": lambda pipe, c: queued(pipe, c).execute(),
            "__exit__": lambda pipe, c: queued(pipe, c).__exit__(None, None, None),
        },
    ),
    mappings.TypedMapping: (
        Case.mapping,
        "__bool__",
        {
            **OF_MAPPINGS,
            "update_value": lambda m, c: m.update_value("k", bytes.swapcase),
            "setdefault": lambda m, c: c.db.mapping().setdefault(c.other, c.new),
        },
    ),
    hashes.Hash: (
        lambda c: c.filled(c.db.hash(c.key), "update", {"k": c.old}),
        "",
        {
            **OF_MAPPINGS,
            "increment": lambda h, c: h.increment("n"),
            "setdefault": lambda h, c: h.setdefault("n", c.new),
        },
    ),
    lists.List: (
        lambda c: c.filled(c.db.list(c.key), "extend", [c.old, b"last"]),
        "index",
        {
            "append": lambda q, c: q.append(c.new),
            "appendleft": lambda q, c: q.appendleft(c.new),
            "extend": lambda q, c: q.extend([c.new]),
            "extendleft": lambda q, c: q.extendleft([c.new]),
            "insert": lambda q, c: q.insert(1, c.new),
            "pop": lambda q, c: q.pop(),
            "popleft": lambda q, c: q.popleft(),
            "popleft timeout": lambda q, c: q.popleft(timeout=60),
            "remove": lambda q, c: q.remove(c.old),
            "reverse": lambda q, c: q.reverse(),
            "rotate": lambda q, c: q.rotate(-1),
            "trim": lambda q, c: q.trim(0, 1),
            "clear": lambda q, c: q.clear(),
            "__iadd__": lambda q, c: operator.iadd(q, [c.new]),
            "__setitem__": lambda q, c: operator.setitem(q, 0, c.new),
            "__delitem__": lambda q, c: operator.delitem(q, 0),
        },
    ),
    sets.Set: (
        lambda c: c.filled(c.db.set(c.key, codec="bytes"), "add", c.old),
        "__and__ __or__ __sub__ __xor__ __rand__ __ror__ __rsub__ __rxor__ isdisjoint",
        {
            "add": lambda s, c: s.add(c.new),
            "discard": lambda s, c: s.discard(c.old),
            "remove": lambda s, c: s.remove(c.old),
            "pop": lambda s, c: s.pop(),
            "clear": lambda s, c: s.clear(),
            "update": lambda s, c: s.update({c.new}),
            "difference_update": lambda s, c: s.difference_update({c.old}),
            "intersection_update": lambda s, c: s.intersection_update({c.new}),
            "symmetric_difference_update": lambda s, c: s.symmetric_difference_update({c.new}),
            "__ior__": lambda s, c: operator.ior(s, {c.new}),
            "__isub__": lambda s, c: operator.isub(s, {c.old}),
            "__iand__": lambda s, c: operator.iand(s, {c.new}),
            "__ixor__": lambda s, c: operator.ixor(s, {c.new}),
        },
    ),
    sorted_sets.SortedSet: (
        lambda c: c.filled(c.db.sorted_set(c.key, codec="bytes"), "update", {c.old: 1}),
        "by_rank by_score rank",
        {
            "update": lambda z, c: z.update({c.new: 2}),
            "setdefault": lambda z, c: z.setdefault(c.new, 2),
            "increment": lambda z, c: z.increment(c.old),
            "delete": lambda z, c: z.delete(c.old),
            "pop": lambda z, c: z.pop(c.old),
            "popitem": lambda z, c: z.popitem(),
            "remove_by_rank": lambda z, c: z.remove_by_rank(0, 1),
            "remove_by_score": lambda z, c: z.remove_by_score(0, 2),
            "clear": lambda z, c: z.clear(),
            "__setitem__": lambda z, c: operator.setitem(z, c.new, 2),
            "__delitem__": lambda z, c: operator.delitem(z, c.old),
        },
    ),
    streams.Stream: (
        Case.stream,
        "follow last_id range read",
        {
            "append": lambda s, c: s.append({"f": c.new}, id="3-1"),
            "extend": lambda s, c: len(s.extend([{"f": c.new}])),
            "delete": lambda s, c: s.delete("1-1"),
            "trim": lambda s, c: s.trim(1),
            "clear": lambda s, c: s.clear(),
            "group": lambda s, c: s.group("g").unread(),
        },
    ),
    streams.Group: (
        Case.group,
        "pending unread",
        {
            "read": lambda g, c: g.read("second"),
            "consume": lambda g, c: next(g.consume("second")),
            "claim": lambda g, c: g.claim("second", 0),
            "ack": lambda g, c: g.ack("1-1"),
            "destroy": lambda g, c: g.destroy(),
        },
    ),
    updates.Counter: (
        lambda c: c.string().counter(c.other),
        "value",
        {"add": lambda n, c: n.add(2)},
    ),
    updates.Lock: (
        Case.locks,
        "",
        {
            "acquire": lambda locks, c: bool(locks[1].acquire()),
            "renew": lambda locks, c: (locks[0].renew(), locks[0].release()),
            "release": lambda locks, c: locks[0].release(),
            "__enter__": lambda locks, c: bool(locks[1].__enter__()),
            "__exit__": lambda locks, c: locks[0].__exit__(None, None, None),
        },
    ),
}

# Calls of the client on a list. Only a node can tell whether they are large requests.
ON_LISTS = {
    "transaction RPUSH": lambda _, c: commit(c, "RPUSH", c.key, c.new),
    "transaction id RPUSH": lambda _, c: commit(c, "RPUSH", c.key, c.new, id=c.key),
    "transaction HSET": lambda _, c: commit(c, "HSET", c.other, "f", c.new),
    "transaction LPOP": lambda _, c: commit(c, "LPOP", c.key),
    "transaction refused": lambda _, c: refuse_then_commit(c),
    "transaction id refused": lambda _, c: refuse_then_commit(c, id=c.key),
    "command LMOVE": lambda _, c: c.db.command("LMOVE", c.key, c.other, "LEFT", "LEFT"),
    "pipeline RPUSH": lambda _, c: push_in_pipeline(c),
}

READS = (
    "__contains__ __getitem__ __iter__ __len__ __reversed__ "
    "copy count get get_many items keys ttl values watch"
)
ROWS = [(lists.List, *row) for row in ON_LISTS.items()]
ROWS += [(kind, *row) for kind, (_, _, calls) in TABLE.items() for row in calls.items()]


@pytest.mark.parametrize("kind", TABLE)
def test_the_table_has_every_public_method(kind):
    _, others, calls = TABLE[kind]
    methods = {name for name, _ in inspect.getmembers(kind, inspect.isfunction)} - set(dir(object))
    methods.discard("__annotate_func__")  # Python 3.14 adds it to a class with annotations
    public = {name for name in methods if not name.startswith("_") or name.endswith("__")}
    assert public - {*others.split(), *READS.split()} == {name.split()[0] for name in calls}


@pytest.mark.long
@pytest.mark.parametrize("first", range(0, len(ROWS), AT_ONCE))
@pytest.mark.parametrize("size", [10, 1 << 20], ids=["small", "1MiB"])
def test_a_call_that_writes_takes_effect_once_beside_a_hung_node(size, first):
    with dkv.Cluster(4) as cluster, contextlib.ExitStack() as stack:

        def prepare(kind, write, label):
            make, _, _ = TABLE[kind]
            case = Case(stack.enter_context(cluster.client(write="quorum")), label, size)
            case.rival, subject = rival, make(case)
            return case, lambda: digest(write(subject, case))

        rival = stack.enter_context(cluster.client(write="quorum"))
        rival.command("FUNCTION", "LOAD", LIBRARY)
        expected, cases, calls = {}, {}, {}
        for kind, name, write in ROWS[first : first + AT_ONCE]:
            row = f"{kind.__name__}.{name}"
            control, call = prepare(kind, write, f"{row} healthy")
            before = control.data()
            expected[row] = call(), control.data()
            assert expected[row][1] != before, f"{row} writes nothing"
            cases[row], calls[row] = prepare(kind, write, row)
        cluster.pause(HUNG)
        with ThreadPoolExecutor(AT_ONCE) as pool:
            ended = {row: pool.submit(call) for row, call in calls.items()}
        cluster.resume(HUNG)
        failed = [f"{row}: {one.exception()!r}" for row, one in ended.items() if one.exception()]
        assert not failed, "\n".join(failed)
        cluster.wait_ready()
        assert {row: (one.result(), cases[row].data()) for row, one in ended.items()} == expected
