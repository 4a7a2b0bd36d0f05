"""The parts of `dkv.Client` and `dkv.aio.Client` that work with keys, collections and channels."""
