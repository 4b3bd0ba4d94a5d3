"""What a night adds to the stores when a large file changes in places, and what a restore then costs."""

import contextlib
import itertools
import shutil
import statistics
import sys
import time

from wan import say

from . import changing
from .markdown import print_table, ratio
from .measure import verify_restore
from .mock_s3 import CREDENTIALS, Server
from .tools import Farshore, Restic
from .up import STORES, Up
from .year import query, size

# Each with its nights, and the flags of Farshore's backups.
WORKLOADS = [
    (changing.sql_dump, 365, []),
    (changing.sqlite_file, 365, []),
    (changing.mailbox, 365, []),
    (changing.pg_dump, 62, []),
    (changing.pg_files, 62, []),
    (changing.ext4_image, 62, ["--image"]),
    (changing.guest_disk, 10, ["--image"]),
]
RESTIC_NIGHTS = 31
RESTORED_NIGHTS = 20
CAPTION = (
    "Farshore's bytes are all objects in three buckets, and restic's are one repository. A night is the mean from "
    f"the third to the {RESTIC_NIGHTS}st. A restore is the worst of the last {RESTORED_NIGHTS} "
    "snapshots, without a cache, over that of a fresh backup. The cache is the largest share of the source."
)


class InBuckets(Farshore):
    def initialize(self, repository, cache):
        self.server = Server(repository / "empty", STORES)
        keys = cache.with_name("keys")
        keys.write_text("".join(f"{name}={value}\n" for name, value in CREDENTIALS.items()))
        options = f"endpoint=http://127.0.0.1:{self.server.server_port}&credentials={keys}"
        self.cluster = Up(self.binary, repository, [f"{name}/x=s3://{name}?{options}" for name in STORES])
        self.env = self.cluster.env | {"FARSHORE_CACHE_DIR": str(cache)}
        self.run("init")

    def stored(self):
        with self.server.lock:
            return sum(sum(bucket.sizes.values()) for bucket in self.server.buckets.values())

    def fetched(self, target, *arguments):
        """The bytes and the requests of a restore."""
        shutil.rmtree(target, ignore_errors=True)
        self.server.answers.clear()
        self.run("restore", "--no-cache", "--target", target, *arguments)
        return sum(length for _, length in self.server.answers), len(self.server.answers)


def mean_night(sizes):
    return statistics.mean(b - a for a, b in itertools.pairwise(sizes[1:]))


def simulate(options, workload, nights, flags):
    work = options.work / workload.__name__
    source = work / "user/source"
    for directory in [source, work / "farshore", work / "restic"]:
        directory.mkdir(parents=True)
    restic = Restic(options.peers()["restic"], work / "restic")
    ours, theirs, cache = [], [], []
    with (
        contextlib.closing(InBuckets(options.farshore, work / "farshore")) as farshore,
        contextlib.closing(workload(source)) as states,
    ):
        for night, _ in enumerate(itertools.islice(states, nights)):
            path = next(source.iterdir())
            farshore.run("backup", *flags, path)
            ours.append(farshore.stored())
            cache.append(size(*work.glob("farshore/cache/*/*/blocks")) / size(source))
            if night < RESTIC_NIGHTS:
                restic.run("backup", path)
                theirs.append(size(work / "restic/repository"))
        farshore.run("init", "-r", "fresh")
        farshore.run("backup", "-r", "fresh", *flags, path)
        # The nodes examine their stores after a backup.
        time.sleep(10)
        fresh = farshore.fetched(work / "back", "-r", "fresh", "latest")
        kept = query(farshore, "snapshots")[-RESTORED_NIGHTS:]
        aged = [farshore.fetched(work / "back", snapshot["id"]) for snapshot in kept]
        verify_restore(source, work / "back")
    say(f"{workload.__name__}: KiB {[(b - a) >> 10 for a, b in itertools.pairwise(ours[:40])]}, {fresh}, {aged}")
    night = [mean_night(ours[: len(theirs)]), mean_night(theirs)]
    return {
        "data": workload.__name__.replace("_", " "),
        "nights": str(nights),
        "KiB a night": f"{night[0] / 1024:,.0f}",
        "restic": f"{night[1] / 1024:,.0f}",
        "÷ restic": ratio(*night),
        f"the first {RESTIC_NIGHTS} ÷ restic": ratio(ours[len(theirs) - 1], theirs[-1]),
        "KiB a night, of all nights": f"{mean_night(ours) / 1024:,.0f}",
        "restored bytes": ratio(max(aged)[0], fresh[0]),
        "requests": f"{max(requests for _, requests in aged)} ÷ {fresh[1]}",
        "cache": f"{max(cache):.1%}",
    }


def report(options):
    if "restic" not in options.peers():
        sys.exit("the nights section needs --restic")
    chosen = [one for one in WORKLOADS if not options.changing or one[0].__name__ in options.changing]
    rows = [simulate(options, workload, max(4, round(nights * options.part)), flags) for workload, nights, flags in chosen]
    print_table("Files that change in places", CAPTION, rows)
