"""A gRPC client that knows only proto/dkv.proto runs commands, and meets collections."""

import hashlib

import grpc
import pytest

INVALID = -2
CONDITION = -19


@pytest.fixture
def d(stubs):
    return stubs.dkv


@pytest.fixture
def request_of(d):
    def make(key, *commands, **rest):
        spelled = [d.Command(arguments=[name, key, *more]) for name, *more in commands]
        return d.CommandRequest(key=key, commands=spelled, **rest)

    return make


@pytest.fixture
def error_of(d):
    def call(method, request):
        with pytest.raises(grpc.RpcError) as caught:
            method(request)
        error = d.Error.FromString(dict(caught.value.trailing_metadata())["dkv-error-bin"])
        return caught.value.code(), error

    return call


def plain(answer):
    kind = answer.WhichOneof("kind")
    if kind in ("array", "set", "map", "pairs"):
        return kind, [plain(item) for item in getattr(answer, kind).items]
    return kind and getattr(answer, kind)


def test_every_kind_of_answer_arrives(kv, d, request_of):
    long = b"x" * 70000
    steps = [
        ([b"ZADD", b"-1.5", long], 1),
        ([b"ZSCORE", long], -1.5),
        ([b"ZSCORE", b"none"], None),
        ([b"ZRANGE", b"0", b"-1", b"WITHSCORES"], ("pairs", [long, -1.5])),
        ([b"ZSCAN", b"0"], ("array", [b"0", ("array", [long, b"-1.5"])])),
        ([b"LLEN"], b"WRONGTYPE Operation against a key holding the wrong kind of value"),
        ([b"SET", b""], b"OK"),
        ([b"GETDEL"], b""),
        ([b"SMEMBERS"], ("set", [])),
        ([b"HINCRBY", b"n", b"-9223372036854775808"], -(2**63)),
        ([b"HGETALL"], ("map", [b"n", b"-9223372036854775808"])),
        ([b"PERSIST"], 0),
        ([b"DEL"], 1),
    ]
    request = request_of(b"kinds", *(command for command, _ in steps))
    [batch] = kv.Session(iter([d.RequestBatch(requests=[d.Request(id=7, command=request)])]))
    assert batch.replies[0].id == 7
    for reply in batch.replies[0].command, kv.Command(request):
        assert [plain(answer) for answer in reply.answers] == [answer for _, answer in steps]
        kinds = [answer.WhichOneof("kind") for answer in reply.answers[5:8]]
        assert kinds == ["error", "status", "data"]
        assert reply.is_write and len(reply.replicas) >= 2


def test_commands_run_only_if_a_watched_key_has_not_changed(kv, d, request_of, error_of):
    push = request_of(b"watched", [b"RPUSH", b"a"], watch=kv.Command(request_of(b"watched")).watch)
    assert kv.Command(push).answers[0].integer == 1
    status, error = error_of(kv.Command, push)
    assert (status, error.code) == (grpc.StatusCode.FAILED_PRECONDITION, CONDITION)
    assert error.outcome == d.OUTCOME_NOT_APPLIED


def test_an_error_has_a_reason_for_programs(kv, d, request_of, error_of):
    kv.Command(request_of(b"reason", [b"SETRANGE", b"999999", b"x"]))
    for commands, reason in [
        ([[b"RENAME", b"other"]], d.REASON_NEEDS_TRANSACTION),
        ([[b"BITCOUNT"]] * 1000, d.REASON_TOO_MUCH_WORK),
        ([[b"GET"]] * 4, d.REASON_NONE),  # the answers are too long
    ]:
        _, error = error_of(kv.Command, request_of(b"reason", *commands))
        assert (error.code, error.reason) == (INVALID, reason)
    kv.Delete(d.DeleteRequest(key=b"reason"))


def test_a_client_without_types_gets_known_errors_and_no_collection(kv, d, request_of, error_of):
    kv.Command(request_of(b"typed:set", [b"SADD", b"a"], awaits_all=True))
    status, error = error_of(kv.Get, d.GetRequest(key=b"typed:set"))
    assert status == grpc.StatusCode.INVALID_ARGUMENT
    assert (error.code, error.type) == (INVALID, d.TYPE_SET)
    listing = d.ListKeysRequest(prefix=b"typed:", with_values=True)

    def list_all(request):
        keys = []
        request.token = request.tag = 0
        while True:
            page = kv.ListKeys(request)
            keys += page.keys
            request.token, request.tag = page.token, page.tag
            if page.last:
                return keys

    assert error_of(list_all, listing)[1].code == INVALID
    listing.any_type = True
    stored = kv.Get(d.GetRequest(key=b"typed:set", any_type=True))
    assert [(key.value, key.type) for key in list_all(listing)] == [(stored.value, d.TYPE_SET)]
    put = d.PutRequest(key=b"typed:set", value=stored.value, type=stored.type)
    assert error_of(kv.Put, put)[1].outcome == d.OUTCOME_NOT_APPLIED


def test_bad_commands_change_nothing(kv, d, request_of, error_of):
    request = request_of(b"bad", [b"SET", b"a"])
    request.commands.add()
    assert error_of(kv.Command, request)[1].code == INVALID
    other = request_of(b"bad", [b"SET", b"a"])
    other.commands.add(arguments=[b"SET", b"other", b"a"])
    assert error_of(kv.Command, other)[1].code == INVALID
    assert kv.Command(request_of(b"bad", [b"EXISTS"])).answers[0].integer == 0


def test_ten_thousand_arguments_fit(kv, request_of):
    reply = kv.Command(request_of(b"many", *[[b"INCR"]] * 5000))
    assert [answer.integer for answer in reply.answers] == list(range(1, 5001))


def test_a_transaction_checks_each_kind_of_condition(kv, d, request_of, error_of):
    kv.Put(d.PutRequest(key=b"tx:a", value=b"5"))
    rename = [d.Command(arguments=[b"RENAME", b"tx:a", b"tx:b"])]
    watch = kv.Command(request_of(b"tx:c")).watch
    for wrong in ({"value": b"6"}, {"sha256": bytes(32)}, {"absent": True}, {"watch": watch}):
        conditions = [d.Expectation(key=b"tx:a", **wrong)]
        _, error = error_of(
            kv.Transaction, d.TransactionRequest(conditions=conditions, commands=rename)
        )
        assert (error.code, error.outcome) == (CONDITION, d.OUTCOME_NOT_APPLIED)
    for malformed in ({}, {"sha256": b"short"}, {"absent": False}):
        conditions = [d.Expectation(key=b"tx:a", **malformed)]
        _, error = error_of(kv.Transaction, d.TransactionRequest(conditions=conditions))
        assert error.code == INVALID and not error.too_large
    conditions = [
        d.Expectation(key=b"tx:a", value=b"5"),
        d.Expectation(key=b"tx:a", sha256=hashlib.sha256(b"5").digest()),
        d.Expectation(key=b"tx:b", absent=True),
        d.Expectation(key=b"tx:c", watch=watch),
    ]
    request = d.TransactionRequest(conditions=conditions, commands=rename, id=b"rename")
    [batch] = kv.Session(iter([d.RequestBatch(requests=[d.Request(id=7, transaction=request)])]))
    first, second = batch.replies[0].command, kv.Transaction(request)
    assert first.answers == second.answers and plain(first.answers[0]) == b"OK"
    assert second.is_repeated and not first.is_repeated
    assert kv.Get(d.GetRequest(key=b"tx:b")).value == b"5"
    many = [d.Command(arguments=[b"GET", b"tx:%d" % i]) for i in range(10_001)]
    assert error_of(kv.Transaction, d.TransactionRequest(commands=many))[1].too_large
