"""Packs the page into one file: python bundle.py DIRECTORY WASM OUTPUT

Browsers load no modules and no WebAssembly from a file that was opened with a double click. So the
modules become data: addresses in an import map. That map and the WebAssembly are compressed, and
become text.
"""

import gzip
import json
import struct
import sys
from pathlib import Path
from urllib.parse import quote


def data_url(module: Path) -> str:
    """The module as an address. Base64 would make it a third longer."""
    return "data:text/javascript," + quote(module.read_bytes(), safe=" !$&'()*+,/:;=>@[]^`{|}")


def packed(name: str, data: bytes) -> str:
    """An element with the compressed data. It has five digits to the base 85 for four bytes."""
    small = gzip.compress(data, mtime=0)
    whole = small + bytes(-len(small) % 4)
    digits = (
        number // 85**place % 85
        for (number,) in struct.iter_unpack(">I", whole)
        for place in range(4, -1, -1)
    )
    # From "(" on. "<" could end the element, so "~" takes its place.
    text = "".join(chr(ord("(") + digit) for digit in digits).replace("<", "~")
    return f'<script type="text/plain" id="{name}" data-bytes="{len(small)}">{text}</script>'


def bundle(web: Path, wasm: Path) -> str:
    """The whole page."""
    imports = {f"dkv/{path.name}": data_url(path) for path in sorted(web.glob("*.js"))}
    styles = [web / "colours.css", web / "style.css"]
    parts = {
        "<!-- style -->": f"<style>\n{''.join(path.read_text() for path in styles)}</style>",
        "<!-- modules -->": packed("modules", json.dumps({"imports": imports}).encode()),
        "<!-- core -->": packed("core", wasm.read_bytes()),
    }
    page = (web / "index.html").read_text()
    for mark, part in parts.items():
        assert mark in page, f"index.html has no {mark}"
        page = page.replace(mark, part)
    return page


def main() -> None:
    """Writes the page when it is complete."""
    web, wasm, output = map(Path, sys.argv[1:])
    fresh = output.with_name(output.name + ".new")
    fresh.write_text(bundle(web, wasm))
    fresh.replace(output)


if __name__ == "__main__":
    main()
