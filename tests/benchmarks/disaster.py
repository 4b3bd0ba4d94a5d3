"""`--store` on buckets with 300,000 packs, of which all but those of one small backup are synthetic."""

import functools
import os
import sys
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import parse_qsl, urlsplit

from wan import run

from .markdown import mib, print_table
from .measure import measure, verify_restore
from .options import Options
from .up import STORES, Up

PACKS, PAGE_KEYS = 300_000, 1_000
CAPTION = "All three stores, on a mock of S3 with 1,000 keys to a page. They hold two full exports."


def report(options: Options) -> None:
    source, root, back = (options.work / name for name in ["one-file", "disaster", "one-file-back"])
    source.mkdir()
    (source / "file").write_bytes(os.urandom(1 << 20))
    env = fill(options, source, root) | {"AWS_ACCESS_KEY_ID": "id", "AWS_SECRET_ACCESS_KEY": "secret"}
    server, rows = Server(root), []
    threading.Thread(target=server.serve_forever, daemon=True).start()
    stores = [f"--store=s3://{name}?endpoint=http://127.0.0.1:{server.server_port}" for name in STORES]
    for command in [["snapshots"], ["restore", "latest", f"--target={back}"]]:
        server.answers.clear()
        sample = measure([options.farshore, "--no-cache", *stores, *command], env)
        row = {"command": command[0], "requests": f"{len(server.answers):,}"}
        row["of them listings"] = f"{sum(is_listing for is_listing, _ in server.answers):,}"
        row["MiB read"] = mib(sum(size for _, size in server.answers))
        rows.append(row | {"peak MiB": mib(sample.peak_bytes), "seconds": f"{sample.wall_s:.0f}"})
    verify_restore(source, back)
    print_table("Reading the stores without a cluster", CAPTION, rows)


def fill(options: Options, source: Path, root: Path) -> dict[str, str]:
    """Returns the variables that open the repository."""
    if not options.stores.is_file():
        sys.exit(f"{options.stores} is missing; build the examples")
    up = Up(options.farshore, root)
    try:
        measure([options.farshore, "init"], up.env)
        measure([options.farshore, "backup", source], up.env)
    finally:
        up.end()
    nodes = [node for name in STORES for node in (root / name).glob("node*")]
    run(options.stores, root / "up/nodes/a-x-1/data", *nodes, f"packs={int(PACKS * options.part)}")
    return {name: value for name, value in up.env.items() if name != "FARSHORE_PROFILE"}


class Server(ThreadingHTTPServer):
    """Serves each directory of `root` as a bucket."""

    request_queue_size = 256

    def __init__(self, root: Path) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.root = root
        # Whether each was a listing, and its size.
        self.answers: list[tuple[bool, int]] = []


class Handler(BaseHTTPRequestHandler):
    server: Server
    protocol_version, disable_nagle_algorithm = "HTTP/1.1", True

    def do_GET(self) -> None:
        url = urlsplit(self.path)
        path = self.server.root / url.path.strip("/")
        if url.query:
            self.answer(200, listing(path, dict(parse_qsl(url.query))), {})
            return
        first, last = map(int, self.headers["Range"].removeprefix("bytes=").split("-"))
        with path.open("rb") as file:
            body = os.pread(file.fileno(), last + 1 - first, first)
        self.answer(206, body, {"Content-Range": f"bytes {first}-{first + len(body) - 1}/{path.stat().st_size}"})

    def answer(self, status: int, body: bytes, headers: dict[str, str]) -> None:
        self.server.answers.append((status == 200, len(body)))
        self.send_response_only(status)
        for name, value in (headers | {"Content-Length": str(len(body))}).items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)


def listing(bucket: Path, query: dict[str, str]) -> bytes:
    first = int(query.get("continuation-token", 0))
    keys = keys_below(bucket, query.get("prefix", ""), "delimiter" not in query)
    rows = [describe(bucket, key) for key in keys[first : first + PAGE_KEYS]]
    if first + PAGE_KEYS < len(keys):
        rows.append(f"<NextContinuationToken>{first + PAGE_KEYS}</NextContinuationToken>")
    return f"<ListBucketResult>{''.join(rows)}</ListBucketResult>".encode()


@functools.lru_cache(maxsize=6)
def keys_below(bucket: Path, prefix: str, is_recursive: bool) -> list[str]:
    keys = []
    for parent, directories, files in os.walk(bucket / prefix):
        if not is_recursive:
            return [prefix + name for name in files] + [f"{prefix}{name}/" for name in directories]
        directory = Path(parent).relative_to(bucket).as_posix()
        keys += [f"{directory}/{name}" for name in files]
    return keys


def describe(bucket: Path, key: str) -> str:
    if key.endswith("/"):
        return f"<CommonPrefixes><Prefix>{key}</Prefix></CommonPrefixes>"
    size, time = os.stat(f"{bucket}/{key}").st_size, "2026-01-01T00:00:00Z"
    return f"<Contents><Key>{key}</Key><Size>{size}</Size><LastModified>{time}</LastModified></Contents>"
