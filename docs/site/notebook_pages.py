"""A notebook as Markdown, with the outputs that are stored in it. No cell runs."""

import json
import re
from pathlib import Path
from typing import Any

from latex2mathml.converter import convert

FORMULA = re.compile(r"`[^`]*`|(\$\$?)([^$]+)\1")


def prose(text: str) -> str:
    """A Markdown cell with its formulas as MathML, which browsers show without a script."""

    def mathml(found: re.Match[str]) -> str:
        if not found[1]:
            return found[0]
        if found[1] == "$$":
            return convert(found[2], display="block")
        return f"<span>{convert(found[2])}</span>"  # or it would end the paragraph

    return FORMULA.sub(mathml, text)


def output(stored: dict[str, Any]) -> str:
    """One output of a cell, in its richest form."""
    forms = {kind: "".join(lines) for kind, lines in stored.get("data", {}).items()}
    if picture := forms.get("image/png"):
        source = f"data:image/png;base64,{picture.strip()}"
        return f'<p><img alt="The picture that the code above draws" src="{source}"></p>'
    if "text/html" in forms:
        return forms["text/html"]
    text = forms["text/plain"] if forms else "".join(stored["text"])
    return f"```{{.text .output .no-copy}}\n{text.rstrip()}\n```"


def page(notebook: Path) -> str:
    """All cells, each followed by its outputs."""
    parts = []
    for cell in json.loads(notebook.read_text())["cells"]:
        source = "".join(cell["source"])
        parts.append(f"```python\n{source}\n```" if cell["cell_type"] == "code" else prose(source))
        parts += map(output, cell.get("outputs", ()))
    return "\n\n".join(parts)
