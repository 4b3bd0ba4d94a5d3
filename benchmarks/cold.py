"""An unchanged backup that has to start the cluster of `farshore setup`, beside restic."""

import sys

from harness.account import Account

from . import data
from .markdown import print_table, ratio
from .measure import measure, median
from .options import CURRENT, Options
from .tools import Restic

CAPTION = (
    "An unchanged backup of {files:,} small files. Farshore writes to three directories, and none of its "
    "processes runs beforehand. The time ends when the command exits; the cluster stops later."
)


def report(options: Options) -> None:
    if "restic" not in options.peers():
        print("the cold section is left out: it needs --restic", file=sys.stderr)
        return
    source, samples = data.source(options, "cold"), {CURRENT: [], "restic": []}
    with Account(options.farshore, options.work / "cold") as user:
        user.run("setup", *user.directory_stores())
        user.shorten_linger()
        user.run("backup", source)
        # restic calibrates its key derivation at `init`, so the machine must be idle.
        user.wait_until_idle()
        restic = Restic(options.peers()["restic"], user.root)
        restic.backup(source)
        for _ in range(options.runs):
            samples[CURRENT].append(measure([user.program, "backup", "-q", source], user.env))
            user.wait_until_idle()
            samples["restic"].append(restic.backup(source))
    times = {name: median(runs).wall_s for name, runs in samples.items()}
    rows = [{"program": name, "s": f"{s:.2f}", "ratio to restic": ratio(s, times["restic"])} for name, s in times.items()]
    print_table("A cold start", CAPTION.format(files=sum(path.is_file() for path in source.rglob("*"))), rows)
