"""Imports the libraries of the extra `dkv[backup]` on first use."""

import importlib
from typing import Any

from dkv.errors import PreconditionError


def library(name: str) -> Any:
    """The module, or an error that says how to install it."""
    try:
        return importlib.import_module(name)
    except ImportError as error:
        raise PreconditionError(
            f"continuous backups need the module {name}: pip install 'dkv[backup]'"
        ) from error
