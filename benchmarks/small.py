"""Very many small files: their space, how their cost grows, and what other clients notice."""

import contextlib
import json
import os
import random
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

from beside_restic import apart
from wan import run, say

from .markdown import Row, mib, print_table, ratio
from .measure import Sample, median
from .options import Options
from .tools import Farshore

FILE_BYTES, FILES_PER_DIRECTORY = 2_000, 100
GROWTH_FILES, NEIGHBOUR_FILES = 400_000, 1_000_000
# The leader exports the catalogue within this time, and exports take space too.
EXPORT_S = 15
# A backup and its nodes can use no more processor time than one busy loop per core.
BUSY_PROCESSES = len(os.sched_getaffinity(0))


def generate(root: Path, files: int) -> None:
    def write() -> None:
        dice = random.Random(8)
        for number in range(files):
            directory = root / f"{number // FILES_PER_DIRECTORY**2}/{number // FILES_PER_DIRECTORY}"
            if number % FILES_PER_DIRECTORY == 0:
                directory.mkdir(parents=True)
            (directory / f"{number}").write_bytes(dice.randbytes(FILE_BYTES))

    say(f"generating {files:,} files")
    apart(write)


@contextlib.contextmanager
def cluster_and_source(options: Options, files: int) -> Iterator[tuple[Farshore, Path]]:
    home = options.work / "small"
    source = options.data / f"small-{files}"
    if not source.exists():
        generate(source, files)
    home.mkdir()
    run("sync")
    with contextlib.closing(Farshore(options.farshore, home)) as tool:
        yield tool, source
    shutil.rmtree(home)


def growth(options: Options) -> None:
    files = int(GROWTH_FILES * options.part)
    caption = "First backups of incompressible files of 2 kB. Disk includes catalogues, logs and exports."
    print_table("Small files", caption, [growth_row(options, count) for count in [files, 10 * files]])


def growth_row(options: Options, files: int) -> Row:
    with cluster_and_source(options, files) as (tool, source):
        sample = tool.backup(source)
        time.sleep(EXPORT_S)
        stats = subprocess.check_output([tool.binary, "stats", "--mode", "raw-data", "--json"], env=tool.env)
        blocks = run("du", "--summarize", "--total", "--block-size=1", *(data for _, data in tool.cluster.nodes))
    return {
        "Files": f"{files:,}",
        "Wall s": f"{sample.wall_s:.1f}",
        "Client CPU s": f"{sample.client_cpu_s:.1f}",
        "Nodes CPU s": f"{sample.nodes_cpu_s:.1f}",
        "Client peak MiB": mib(sample.peak_bytes),
        "Disk ÷ packed": ratio(int(blocks.split()[-2]), json.loads(stats)["total_size"]),
    }


def neighbour(options: Options) -> None:
    files = int(NEIGHBOUR_FILES * options.part)
    with cluster_and_source(options, files) as (tool, source):
        tool.run("init", "-r", "other")
        note = options.work / "note"
        with subprocess.Popen([tool.binary, "backup", "-q", source], env=tool.env) as large:
            loaded = []
            while large.poll() is None:
                loaded.append(small_commands(tool, note))
        if large.returncode:
            sys.exit("the large backup failed")
        with contextlib.ExitStack() as busy:
            for _ in range(BUSY_PROCESSES):
                busy.callback(busy.enter_context(subprocess.Popen([sys.executable, "-c", "while True: pass"])).kill)
            reference = [small_commands(tool, note) for _ in loaded]
    rows = [neighbour_row(name, [s[name] for s in loaded], [s[name] for s in reference]) for name in loaded[0]]
    caption = f"Seconds in another repository while one client backs up {files:,} files ({len(loaded)} runs each)."
    print_table("Beside a large backup", caption, rows)


def small_commands(tool: Farshore, note: Path) -> dict[str, Sample]:
    note.write_bytes(random.randbytes(FILE_BYTES))
    return {"backup": tool.run("backup", "-q", "-r", "other", note), "snapshots": tool.run("snapshots", "-r", "other")}


def neighbour_row(name: str, loaded: list[Sample], reference: list[Sample]) -> Row:
    return {
        "Command": name,
        "Median": f"{median(loaded).wall_s:.2f}",
        "Slowest": f"{max(loaded).wall_s:.2f}",
        f"Median beside {BUSY_PROCESSES} busy loops": f"{median(reference).wall_s:.2f}",
        "Ratio of medians": ratio(median(loaded).wall_s, median(reference).wall_s),
    }
