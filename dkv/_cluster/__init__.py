"""The parts of `dkv.Cluster` and `dkv.Node`: processes, machines, configurations and faults.

A `Site` (site.py) keeps the files and knows where the nodes run. It has a `Runner` (runner.py) for
each node. `Membership` (membership.py) adds and removes nodes.
"""
