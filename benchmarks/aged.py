"""Bytes on the wire when a snapshot's trees are spread over the packs of many backups."""

import math
import random
import time
from pathlib import Path

from wan import say

from . import data, remote
from .markdown import Row, mib, print_table
from .measure import Command, median
from .options import Options

AGEING_RUNS = 24
TOUCHED_FRACTION = 0.12
CAPTION = (
    "150,000 empty files with long names in 3,000 directories. The repository is aged by "
    f"{AGEING_RUNS} backups that each follow a change in {TOUCHED_FRACTION * 100:.0f} % of the "
    "directories. MiB are those on the client's line, in both directions, with no delay and no "
    "rate limit. Every client uses the same nodes and the same repository."
)


def report(options: Options) -> None:
    source = data.source(options, "aged")
    with remote.Cluster(options.farshore, remote.settings(options.wansw)) as cluster:
        cluster.run("backup", source)
        rows = backup_rows(options, cluster, source, "fresh")
        age(cluster, source)
        rows += backup_rows(options, cluster, source, "aged")
        labels = {"repository": "aged", "command": "`ls`, whole snapshot", "cache": "`--no-cache`"}
        rows.append(labels | measure_builds(options, cluster, ["--no-cache", "ls", "latest"]))
    print_table("An aged repository", CAPTION, rows)


def age(cluster: remote.Cluster, source: Path) -> None:
    dice, directories = random.Random(7), sorted(source.iterdir())
    for number in range(1, AGEING_RUNS + 1):
        say(f"aged: backup {number} of {AGEING_RUNS}")
        for directory in dice.sample(directories, math.ceil(len(directories) * TOUCHED_FRACTION)):
            dice.choice(sorted(directory.iterdir())).touch()
        if number == AGEING_RUNS:
            time.sleep(data.RACY_S)
        cluster.run("backup", source)


def backup_rows(options: Options, cluster: remote.Cluster, source: Path, state: str) -> list[Row]:
    say(f"aged: unchanged backups, {state} repository")
    return [
        {"repository": state, "command": "unchanged backup", "cache": mode}
        | measure_builds(options, cluster, [*flags, "backup", source])
        for mode, flags in remote.CACHE_MODES.items()
    ]


def measure_builds(options: Options, cluster: remote.Cluster, arguments: Command) -> Row:
    cells = {}
    for name, binary in options.builds().items():
        sample = median(cluster.run(*arguments, client=binary) for _ in range(options.runs))
        cells |= {f"{name}, MiB": mib(sample.wire_bytes), f"{name}, s": f"{sample.wall_s:.2f}"}
    return cells
