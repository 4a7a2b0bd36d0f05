"""A memoized function never returns the result of another call."""

import abc
import asyncio
import collections
import dataclasses
import functools
import inspect
import math
import operator
import os
import subprocess
import sys
import weakref
from concurrent.futures import ThreadPoolExecutor
from threading import Barrier
from unittest import mock

import pytest
from processes import PATIENCE_S

import dkv
from dkv._client import memo_entries
from dkv._client.memo_values import Describer

pytestmark = pytest.mark.filterwarnings("ignore:memoize does not share:RuntimeWarning")


def stored_keys(client):
    """memoize does not wait for a slow replica, which a listing without a snapshot may ask."""
    with client.snapshot() as moment:
        return list(moment.keys("memoize:"))


@pytest.fixture
def client(client3):
    if keys := stored_keys(client3):
        client3.delete_many(keys)
    return client3


class User:
    """Has no description."""

    def __init__(self, number):
        self.number, self.calls = number, 0

    def orders(self):
        self.calls += 1
        return self.number


@dataclasses.dataclass
class Cart:
    number: int

    def orders(self):
        return self.number


@dataclasses.dataclass
class Session:
    """All are equal."""

    user: dataclasses.InitVar[int]

    def __post_init__(self, user):
        self.number = user

    orders = Cart.orders


class Repository(dict):
    def __init__(self, number):
        self.number = number

    orders = Cart.orders


def number_of(user):
    return user.number


def acting_as(user):
    def decorate(function):
        @functools.wraps(function)
        def wrapper():
            return function(user)

        wrapper.__signature__ = inspect.Signature()
        return wrapper

    return decorate


def wrapped(memoize, user):
    return memoize(acting_as(user)(number_of))


def inner_function(memoize, user):
    @memoize
    def orders():
        return user.number

    return orders


def late_variable(memoize, user):
    @memoize
    def orders():
        return later.number

    later = user
    return orders


def list_filled_later(memoize, user):
    users = []

    @memoize
    def orders():
        return users[0].number

    users.append(user)
    return orders


def captured(helper):
    def make(memoize, user):
        get = helper(user)

        @memoize
        def orders():
            return get()

        return orders

    return make


def named_partial(memoize, user):
    partial = functools.update_wrapper(functools.partial(number_of, user), number_of)
    partial.__signature__ = inspect.Signature()
    return memoize(partial)


def callable_object(memoize, user):
    class Orders:
        def __call__(self):
            return user.number

    orders = Orders()
    orders.__qualname__ = "orders"
    return memoize(orders)


def own_attribute(memoize, user):
    @memoize
    def orders():
        return orders.user.number

    orders.user = user
    return orders


def with_attribute(user):
    def get():
        return get.user.number

    get.user = user
    return get


def with_factory(user):
    return functools.partial(operator.getitem, collections.defaultdict(lambda: user.number), 0)


class Slotted(dict):
    __slots__ = ("number",)


def with_slot(user):
    slotted = Slotted()
    slotted.number = user.number
    return lambda: slotted.number


def with_local_class(user):
    @dataclasses.dataclass
    class Local:
        def orders(self):
            return user.number

    local = Local()
    return lambda: local.orders()


CARRIERS = {
    "own attribute": own_attribute,
    "attribute of a captured function": captured(with_attribute),
    "factory of a defaultdict": captured(with_factory),
    "slot": captured(with_slot),
    "method of a local class": captured(with_local_class),
    "closure": inner_function,
    "late variable": late_variable,
    "list filled later": list_filled_later,
    "bound method": lambda memoize, user: memoize(user.orders),
    "wrapper": wrapped,
    "partial": named_partial,
    "callable object": callable_object,
    "captured lambda": captured(lambda user: lambda: user.number),
    "captured default": captured(lambda user: lambda mine=user: mine.number),
    "captured method": captured(lambda user: user.orders),
    "captured partial": captured(lambda user: functools.partial(number_of, user)),
    "captured built-in method": captured(lambda user: user.number.__int__),
}


@pytest.mark.parametrize("kind", [User, Cart, Session, Repository])
@pytest.mark.parametrize("carrier", CARRIERS)
def test_each_user_gets_their_own_result(client, carrier, kind):
    functions = [CARRIERS[carrier](client.memoize(), kind(number)) for number in range(3)]
    assert [function() for function in functions * 2] == [0, 1, 2] * 2


def test_an_owner_keeps_its_result_until_anybody_forgets_it(client):
    user = User(1)
    orders = client.memoize(ttl=60)(user.orders)
    assert (orders(), orders(), user.calls) == (1, 1, 1)
    (key,) = stored_keys(client)
    assert 0 < client.ttl(key) <= 60
    client.memoize()(User(2).orders).forget()
    assert (orders(), orders(), user.calls) == (1, 1, 2)


def test_one_warning_explains_name_and_owners_leave_one_key(client, monkeypatch):
    monkeypatch.setattr(memo_entries, "_advised", set())
    with pytest.warns(RuntimeWarning, match="cannot compare `user`.*name=") as caught:
        assert [inner_function(client.memoize(), User(n))() for n in range(4)] == [0, 1, 2, 3]
    assert [one.filename for one in caught] == [__file__]
    assert len(stored_keys(client)) == 1
    assert [inner_function(client.memoize(name="all"), User(n))() for n in (5, 6)] == [5, 5]


def test_forget_discards_what_an_owner_is_computing(client):
    user = User(1)

    @client.memoize()
    def orders():
        if (number := user.number) == 1:
            user.number = 2
            orders.forget()
        return number

    assert [orders(), orders(), orders()] == [1, 2, 2]


def test_owners_do_not_wait_for_each_other(client):
    both = Barrier(2, timeout=PATIENCE_S)

    def page(number):
        user = User(number)

        @client.memoize()
        def orders():
            both.wait()
            return user.number

        return orders()

    with ThreadPoolExecutor(2) as pool:
        assert list(pool.map(page, (1, 2))) == [1, 2]


def test_a_variable_counts_when_other_code_assigns_it(client):
    calls = 0

    @client.memoize()
    def orders():
        nonlocal calls
        calls += 1
        return user if isinstance(user, int) else user.number

    for number, user in enumerate([0, 1, User(2), User(3)]):  # noqa: B007
        assert (orders(), orders(), calls) == (number, number, number + 1)


def test_a_variable_that_never_rests_does_not_stop_the_call(client, monkeypatch):
    ticks, lock = 0, client.lock

    def ticking_lock(*args, **kwargs):
        nonlocal ticks
        ticks += 1
        return lock(*args, **kwargs)

    @client.memoize()
    def now():
        return ticks

    monkeypatch.setattr(client, "lock", ticking_lock)
    assert now() == ticks


def test_a_captured_mapping_counts_as_a_connection(client):
    def reader(prices):
        @client.memoize()
        def price():
            return prices["tea"]

        return price

    client.put_many({"here:tea": 1, "there:tea": 1})
    here, there = (reader(client.mapping(name, codec="json")) for name in ("here:", "there:"))
    assert here() == 1
    client["there:tea"] = 2
    assert (here(), there()) == (1, 2)


def test_a_changed_object_leaves_no_result_for_unchanged_ones(client):
    cart = Cart(1)
    orders = client.memoize()(cart.orders)
    assert orders() == 1
    cart.number = 2
    orders.forget()
    assert [orders(), client.memoize()(Cart(1).orders)(), orders()] == [2, 1, 2]


def test_equal_closures_share_their_results(client, capsys):
    def make(operation, module):
        @client.memoize()
        def total(number):
            print("computing")
            return operation(number) + total(number - 1) if number else len(module.__name__)

        return total

    for operation, module, result in [
        (abs, math, 5),
        (math.sqrt, os, 3),
        (lambda n: -n, os, 1),
    ] * 2:
        assert make(operation, module)(1) == result
    assert capsys.readouterr().out.count("computing") == 6


def test_functions_with_one_name_and_different_code(client):
    def branch(is_first):
        if is_first:

            @client.memoize()
            def answer():
                return 1
        else:

            @client.memoize()
            def answer():
                return 2

        return answer

    def typed_in(text):
        variables = {"__name__": "__main__", "client": client}
        exec(compile(f"@client.memoize()\ndef answer(): {text}", "<stdin>", "exec"), variables)
        return variables["answer"]

    assert [branch(True)(), branch(False)()] == [1, 2]
    assert [typed_in(f"return {number}")() for number in (1, 2, 1.0)] == [1, 2, 1.0]
    assert len({typed_in("return __import__('random').random()")() for _ in range(2)}) == 1


def test_forget_on_methods(client):
    class Shop:
        stock = 0

        @client.memoize(key=lambda self, item, currency: (item, currency))
        def price(self, item, currency="EUR"):
            """The price."""
            return Shop.stock

        @staticmethod
        @client.memoize()
        def tax(item):
            return Shop.stock

    shop = Shop()
    assert shop.price("tea") == shop.price("tea", "USD") == shop.tax("tea") == 0
    for stock, forget in enumerate(
        [
            lambda: shop.price.forget("tea", "USD"),
            lambda: shop.price.forget(item="tea", currency="USD"),
            lambda: shop.price.forget(shop, "tea", "USD"),
            lambda: shop.price.forget(None, "tea", "USD"),
            lambda: Shop.price.forget(shop, "tea", "USD"),
        ],
        start=1,
    ):
        Shop.stock = stock
        forget()
        assert (shop.price("tea", "USD"), shop.price("tea")) == (Shop.stock, 0)
    shop.price.forget(shop, "tea")
    shop.tax.forget("tea")
    assert shop.price("tea") == shop.tax("tea") == Shop.stock
    with pytest.raises(TypeError, match="item"):
        shop.price.forget()
    with pytest.warns(RuntimeWarning, match="pass the object"):
        Shop.price.forget("tea", "USD")
    assert inspect.ismethod(shop.price) and shop.price == shop.price != Shop().price
    assert str(inspect.signature(shop.price)) == "(item, currency='EUR')"
    assert (shop.price.__name__, shop.price.__doc__) == ("price", "The price.")
    assert not hasattr(shop.price.__wrapped__, "forget")


def test_forget_on_a_class_method_takes_the_class(client):
    prices = iter(range(9))

    class Shop:
        @classmethod
        @client.memoize(name="price", key=lambda cls, item: (cls.__name__, item))
        def price(cls, item):
            return next(prices)

    assert Shop.price("tea") == Shop().price("tea") == 0
    Shop.price.forget(Shop, "tea")
    assert Shop.price("tea") == 1


def test_methods_for_asyncio(cluster3):
    db, user = dkv.aio.connect(cluster3), User(1)

    class Shop:
        @db.memoize(key=lambda self, item: item)
        async def price(self, item):
            await asyncio.sleep(0.01)
            return user.orders()

    async def test():
        async with db:
            assert await asyncio.gather(*(Shop().price("tea") for _ in range(5))) == [1] * 5
            await Shop().price.forget("tea")
            assert (await Shop().price("tea"), user.calls) == (1, 2)

    asyncio.run(test())
    assert all(map(inspect.iscoroutinefunction, (Shop().price, Shop().price.forget, Shop.price)))


SERVICE = """
import sys, dkv

class Shop:
    def price(self):
        print("computing")
        return 3

price = dkv.connect(sys.argv[1]).memoize()(Shop().price)
if sys.argv[2:] == ["forget"]:
    price.forget()
else:
    for _ in sys.stdin:
        print(price(), flush=True)
"""


def test_forget_from_another_process_reaches_an_owner(cluster3, tmp_path):
    (tmp_path / "service.py").write_text(SERVICE)
    command = [sys.executable, tmp_path / "service.py", cluster3.address("n1")]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    with subprocess.Popen(command, **pipes) as service:
        print("\n", file=service.stdin, flush=True)
        assert [service.stdout.readline() for _ in range(3)] == ["computing\n", "3\n", "3\n"]
        subprocess.run([*command, "forget"], check=True, timeout=PATIENCE_S)
        assert service.communicate("\n", timeout=PATIENCE_S)[0] == "computing\n3\n"


def test_tools_take_a_memoized_method_for_a_method(client):
    memoize = client.memoize(key=lambda self, item: item)

    class Shop:
        @memoize
        def price(self, item):
            """Its text."""
            return len(item)

        price.label = "Price"  # as for the admin of Django

    class Branch(abc.ABC):
        @abc.abstractmethod
        @memoize
        def stock(self, item): ...

    shop = Shop()
    assert Shop.price.label == shop.price.label == "Price"
    assert (shop.price.__doc__, shop.price.__module__) == ("Its text.", __name__)
    assert inspect.isabstract(type("Outlet", (Branch,), {}))
    assert inspect.isfunction(vars(Shop)["price"])
    assert shop.price.__func__ is Shop.price
    assert shop.price == shop.price != Shop().price
    assert weakref.WeakMethod(shop.price)()("tea") == 3
    mock.create_autospec(Shop, instance=True).price("tea")
    with mock.patch.object(Shop, "price", autospec=True) as price:
        shop.price("tea")
    price.assert_called_once_with(shop, "tea")


def test_a_miss_does_not_describe_a_carried_table_again(client, monkeypatch):
    table = {number: [str(number)] for number in range(1000)}

    @client.memoize()
    def look_up(number):
        return table[number]

    assert look_up(1) == ["1"]
    described = mock.create_autospec(Describer.described, side_effect=Describer.described)
    monkeypatch.setattr(Describer, "described", described)
    assert look_up(2) == ["2"]
    assert 0 < described.call_count < 100
