"""`client.transaction` changes several keys at once, all or nothing, and with an id only once."""

import asyncio
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from processes import wait_until

import dkv
from dkv._client.proposals import Proposal


def transfer(tx):
    a, b = int(tx.get("account:a")), int(tx.get("account:b"))
    tx.put("account:a", a - 10)
    tx.put("account:b", b + 10)
    return a - 10


@pytest.fixture
def bank(client3):
    client3.put_many({"account:a": 1000, "account:b": 0})
    return client3


def balances(client):
    return [int(value) for value in client.get_many(["account:a", "account:b"])]


def test_a_transfer_returns_its_result_and_a_get_finds_both_changes(bank):
    for left in range(990, 790, -10):
        assert bank.transaction(transfer) == left
        assert balances(bank) == [left, 1000 - left]


def test_concurrent_transfers_all_count_and_auditors_see_the_whole_sum(bank):
    def work(number):
        for _ in range(10):
            if number < 6:
                bank.transaction(transfer)
            else:
                found = bank.transaction(lambda tx: [tx["account:a"], tx["account:b"]])
                assert sum(map(int, found)) == 1000

    with ThreadPoolExecutor(8) as pool:
        list(pool.map(work, range(8)))
    assert balances(bank) == [400, 600]


@pytest.mark.parametrize(
    "read",
    [
        lambda tx, key: tx.get(key),
        lambda tx, key: tx.get_many([key])[0],
        lambda tx, key: tx.command("GET", key),
    ],
)
def test_what_a_function_learns_from_an_exception_is_a_condition(client3, read):
    client3.delete("was a list")
    client3.command("RPUSH", "was a list", "item")

    def describe(tx):
        try:
            tx.put("description", read(tx, "was a list"))
        except dkv.WrongTypeError:
            client3.put("was a list", "a string", write="all")
            tx.put("description", "a collection")

    client3.transaction(describe)
    assert client3.get("description") == b"a string"


@pytest.mark.parametrize("size", [1, 33, 1 << 20])
@pytest.mark.parametrize("before", [None, b"a"])
def test_the_function_runs_again_if_a_key_that_it_has_read_changes(client3, size, before):
    key, seen = f"changes {size} {before}", []
    if before:
        client3.put(key, before * size)

    def copy(tx):
        seen.append(tx.get(key, None))
        client3.put(key, b"b" * size)
        tx.put("copy", seen[-1] or b"")

    client3.transaction(copy)
    assert seen == [before and before * size, b"b" * size] and client3["copy"] == b"b" * size


def test_a_function_that_only_reads_does_not_wait_until_its_keys_are_quiet(bank):
    runs = []

    def audit(tx):
        runs.append([int(value) for value in tx.get_many(["account:a", "account:b"])])
        bank.transaction(transfer)
        return runs[-1]

    assert bank.transaction(audit) == [990, 10] and len(runs) == 2


def test_a_timeout_ends_the_repetitions(bank):
    def disturbed(tx):
        transfer(tx)
        bank.increment("account:a")

    with pytest.raises(dkv.ConditionError, match="in all 1 runs") as caught:
        bank.transaction(disturbed, timeout=0)
    assert caught.value.outcome == "not applied" and balances(bank) == [1001, 0]


def test_an_exception_changes_nothing(bank):
    def fails(tx):
        transfer(tx)
        tx.get("no such key")

    with pytest.raises(dkv.NotFoundError):
        bank.transaction(fails, id="fails")
    assert balances(bank) == [1000, 0]
    assert bank.transaction(transfer, id="fails") == 990


def test_an_exception_that_comes_from_a_state_that_never_existed_is_not_raised(bank):
    runs = []

    def audit(tx):
        a = int(tx.get("account:a"))
        if not runs:
            runs.append(bank.transaction(transfer))
        assert a + int(tx.get("account:b")) == 1000
        return a

    assert bank.transaction(audit) == 990


def test_an_id_counts_once_and_returns_the_first_result(bank):
    def careful(tx):
        if int(tx.get("account:a")) < 1000:
            raise ValueError("not enough money")
        return {"left": transfer(tx), "note": b"\xff"}

    for function in (careful, careful, transfer):
        assert bank.transaction(function, id="payment-17") == {"left": 990, "note": b"\xff"}
    assert bank.transaction(transfer, id="payment-18") == 980
    assert balances(bank) == [980, 20]


def test_an_id_is_forgotten_after_its_time(bank):
    assert bank.transaction(transfer, id="brief", remember=0.2) == 990
    wait_until(lambda: bank.transaction(transfer, id="brief") == 980, "the id is still known")


def test_a_transaction_reads_its_own_writes(client3):
    def work(tx):
        tx["own:a"] = "one"
        tx.put("own:b", 2.5, ttl=100)
        del tx["own:c"]
        return tx["own:a"], "own:c" in tx, tx.get_many(["own:b", "own:c", "own:d"])

    client3.put("own:c", "old")
    assert client3.transaction(work) == (b"one", False, [b"2.5", None, None])
    assert client3.get_many(["own:a", "own:c"]) == [b"one", None]
    assert 90 < client3.ttl("own:b") <= 100.5


def test_commands_read_and_change_collections(bank):
    runs = []

    def pay(tx):
        runs.append(tx.command("LLEN", "outbox"))
        if len(runs) == 1:
            bank.list("outbox").append("other")
        transfer(tx)
        tx.command("RPUSH", "outbox", f"number {runs[-1]}")

    bank.transaction(pay)
    assert runs == [0, 1] and bank.list("outbox") == [b"other", b"number 1"]
    assert bank.command("LMOVE", "outbox", "sent", "LEFT", "LEFT") == b"other"
    assert bank.command("DEL", "outbox", "sent", "nothing") == 2


def test_a_command_that_fails_undoes_the_whole_transaction(bank):
    def wrong(tx):
        transfer(tx)
        tx.command("RPUSH", "account:b", "item")

    with pytest.raises(dkv.WrongTypeError) as caught:
        bank.transaction(wrong, id="wrong")
    assert caught.value.outcome == "not applied" and balances(bank) == [1000, 0]
    assert bank.transaction(transfer, id="wrong") == 990


def test_a_function_may_use_more_than_a_hundred_keys(client3):
    keys = [f"wide:{i}" for i in range(300)]

    def count_up(tx):
        for key, value in zip(keys, tx.get_many(keys), strict=True):
            tx.put(key, int(value or 0) + 1)

    client3.transaction(count_up)
    client3.transaction(count_up)
    assert client3.get_many(keys) == [b"2"] * 300


def test_mistakes_get_clear_errors_and_change_nothing(bank):
    async def asynchronous(tx):
        transfer(tx)

    def with_transfer(more):
        return lambda tx: (transfer(tx), more(tx))

    many = with_transfer(lambda tx: [tx.put(f"many:{i}", i) for i in range(9_999)])
    large = with_transfer(lambda tx: [tx.put(f"many:{i}", bytes(50 << 20)) for i in range(3)])
    for function, options, kind, said in (
        (many, {}, dkv.InvalidArgumentError, "at most 10,000 keys"),
        (large, {}, dkv.InvalidArgumentError, "bytes|MiB"),
        (with_transfer(lambda tx: tx.put("", 1)), {}, dkv.InvalidArgumentError, "key"),
        (with_transfer(lambda tx: tx.put("k", None)), {}, TypeError, "None"),
        (with_transfer(lambda tx: tx.command("STRLEN", "account:a")), {}, dkv.Error, "read the"),
        (with_transfer(lambda tx: tx.command("HSET", "h")), {}, dkv.Error, "number of arguments"),
        (with_transfer(lambda tx: {"a set"}), {"id": "json"}, TypeError, "as JSON"),
        (transfer, {"id": ""}, dkv.InvalidArgumentError, "1 to 256 bytes"),
        (transfer, {"id": "x", "remember": 0}, dkv.InvalidArgumentError, "remember must be"),
        (transfer, {"id": 17}, TypeError, "str or bytes"),
        (asynchronous, {}, TypeError, "dkv.aio"),
    ):
        with pytest.raises(kind, match=said):
            bank.transaction(function, **options)
    assert balances(bank) == [1000, 0] and not list(bank.keys("many:"))
    with pytest.raises(dkv.PreconditionError, match="is over"):
        bank.transaction(lambda tx: tx).put("late", 1)


def test_asyncio(bank, cluster3):
    async def move(tx):
        a, b = await asyncio.gather(tx.get("account:a"), tx.get("account:b"))
        tx.put("account:a", int(a) - 10)
        tx.put("account:b", int(b) + 10)
        await tx.command("SADD", "balances", a)
        return int(b)

    async def main():
        async with dkv.aio.connect(cluster3.addresses.values()) as db:
            ids = [f"async {i % 10}" for i in range(20)]
            return await asyncio.gather(*(db.transaction(move, id=id) for id in ids))

    results = asyncio.run(main())
    assert results[:10] == results[10:] and sorted(results[:10]) == list(range(0, 100, 10))
    assert balances(bank) == [900, 100] and len(bank.set("balances")) == 10


def test_transfers_go_on_while_a_node_is_down(dkv_cluster, dkv_client):
    dkv_client.put_many({"account:a": 1000, "account:b": 0})
    dkv_cluster.kill(dkv_cluster.ring.owner("account:a"))
    assert [dkv_client.transaction(transfer, id=f"{i}") for i in (1, 2, 2)] == [990, 980, 980]


@pytest.mark.slow
def test_too_much_work_becomes_a_large_request(cluster3, client3):
    client3.command("RPUSH", "unsorted", *(number * 7919 % 100_000 for number in range(60_000)))

    def sort_often(tx):
        for _ in range(30):
            tx.command("SORT", "unsorted", "STORE", "unsorted")

    command = [b"SORT", b"unsorted", b"STORE", b"unsorted"]
    with pytest.raises(dkv.InvalidArgumentError) as raised:
        client3._transaction(Proposal([command] * 30), None, 60)
    assert raised.value.reason == "TOO_MUCH_WORK"
    with cluster3.client(timeout=60) as patient:
        patient.transaction(sort_often)
    found = list(map(int, client3.list("unsorted")))
    assert found == sorted(found)


def test_a_mapping_in_a_transaction_matches_that_of_the_client(client3):
    outside = client3.mapping("stock:", codec="json")
    outside.update(tea=3, rice=[1], salt=None)

    def buy(tx: dkv.Transaction):
        stock = tx.mapping("stock:", codec="json", ttl=600)
        stock["tea"] -= 1
        assert stock.get_many(["tea", "salt", "oil"], 0) == [2, None, 0]
        assert (stock.pop("rice"), stock.pop("rice", 5), stock.get("rice")) == ([1], 5, None)
        del stock["salt"]
        assert "tea" in stock and "salt" not in stock
        for missing in (stock.__getitem__, stock.__delitem__, stock.pop):
            with pytest.raises(KeyError):
                missing("salt")
        with pytest.raises(TypeError, match="cannot list"):
            list(stock)

    client3.transaction(buy)
    assert outside.get_many(["tea", "rice", "salt"], "gone") == [2, "gone", "gone"]
    assert 0 < outside.ttl("tea") <= 600
    assert outside.expire("tea", None) and not outside.expire("oil", 5)
    assert outside.ttl("tea") is None


def test_mappings_with_asyncio(cluster3):
    async def buy(tx: dkv.AsyncTransaction):
        stock = tx.mapping("shelf:", codec="json")
        stock["tea"] = await stock.get("tea", 0) - 1
        return await stock.exists("oil"), await stock.pop("rice")

    async def main():
        async with dkv.aio.connect(cluster3.address("n1")) as db:
            stock = db.mapping("shelf:", codec="json")
            await stock.update(tea=3, rice=1)
            assert await db.transaction(buy) == (False, 1)
            assert await stock.get_many(["tea", "rice"]) == [2, None]
            assert await stock.expire("tea", 600) and 0 < await stock.ttl("tea") <= 600

    asyncio.run(main())


def lose_the_first_run(monkeypatch, client, *later_errors):
    """As if its node hung, and the next one found a conflict."""
    errors = [dkv.ConditionError("a conflict", outcome="unknown"), *later_errors]
    send = client._transaction

    def fail_or_send(*arguments):
        if errors:
            raise errors.pop(0)
        return send(*arguments)

    monkeypatch.setattr(client, "_transaction", fail_or_send)


def test_a_run_that_commits_ends_the_doubt_about_an_earlier_one(bank, monkeypatch, request):
    lose_the_first_run(monkeypatch, bank)
    assert bank.transaction(transfer, id=request.node.name) == 990
    assert balances(bank) == [990, 10]


@pytest.mark.parametrize("end", ["exception", "refusal", "timeout"])
def test_the_outcome_stays_unknown_while_an_earlier_run_may_commit(bank, monkeypatch, end):
    runs = []

    def pay(tx):
        runs.append(transfer(tx))
        if end == "exception" and len(runs) > 1:
            raise ValueError("not enough money")

    refusals = [dkv.BusyError("too busy", outcome="not applied")] * (end == "refusal")
    lose_the_first_run(monkeypatch, bank, *refusals)
    with pytest.raises(dkv.UnavailableError, match="same id") as raised:
        bank.transaction(pay, id=f"in doubt: {end}", timeout=0 if end == "timeout" else None)
    assert raised.value.outcome == "unknown"
    causes = {"exception": ValueError, "refusal": dkv.BusyError, "timeout": dkv.ConditionError}
    assert isinstance(raised.value.__cause__, causes[end])


@pytest.mark.parametrize("has_id", [False, True])
@pytest.mark.parametrize("commits", [False, True])
@pytest.mark.parametrize("end", [ValueError, dkv.BusyError, dkv.ConditionError])
def test_at_quorum_a_call_that_gives_up_settles_its_earlier_run(
    cluster3, bank, monkeypatch, end, commits, has_id
):
    """The first run arrives just before the client's last request, or after the call."""
    sent, id = [], f"settled:{end.__name__}:{commits}" if has_id else None

    def pay(tx):
        left = transfer(tx)
        if sent and end is ValueError:
            raise ValueError("not enough money")
        return left

    def delay_first(proposal, *rest):
        sent.append((proposal, *rest))
        if len(sent) == 1:
            raise dkv.ConditionError("a conflict", outcome="unknown")
        if proposal.conditions and end is dkv.BusyError:
            raise dkv.BusyError("too busy", outcome="not applied")
        if commits and not proposal.conditions:
            bank._transaction(*sent[0])
        return bank._transaction(proposal, *rest)

    timeout = 0 if end is dkv.ConditionError else None
    with cluster3.client(write="quorum") as client:
        monkeypatch.setattr(client, "_transaction", delay_first)
        if commits:
            assert client.transaction(pay, id=id, timeout=timeout) == 990
        else:
            with pytest.raises(end):
                client.transaction(pay, id=id, timeout=timeout)
    bank._transaction(*sent[0])
    assert balances(bank) == ([990, 10] if commits else [1000, 0])
    if has_id:
        assert [bank.transaction(transfer, id=id) for _ in range(2)] == [990, 990]
        assert balances(bank) == [990, 10]


def test_an_expired_receipt_does_not_prove_that_a_run_has_failed(cluster3, bank, monkeypatch):
    def pay(tx):
        if transfer(tx) < 990:
            raise ValueError("paid already")

    def lose_reply(*arguments):
        monkeypatch.undo()
        bank._transaction(*arguments)
        time.sleep(0.5)
        raise dkv.ConditionError("a retry was refused", outcome="unknown")

    with cluster3.client(write="quorum") as client:
        monkeypatch.setattr(client, "_transaction", lose_reply)
        with pytest.raises(dkv.UnavailableError) as raised:
            client.transaction(pay, id="short-lived", remember=0.01)
    assert raised.value.outcome == "unknown" and balances(bank) == [990, 10]
