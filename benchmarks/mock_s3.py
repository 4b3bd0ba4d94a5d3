"""Serves each subdirectory of a directory as an S3 bucket. Changes stay in memory."""

import bisect
import contextlib
import os
import re
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import parse_qsl, unquote, urlsplit

CREDENTIALS = {"AWS_ACCESS_KEY_ID": "id", "AWS_SECRET_ACCESS_KEY": "secret"}
PAGE_KEYS = 1_000
AFTER_ALL_KEYS = "~"


class Bucket:
    def __init__(self, directory: Path) -> None:
        self.directory = directory
        paths = (f"{parent}/{name}" for parent, _, names in os.walk(directory) for name in names)
        self.sizes = {path.removeprefix(f"{directory}/"): os.stat(path).st_size for path in paths}
        self.keys = sorted(self.sizes)
        self.written: dict[str, bytes] = {}

    def read(self, key: str, first: int, length: int) -> bytes:
        if key in self.written:
            return self.written[key][first : first + length]
        with (self.directory / key).open("rb") as file:
            return os.pread(file.fileno(), length, first)

    def put(self, key: str, body: bytes) -> None:
        if key not in self.sizes:
            bisect.insort(self.keys, key)
        self.sizes[key] = len(body)
        self.written[key] = body

    def delete(self, key: str) -> None:
        if self.sizes.pop(key, None) is not None:
            del self.keys[bisect.bisect_left(self.keys, key)]

    def list_page(self, query: dict[str, str]) -> bytes:
        prefix = query.get("prefix", "")
        after = query.get("continuation-token") or query.get("start-after", "")
        at = max(bisect.bisect_left(self.keys, prefix), bisect.bisect(self.keys, after))
        rows = []
        while at < len(self.keys) and (key := self.keys[at]).startswith(prefix):
            if len(rows) == int(query.get("max-keys", PAGE_KEYS)):
                token = f"<NextContinuationToken>{self.keys[at - 1]}</NextContinuationToken>"
                rows.append(f"<IsTruncated>true</IsTruncated>{token}")
                break
            if "delimiter" in query and (end := key.find("/", len(prefix)) + 1):
                rows.append(f"<CommonPrefixes><Prefix>{key[:end]}</Prefix></CommonPrefixes>")
                at = bisect.bisect(self.keys, key[:end] + AFTER_ALL_KEYS)
            else:
                time = "<LastModified>2026-01-01T00:00:00Z</LastModified>"
                rows.append(f"<Contents><Key>{key}</Key><Size>{self.sizes[key]}</Size>{time}</Contents>")
                at += 1
        return f"<ListBucketResult>{''.join(rows)}</ListBucketResult>".encode()


class Server(ThreadingHTTPServer):
    """Runs from its creation."""

    request_queue_size = 256

    def __init__(self, root: Path, names: list[str]) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.buckets = {name: Bucket(root / name) for name in names}
        self.lock = threading.Lock()
        # Whether each was a listing, and its size.
        self.answers: list[tuple[bool, int]] = []
        threading.Thread(target=self.serve_forever, daemon=True).start()


class Handler(BaseHTTPRequestHandler):
    server: Server
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def handle(self) -> None:
        # Clients cancel requests by closing the connection.
        with contextlib.suppress(ConnectionError):
            super().handle()

    def serve(self) -> None:
        url = urlsplit(self.path)
        name, _, key = unquote(url.path).lstrip("/").partition("/")
        query = dict(parse_qsl(url.query))
        sent = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        headers = {"ETag": '"0"', "Last-Modified": "Thu, 01 Jan 2026 00:00:00 GMT"}
        with self.server.lock:
            status, body = self.apply(self.server.buckets[name], key, query, sent, headers)
        self.send_response_only(status)
        for header, value in (headers | {"Content-Length": str(len(body))}).items():
            self.send_header(header, value)
        self.end_headers()
        body = b"" if self.command == "HEAD" else body
        self.server.answers.append(("list-type" in query, len(body)))
        self.wfile.write(body)

    do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = serve

    def apply(
        self, bucket: Bucket, key: str, query: dict[str, str], sent: bytes, headers: dict[str, str]
    ) -> tuple[int, bytes]:
        if "list-type" in query:
            return 200, bucket.list_page(query)
        if self.command == "PUT":
            if "If-None-Match" in self.headers and key in bucket.sizes:
                return 412, b""
            bucket.put(key, sent)
            return 200, b""
        if self.command in ["DELETE", "POST"]:
            keys = [key] if key else re.findall("<Key>(.*?)</Key>", sent.decode())
            for deleted in keys:
                bucket.delete(deleted)
            rows = "".join(f"<Deleted><Key>{deleted}</Key></Deleted>" for deleted in keys)
            return 200, f"<DeleteResult>{rows}</DeleteResult>".encode()
        if key not in bucket.sizes:
            return 404, b"<Error><Code>NoSuchKey</Code></Error>"
        size = bucket.sizes[key]
        if "Range" not in self.headers:
            return 200, bucket.read(key, 0, size)
        first, last = (int(end or size) for end in self.headers["Range"].removeprefix("bytes=").split("-"))
        body = bucket.read(key, first, min(size, last + 1) - first) if first < size else b""
        headers["Content-Range"] = f"bytes {first}-{first + len(body) - 1}/{size}"
        return 206 if body else 416, body
