"""An S3 bucket in memory with the restrictions of some real ones: Object Lock, and no DeleteObjects."""

import ssl
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import parse_qs, urlsplit


class Bucket(ThreadingHTTPServer):
    """Every read of an object in `unreadable` fails."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Request)
        self.objects: dict[str, bytes] = {}
        self.unreadable: set[str] = set()

    def names(self, suffix: str = "") -> list[str]:
        return sorted(name for name in list(self.objects) if name.endswith(suffix))


class Request(BaseHTTPRequestHandler):
    server: Bucket

    def log_message(self, *_: object) -> None:
        pass

    def name(self) -> str:
        return urlsplit(self.path).path.split("/", 2)[-1]

    def body(self) -> bytes:
        return self.rfile.read(int(self.headers["Content-Length"]))

    def respond(self, status: int, body: bytes = b"", **headers: str) -> None:
        self.send_response(status)
        for name, value in {"Content_Length": str(len(body)), "ETag": "0", **headers}.items():
            self.send_header(name.replace("_", "-"), value)
        self.end_headers()
        self.wfile.write(body)

    def refuse(self, status: int, message: str) -> None:
        self.respond(status, f"<Error><Code>Error{status}</Code><Message>{message}</Message></Error>".encode())

    def listing(self, prefix: str, after: str) -> bytes:
        text = "<ListBucketResult>"
        for name, data in sorted(dict(self.server.objects).items()):
            if name.startswith(prefix) and after < name:
                text += f"<Contents><Key>{name}</Key><Size>{len(data)}</Size>"
                text += "<LastModified>2027-01-01T00:00:00Z</LastModified></Contents>"
        return f"{text}</ListBucketResult>".encode()

    def do_GET(self) -> None:
        query, data = parse_qs(urlsplit(self.path).query), self.server.objects.get(self.name())
        if "prefix" in query:
            self.respond(200, self.listing(query["prefix"][0], query.get("start-after", [""])[0]))
        elif data is None:
            self.refuse(404, "no such key")
        elif self.name() in self.server.unreadable:
            self.refuse(403, "bad sector")
        else:
            first, last = map(int, self.headers["Range"].removeprefix("bytes=").split("-"))
            part = data[first : last + 1]
            self.respond(206, part, Content_Range=f"bytes {first}-{first + len(part) - 1}/{len(data)}")

    def do_PUT(self) -> None:
        data = self.body()
        if "x-amz-checksum-sha256" in self.headers:
            self.server.objects[self.name()] = data
            self.server.unreadable.discard(self.name())
            self.respond(200)
        else:
            self.refuse(400, "Object Lock requires a checksum")

    def do_POST(self) -> None:
        self.body()
        self.refuse(501, "DeleteObjects is not supported")

    def do_DELETE(self) -> None:
        self.server.objects.pop(self.name(), None)
        self.respond(204)


@contextmanager
def serving(certificate: Path, key: Path) -> Iterator[Bucket]:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificate, key)
    with Bucket() as bucket:
        bucket.socket = context.wrap_socket(bucket.socket, server_side=True)
        threading.Thread(target=bucket.serve_forever, daemon=True).start()
        try:
            yield bucket
        finally:
            bucket.shutdown()
