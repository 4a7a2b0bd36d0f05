"""The parts of `dkv.Client` that inspect and change a cluster."""
