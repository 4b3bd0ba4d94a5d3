"""Buckets behind a shaped line: `farshore setup` over three, beside restic to one and to two."""

import contextlib
import fcntl
import itertools
import os
import shutil
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from .markdown import Row, print_table, ratio
from .measure import measure, verify_restore
from .options import Options
from .shaper import Shaper

ROUND_TRIPS_MS = [20, 150]
# The data of each line would cross it once in this time.
TRANSFER_S = 60
AGED_BACKUPS, AGED_MBIT, AGED_ROUND_TRIP_MS = 365, 50, 60
STORES = ["s3://aaa/x", "s3://bbb/x", "s3://ccc/x"]
KEY = "benchmark"
LINE_CAPTION = (
    "Incompressible data, with each command from a cold start. restic backs up to its two buckets one "
    "after the other. Bytes are those of HTTP, as a multiple of the data. Times are in seconds."
)


class Cost(NamedTuple):
    seconds: float
    requests: int
    up: int
    down: int


class Site:
    """A source, and new repositories of both programs behind the line."""

    def __init__(self, options: Options, root: Path, line: Shaper) -> None:
        self.options, self.root, self.line, self.source = options, root, line, root / "source"
        self.source.mkdir()
        self.env = {"PATH": os.environ["PATH"], "HOME": str(root / "home"), "AWS_REGION": "us-east-1"}
        self.env |= dict.fromkeys(["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "FARSHORE_PASSWORD", "RESTIC_PASSWORD"], KEY)
        self.env |= {"AWS_ENDPOINT_URL": line.url, "AWS_ALLOW_HTTP": "true"}
        self.cluster = root / "home/.local/share/farshore/cluster"
        self.farshore("setup", *(f"{store[5:]}={store}" for store in STORES))
        self.restic("init")
        self.restic("init", bucket="two")

    def run(self, *command: str | Path) -> Cost:
        before = self.line.counts.copy()
        seconds = measure(command, self.env).wall_s
        counts, target = self.line.counts - before, self.root / "target"
        if target.exists():
            verify_restore(self.source, target)
            shutil.rmtree(target)
        return Cost(seconds, counts["requests"], counts["up"], counts["down"])

    def farshore(self, *arguments: str | Path) -> Cost:
        """Returns once the cluster has stopped again."""
        cost = self.run(self.options.farshore, *arguments)
        with (self.cluster / "lock").open() as lock:
            fcntl.flock(lock, fcntl.LOCK_SH)
        return cost

    def restic(self, *arguments: str | Path, bucket: str = "one") -> Cost:
        return self.run(self.options.restic, "-r", f"s3:{self.line.url}/{bucket}", *arguments)

    def write(self, name: str, size: int) -> None:
        (self.source / name).write_bytes(os.urandom(size))

    def restore(self) -> list[str | Path]:
        return ["restore", "latest", "--target", self.root / "target"]


@contextlib.contextmanager
def new_site(options: Options) -> Iterator[Site]:
    if not (shutil.which("minio") and options.restic):
        sys.exit("this section needs minio and restic")
    root = options.work / "line"
    for bucket in ["aaa", "bbb", "ccc", "one", "two"]:
        (root / "minio" / bucket).mkdir(parents=True)
    with socket.create_server(("127.0.0.1", 0)) as unused:
        port = unused.getsockname()[1]
    env = os.environ | {"MINIO_ROOT_USER": KEY, "MINIO_ROOT_PASSWORD": KEY, "MINIO_UPDATE": "off", "MINIO_BROWSER": "off"}
    command = ["minio", "server", "--address", f"127.0.0.1:{port}", root / "minio"]
    with subprocess.Popen(command, env=env, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as server:
        try:
            time.sleep(8)
            yield Site(options, root, Shaper(port))
        finally:
            server.terminate()
    shutil.rmtree(root)


def report(options: Options) -> None:
    lines = itertools.product(options.mbit, ROUND_TRIPS_MS)
    print_table("Behind a line", LINE_CAPTION, [measure_line(options, *line) for line in lines])


def measure_line(options: Options, mbit: int, round_trip_ms: int) -> Row:
    files = max(1, round(mbit / 8 * TRANSFER_S * options.part))
    size = files * 1_000_000
    with new_site(options) as site:
        for number in range(files):
            site.write(str(number), 1_000_000)
        site.line.shape(mbit, round_trip_ms)
        backup, restore = site.farshore("backup", site.source), site.farshore(*site.restore())
        alone = site.farshore("-r", "main", "--store", STORES[0], "--store", STORES[2], *site.restore())
        one, two = (site.restic("backup", site.source, bucket=name).seconds for name in ["one", "two"])
        restored = site.restic(*site.restore()).seconds
    return {
        "Mbit/s, ms": f"{mbit}, {round_trip_ms}",
        "backup": f"{backup.seconds:.0f}",
        "restic to one, two": f"{one:.0f}, {one + two:.0f}",
        "sent": ratio(backup.up, size),
        "line used": ratio(backup.up / backup.seconds, mbit * 125_000),
        "restore, from two stores": f"{restore.seconds:.0f}, {alone.seconds:.0f}",
        "restic": f"{restored:.0f}",
        "received": f"{ratio(restore.down, size)}, {ratio(alone.down, size)}",
    }


def report_aged(options: Options) -> None:
    backups, rows = round(AGED_BACKUPS * options.part), []
    with new_site(options) as site:
        for day in range(backups):
            site.write(str(day), 100_000)
            site.run(options.farshore, "backup", site.source)
            site.restic("backup", site.source)
        site.farshore("maintain")
        site.write("new", 1 << 20)
        site.line.shape(AGED_MBIT, AGED_ROUND_TRIP_MS)
        for arguments in [["backup", site.source], ["snapshots"], site.restore()]:
            costs = {"Farshore": site.farshore(*arguments), "restic to one": site.restic(*arguments)}
            cells = {name: f"{cost.seconds:.1f} s, {cost.requests} requests" for name, cost in costs.items()}
            rows.append({"command": f"`{arguments[0]}`"} | cells)
    caption = f"Cold starts after {backups} backups, at {AGED_MBIT} Mbit/s and {AGED_ROUND_TRIP_MS} ms. The backup adds 1 MiB."
    print_table("An old repository behind a line", caption, rows)
