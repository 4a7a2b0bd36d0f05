"""The names under which dkv 0.3.0 and 0.4.0 pickled the results of `usage`, `top` and `caches`."""

from dkv._views.report import Rows, printable

__all__ = ["Rows", "printable"]
