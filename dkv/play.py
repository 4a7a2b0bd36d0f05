"""`dkv play` and `dkv watch`: show a cluster in the browser, a simulated or a running one.

`dkv watch` passes the scenes of a running cluster (_views/scene.py) to the page, and the page's
actions to `dkv up` through a named pipe (running.py). Every address contains a random token, so
that other web pages can neither look nor act.
"""

from __future__ import annotations

import contextlib
import json
import os
import secrets
import sys
import webbrowser
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from itertools import islice
from pathlib import Path
from typing import TYPE_CHECKING, Any
from urllib.parse import parse_qsl, unquote, urlsplit

import click

from dkv import errors, running
from dkv._commands import connected, connection_options
from dkv._views.report import printable
from dkv._views.scene import Watch

if TYPE_CHECKING:
    from collections.abc import Callable

    from dkv.client import Client

PAGE = Path(__file__).with_name("page.html")
ORDERS = {"kill", "pause", "resume", "start", "wipe", "add", "remove", "replace", "cancel"}
"""The steps of csrc/simulator/page/play.h that `dkv up` can do."""

KEYS = 100
"""How many keys the page suggests."""

port_option = click.option(
    "--port", type=click.IntRange(0, 65535), default=0, help="On loopback. [default: a free port]"
)


class Handler(BaseHTTPRequestHandler):
    """Serves the page, which is a single file."""

    def do_GET(self) -> None:
        """Answers with the page, whatever follows "?" in the address."""
        if urlsplit(self.path).path == "/":
            self.reply("text/html; charset=utf-8", PAGE.read_bytes())
        else:
            self.send_error(HTTPStatus.NOT_FOUND)

    def reply(self, kind: str, content: bytes) -> None:
        """Sends `content`."""
        self.send_response(HTTPStatus.OK)
        self.send_header("Content-Type", kind)
        self.send_header("Content-Length", str(len(content)))
        self.send_header("Referrer-Policy", "no-referrer")
        with contextlib.suppress(ConnectionError):  # the page may be closed
            self.end_headers()
            self.wfile.write(content)

    def log_message(self, format: str, *args: object) -> None:
        """Prints nothing."""


def serve(handler: type[Handler], port: int, rest: str) -> None:
    """Serves on loopback until Ctrl-C, and opens the page there. `rest`: the end of its address."""
    if not PAGE.exists():
        raise errors.PreconditionError(
            "the page has not been built; in a clone, run `make page`; after an installation from "
            "source, `pip install --verbose` shows why; the wheels contain it"
        )
    with ThreadingHTTPServer(("127.0.0.1", port), handler) as server:
        address = f"http://127.0.0.1:{server.server_port}/{rest}"
        click.echo(f"The cluster is at {address}\nCtrl-C ends this command.")
        if sys.platform != "linux" or os.environ.keys() & {"DISPLAY", "WAYLAND_DISPLAY", "BROWSER"}:
            webbrowser.open(address)
        with contextlib.suppress(KeyboardInterrupt):
            server.serve_forever()


@click.command("play")
@click.argument("link", default="")
@click.option("--teams", is_flag=True, help="Begin with six nodes in two teams.")
@port_option
def play_command(link: str, port: int, teams: bool = False) -> None:
    """Open a simulated cluster in the browser: break it, repair it, and see what happens.

    LINK is one that the page has copied; it leads to the same moment again.
    """
    if teams and link:
        raise click.UsageError("LINK already decides whether the cluster has teams.")
    if teams:
        link = "nodes=6&teams=1&do=0,load,12,quorum,one"
    serve(Handler, port, link and "#" + link.rpartition("#")[2])


# ---- running clusters ----


class Live:
    """A running cluster, as the page uses it."""

    def __init__(self, client: Client) -> None:
        self.client = client
        addresses = {member.address for member in client.ring.members}
        self.local = next(
            (one for one in running.clusters()[0] if set(one.addresses.split(",")) == addresses),
            None,
        )
        """The cluster if `dkv up` runs it. Only then does the page offer to change something."""

        self.watches: dict[str, Watch] = {}
        """One for each open page."""

    def watch(self, page: str) -> Watch:
        """What this page knows of the cluster."""
        if page not in self.watches:
            self.watches[page] = Watch(self.client)
        return self.watches[page]

    def ring(self, page: str) -> dict[str, Any]:
        """The ring, the actions that the page may offer, and some keys."""
        keys = []
        with contextlib.suppress(errors.Error):
            keys = [printable(key) for key in islice(self.client.keys(), KEYS)]
        return self.watch(page).ring() | {
            "live": True,
            "actions": sorted(ORDERS) if self.local else [],
            "keys": keys,
        }

    def look(self, page: str, key: str) -> dict[str, Any]:
        """The state now, and what has happened since the last look of the same page."""
        return self.watch(page).look(key)

    def do(self, page: str, verb: str, *args: str) -> dict[str, Any] | None:
        """Does a step of csrc/simulator/page/play.h. Returns the answer to a read or write."""
        if not self.local:
            raise errors.PreconditionError("only clusters of `dkv up` can be changed here")
        watch = self.watch(page)
        if verb in ORDERS:
            try:
                self.local.order(verb, *(watch.nodes[int(number) - 1] for number in args))
            except OSError as error:
                raise errors.UnavailableError(
                    "`dkv up` has ended, so its nodes cannot be started or stopped here"
                ) from error
            return None
        if verb in ("get", "put", "delete"):
            return watch.ask(verb, *args)
        raise errors.InvalidArgumentError(f"a running cluster cannot do this: {verb}")


def handler_for(live: Live, token: str) -> type[Handler]:
    """A class of handlers. Every address begins with `token`, so other web pages know none."""

    class LiveHandler(Handler):
        def find(self) -> tuple[str, dict[str, str]]:
            """The part of the address after the token, and the options; "" if it is wrong."""
            address = urlsplit(self.path)
            _, _, given, *rest = [*address.path.split("/", 3), "", ""]
            known = secrets.compare_digest(given.encode(), token.encode())
            return rest[0] if known else "", dict(parse_qsl(address.query, keep_blank_values=True))

        def do_GET(self) -> None:
            what, options = self.find()
            if what == "page":
                self.reply("text/html; charset=utf-8", PAGE.read_bytes())
            elif what == "ring":
                self.answer(live.ring, options.get("page", ""))
            elif what == "look":
                self.answer(live.look, options.get("page", ""), options["key"])
            else:
                self.send_error(HTTPStatus.NOT_FOUND)

        def do_POST(self) -> None:
            what, options = self.find()
            if what != "do":
                self.send_error(HTTPStatus.NOT_FOUND)
                return
            step = self.rfile.read(int(self.headers["Content-Length"])).decode()
            self.answer(live.do, options.get("page", ""), *map(unquote, step.split(",")))

        def answer(self, function: Callable[..., Any], *args: str) -> None:
            try:
                result = function(*args)
            except (errors.Error, OSError) as error:
                result = {"error": str(error)}
            self.reply("application/json", json.dumps(result).encode())

    return LiveHandler


@click.command("watch")
@port_option
@connection_options
def watch_command(port: int, connect: str | None, timeout: float) -> None:
    """Show a running cluster live in the browser.

    Each node has a row with its address, zone, state, requests, latency, disk and index.

    The page can kill, pause, start, add and remove the nodes of clusters that `dkv up` runs on this
    machine, and write to them. It only shows other clusters.

    A node "does not answer" when it has been silent for --timeout seconds.
    """
    token = secrets.token_urlsafe(16)
    with connected(connect, timeout) as client:
        serve(handler_for(Live(client), token), port, f"watch/{token}/page")
