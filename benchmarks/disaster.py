"""`--store` on buckets with 300,000 packs, of which all but those of one small backup are synthetic."""

import os
import sys
from pathlib import Path

from wan import run

from .markdown import mib, print_table
from .measure import measure, verify_restore
from .mock_s3 import CREDENTIALS, Server
from .options import Options
from .up import STORES, Up

PACKS = 300_000
CAPTION = "All three stores, on a mock of S3 with 1,000 keys to a page. They hold two full exports."


def report(options: Options) -> None:
    source, root, back = (options.work / name for name in ["one-file", "disaster", "one-file-back"])
    source.mkdir()
    (source / "file").write_bytes(os.urandom(1 << 20))
    env = fill(options, source, root) | CREDENTIALS
    server, rows = Server(root, STORES), []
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
