"""Runs notebooks in a Jupyter kernel."""

import tempfile
from typing import Any

from nbformat import NotebookNode
from traitlets.config import Config


def execute(book: NotebookNode, **options: Any) -> Any:
    """Uses Unix sockets, because Jupyter frees its TCP ports before the kernel binds them."""
    from nbclient import NotebookClient  # only `make test-release` installs it

    with tempfile.TemporaryDirectory() as directory:
        config = Config(KernelManager={"transport": "ipc", "ip": f"{directory}/kernel"})
        client = NotebookClient(book, timeout=600, kernel_name="python3", config=config, **options)
        client.execute()
    return client
