"""Times the console's pages in Chromium, on a large directory and on many snapshots.

Each page is opened by a new console without a local cache.

    tests/console/run ../../benchmarks/console_pages.py target/release/farshore
"""

import argparse
import os
import statistics
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.path[0] = str(Path(__file__).resolve().parents[1] / "tests/console")
from fixtures import browser, cluster

HOSTS = 10
RUNS = 5


def back_up_host(dev, host, count):
    source = dev.home / f"host{host}"
    source.mkdir()
    for number in range(count):
        if number % 10 == 0:
            (source / "notes.txt").write_text(f"draft {number}")
        dev.run("backup", "--quiet", "--host", f"host{host}", source)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program")
    parser.add_argument("--entries", type=int, default=100_000)
    parser.add_argument("--snapshots", type=int, default=5_000)
    args = parser.parse_args()
    with cluster(args.program) as dev:
        # A key file spares each of the backups a passphrase hash.
        (dev.home / "key").write_bytes(os.urandom(32))
        dev.env["FARSHORE_KEY_FILE"] = str(dev.home / "key")
        dev.run("init")
        with ThreadPoolExecutor(HOSTS) as pool:
            list(pool.map(lambda host: back_up_host(dev, host, args.snapshots // HOSTS), range(HOSTS)))
        large = dev.home / "large"
        large.mkdir()
        for number in range(args.entries):
            (large / f"file-{number:07}.txt").touch()
        snapshot = dev.backup(large)
        dev.run("forget", "--set-policy", "--keep-within", "1y")
        pages = {
            "directory, first page": f"files?snapshot={snapshot}",
            "directory, last page": f"files?snapshot={snapshot}&page={args.entries // 100}",
            "snapshots, first page": "snapshots",
            "snapshots, last page": f"snapshots?page={args.snapshots // 100}",
            "versions of a file": f"versions?path={dev.home}/host0/notes.txt&host=host0",
        }
        with browser() as page:
            for title, route in pages.items():
                seconds = []
                for _ in range(RUNS):
                    with dev.console() as url:
                        began = time.monotonic()
                        page.goto(url + route)
                        seconds.append(time.monotonic() - began)
                        assert page.locator("tbody tr").count() > 0, page.inner_text("main")
                print(f"{title}: {statistics.median(seconds):.2f} s ({min(seconds):.2f} to {max(seconds):.2f})")


if __name__ == "__main__":
    main()
