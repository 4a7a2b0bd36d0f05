"""Stand-ins for memoized functions and methods, where the real ones cannot serve.

`shop.price.forget` must get `shop`, but a real method has only the attributes of its function. And
pickle finds a real function only by its name. The stand-ins report the class of the real thing, so
that `inspect`, `unittest.mock` and frameworks treat them alike.
"""

import sys
from types import MethodType
from typing import Any

from dkv._client.memo_functions import found_by_name


class _Proxy:
    __slots__ = ("__dict__", "__weakref__", "_real")

    def __init__(self, real: Any) -> None:
        object.__setattr__(self, "_real", real)
        own = {"__doc__": real.__doc__, "__module__": real.__module__}  # this class has them too
        vars(self).update(getattr(real, "__dict__", {}), **own)

    @property  # type: ignore[misc]
    def __class__(self) -> type:
        """cloudpickle learns the truth, because it would turn a stand-in into a real function."""
        caller = sys._getframe(1).f_globals.get("__name__", "")
        return type(self if "cloudpickle" in caller else self._real)

    def __call__(self, /, *args: Any, **kwargs: Any) -> Any:
        return self._real(*args, **kwargs)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._real, name)

    def __setattr__(self, name: str, value: Any) -> None:
        setattr(self._real, name, value)
        vars(self)[name] = value

    def __eq__(self, other: object) -> bool:
        return bool(other == self._real)

    def __hash__(self) -> int:
        return hash(self._real)

    def __repr__(self) -> str:
        return repr(self._real)


class _Method(_Proxy):
    """A memoized function with its object."""

    def __init__(self, wrapper: Any, instance: object) -> None:
        super().__init__(MethodType(wrapper, instance))
        vars(self)["forget"] = wrapper._dkv_memo.bound_forget(instance)

    def __reduce__(self) -> Any:
        if getattr(self.__self__, self.__name__, None) == self._real:
            return self._real.__reduce__()
        return _Method, (self.__func__, self.__self__)  # it is private, or has been overridden


class Function(_Proxy):
    """A memoized function that is a method, or that pickle would not find by its name."""

    def __get__(self, instance: object, owner: type | None = None) -> Any:
        return self._real if instance is None else _Method(self._real, instance)

    def __reduce__(self) -> tuple[Any, ...]:
        # The function may refer to this object, so all content must travel as state.
        content = self._dkv_memo
        if found_by_name(self) is self:  # after `f = memoize()(f)`, only this has a name
            content = self._real
            vars(self)["__qualname__"] = self.__qualname__
            content.__qualname__ = f"{self.__qualname__}._real"
        return Function, (len,), content

    def __setstate__(self, content: Any) -> None:
        super().__init__(content if callable(content) else content.wrapper())
