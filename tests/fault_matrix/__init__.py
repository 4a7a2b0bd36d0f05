"""Eight kinds of work under one fault, for `make bench-faults` and test_fault_matrix.py.

docs/reference/benchmarks.md#one-failing-node describes the method.
"""
