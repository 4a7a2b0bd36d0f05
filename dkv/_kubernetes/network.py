"""What a pod can find out without the Kubernetes API and the other nodes."""

import contextlib
import http.client
import os
import socket
import ssl

from dkv.new_config import PLAIN_DISTANCE

TIMEOUT_S = 5.0
"""As in the liveness probe."""


def has_ipv6() -> bool:
    """False if the kernel was built or booted without it."""
    try:
        socket.socket(socket.AF_INET6).close()
    except OSError:
        return False
    return True


def node_is_healthy(address: str) -> bool:
    """Whether this pod's node, which has this address, passes its liveness probe without DNS."""
    name, _, number = address.rpartition(":")
    host, port = os.environ.get("DKV_NODE_LISTEN") or name, int(number) + PLAIN_DISTANCE
    if host in ("::", "0.0.0.0"):
        host = "127.0.0.1"
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE  # it is the same pod
    plain = http.client.HTTPConnection(host, port, timeout=TIMEOUT_S)
    encrypted = http.client.HTTPSConnection(host, port, timeout=TIMEOUT_S, context=context)
    return _is_healthy(plain) or _is_healthy(encrypted)


def _is_healthy(connection: http.client.HTTPConnection) -> bool:
    with contextlib.closing(connection), contextlib.suppress(OSError, http.client.HTTPException):
        connection.request("GET", "/health")
        return connection.getresponse().status == http.HTTPStatus.OK
    return False


def service_is_gone() -> bool:
    """Whether DNS works, and says that the Service for Redis clients does not exist."""
    if not (service := os.environ.get("DKV_POD_SERVICE")):
        return False
    api = "kubernetes.default.svc"
    try:
        full_name = socket.getaddrinfo(api, None, flags=socket.AI_CANONNAME)[0][3]
    except OSError:
        return False
    if not full_name.startswith(f"{api}."):
        return False
    try:
        # A short name would also go to name servers outside the cluster, which may fail.
        socket.getaddrinfo(f"{service}{full_name.removeprefix(api).rstrip('.')}.", None)
    except OSError as error:
        return error.errno == socket.EAI_NONAME
    return False
