"""Prints the requirements of one of dkv's extras: python tests/extras.py NAME

The Makefile passes them to pip, because `pip install -e '.[NAME]'` would also build dkv again.
"""

import importlib.metadata
import re
import sys
from collections.abc import Iterator


def requirements(extra: str) -> Iterator[str]:
    for line in importlib.metadata.requires("dkv") or ():
        requirement, _, condition = line.partition("; ")
        marker, _, condition = condition.rpartition(" and ")
        if condition != f'extra == "{extra}"':
            continue
        if included := re.fullmatch(r"dkv\[(.+)\]", requirement):
            for other in included[1].split(","):
                yield from requirements(other)
        else:
            yield f"{requirement}; {marker}" if marker else requirement


if __name__ == "__main__":
    print(*requirements(sys.argv[1]), sep="\n")
