"""Eight kinds of work under one fault, for `make bench-faults` and test_fault_matrix.py.

tests/bench/faults.py describes the method. `make bench-changes` and test_change_matrix.py
run the same work through planned changes.
"""
