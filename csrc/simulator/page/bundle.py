"""Packs the page into one file: python bundle.py DIRECTORY WASM OUTPUT

Browsers load no modules and no WebAssembly from a file that was opened with a double click. So the
modules become data: addresses in an import map, and the compressed WebAssembly becomes text.
"""

import base64
import gzip
import json
import sys
from pathlib import Path
from urllib.parse import quote


def data_url(module: Path) -> str:
    """The module as an address. Base64 would make it a third longer."""
    return "data:text/javascript," + quote(module.read_bytes(), safe=" !$&'()*+,/:;=>@[]^`{|}")


def bundle(web: Path, wasm: Path) -> str:
    """The whole page."""
    imports = {f"dkv/{path.name}": data_url(path) for path in sorted(web.glob("*.js"))}
    styles = [web / "colours.css", web / "style.css", web / "live.css"]
    parts = {
        "<!-- style -->": f"<style>\n{''.join(path.read_text() for path in styles)}</style>",
        "<!-- modules -->": f'<script type="importmap">{json.dumps({"imports": imports})}</script>',
        "<!-- core -->": '<script type="text/plain" id="core">'
        + base64.b64encode(gzip.compress(wasm.read_bytes(), mtime=0)).decode()
        + "</script>",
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
