"""What the connections that Python opens to nodes have in common, on every system."""

import selectors
from typing import Any

from dkv.tls import Files

NODE_NAME = "dkv-node"
"""See DKV_TLS_NODE_NAME in csrc/net/rpc/identity.h."""

OTHER_NAME = (62, 64)
"""OpenSSL's codes for a certificate that does not name the host."""


def selector() -> selectors.BaseSelector:
    """One that needs no descriptor of its own. Windows has no `poll`."""
    return getattr(selectors, "PollSelector", selectors.SelectSelector)()


def tls_context(files: Files) -> Any:
    """An `ssl.SSLContext` with the present content of the files."""
    import ssl

    certificate, key, authority = files
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.load_verify_locations(authority)
    if certificate:
        context.load_cert_chain(certificate, key, password="")  # None would ask in the terminal
    return context
