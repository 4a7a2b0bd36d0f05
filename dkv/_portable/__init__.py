"""dkv._core and dkv._net in Python, for the wheel that has no compiled code.

Only that wheel contains this package; setup.py puts `core` and `net` in the place of the two
extension modules. Their stubs, dkv/_core.pyi and dkv/_net.pyi, describe the arguments.
"""
