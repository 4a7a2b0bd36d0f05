"""The version of the package and of dkv-node. The C build reads it from this file."""

__version__ = "0.7.0"
