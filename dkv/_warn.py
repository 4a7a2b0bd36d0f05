"""Warnings that point at the user's code, however deep in dkv they arise."""

import sys
import warnings


def warn(text: str, category: type[Warning] = RuntimeWarning) -> None:
    frame, level = sys._getframe(), 1
    while frame.f_back and str(frame.f_globals.get("__name__")).startswith(("dkv.", "asyncio.")):
        frame, level = frame.f_back, level + 1
    warnings.warn(text, category, stacklevel=level)
