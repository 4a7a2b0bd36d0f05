"""One bucket in memory, on loopback, for the failures that a real S3 server won't produce."""

import contextlib
import re
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qsl, urlsplit

import real_s3

URL = "s3://bucket/prod"


class Request(BaseHTTPRequestHandler):
    def reply(self, status, body=b"", *, cut=None):
        """The body of an error is its code. `cut` closes the connection after so many bytes."""
        body = f"<Error><Code>{body}</Code></Error>".encode() if status >= 400 else body
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(b"" if self.command == "HEAD" else body[:cut])
        return True

    def _listing(self, query):
        prefix, rows = query["prefix"], {}
        after = query.get("continuation-token") or query.get("start-after", "")
        objects, end = self.server.objects.copy(), prefix + "\uffff"
        start = max(prefix, after)
        for name in sorted(one for one in objects if start <= one < end):
            if len(rows) > self.server.page_size + 1:
                break
            folder, slash, _ = name[len(prefix) :].partition("/")
            if prefix + folder not in rows:
                rows[prefix + folder] = (
                    f"<CommonPrefixes><Prefix>{prefix}{folder}/</Prefix></CommonPrefixes>"
                    if slash
                    else f"<Contents><Key>{name}</Key><Size>{len(objects[name])}</Size></Contents>"
                )
        names = [name for name in rows if name > after]
        page = names[: self.server.page_size]
        text = "".join(map(rows.get, page))
        if page != names:
            text += "<IsTruncated>true</IsTruncated>"
            text += f"<NextContinuationToken>{page[-1]}</NextContinuationToken>"
        return f"<ListBucketResult>{text}</ListBucketResult>".encode()

    def _serve(self):
        url, objects = urlsplit(self.path), self.server.objects
        self.key = url.path[len("/bucket/") :]
        if self.headers["Expect"]:
            self.wfile.write(b"HTTP/1.1 100 Continue\r\n\r\n")
        self.body = self.rfile.read(int(self.headers["Content-Length"] or 0))
        if self.server.fault(self):
            return
        if self.command == "PUT" and self.key in objects:
            self.reply(412, "PreconditionFailed")
        elif self.command == "PUT":
            objects[self.key] = self.body
            self.reply(200)
        elif self.command == "POST":
            for name in re.findall("<Key>(.*?)</Key>", self.body.decode()):
                objects.pop(name, None)
            self.reply(200, b"<DeleteResult/>")
        elif not self.key:
            self.reply(200, self._listing(dict(parse_qsl(url.query))))
        elif self.key in objects:
            self.reply(200, objects[self.key])
        else:
            self.reply(404, "NoSuchKey")

    do_GET = do_HEAD = do_PUT = do_POST = _serve  # noqa: N815

    def log_message(self, *_):
        pass


class Server(ThreadingHTTPServer):
    """`fault` sees each `Request` first, and returns whether it has dealt with it."""

    request_queue_size = 64
    page_size = 1000

    def __init__(self, host="127.0.0.1"):
        super().__init__((host, 0), Request)
        self.objects, self.fault = {}, lambda _: False


@contextlib.contextmanager
def server(patch):
    """Yields a `Server`, and points boto3 at it."""
    with Server() as running:
        real_s3.point_at(patch, running.server_port)
        threading.Thread(target=running.serve_forever, args=(0.01,)).start()
        try:
            yield running
        finally:
            running.shutdown()
