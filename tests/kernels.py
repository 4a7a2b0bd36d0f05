"""Runs notebooks in a Jupyter kernel."""

import tempfile
from typing import Any


def execute(book: Any, **options: Any) -> Any:
    """Uses Unix sockets, because Jupyter frees its TCP ports before the kernel binds them."""
    from nbclient import NotebookClient  # only `make test-release` installs it
    from traitlets.config import Config

    with tempfile.TemporaryDirectory() as directory:
        config = Config(KernelManager={"transport": "ipc", "ip": f"{directory}/kernel"})
        client = NotebookClient(book, timeout=600, kernel_name="python3", config=config, **options)
        client.execute()
    return client
