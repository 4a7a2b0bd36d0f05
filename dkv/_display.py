"""The names under which dkv 0.3.0 and 0.4.0 pickled the layout of tables; see _report.py.

A layout contains lambdas, so such pickles come from cloudpickle, which Dask and Ray use.
"""

from dkv._views.display import Column, Table, duration, listed, number, percent, size

__all__ = ["Column", "Table", "duration", "listed", "number", "percent", "size"]
