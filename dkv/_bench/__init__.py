"""The parts of `dkv.bench`: load generators and their measurements."""
