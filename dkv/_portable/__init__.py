"""dkv._core and dkv._net in Python, for the wheel that has no compiled code.

There, setup.py puts `core` and `net` in the place of the two extension modules. Their stubs,
dkv/_core.pyi and dkv/_net.pyi, describe the arguments. In the other wheels, the clients of a
simulated world use this package to encode their requests (dkv/sim/_guest.py).
"""
