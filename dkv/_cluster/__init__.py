"""The parts of `dkv.Cluster` and `dkv.Node`: processes, machines, configurations and faults."""
