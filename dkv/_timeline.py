"""The names under which dkv 0.4.0 pickled the results of `dkv.bench`."""

from dkv._bench.timeline import Counts, Fault, Latencies, Record, Slice, Timeline

__all__ = ["Counts", "Fault", "Latencies", "Record", "Slice", "Timeline"]
