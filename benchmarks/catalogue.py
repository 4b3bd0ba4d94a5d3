"""A synthetic catalogue of 100 million chunks: lookups, garbage collection, export and rebuild."""

import contextlib
import json
import os
import re
import shutil
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from wan import say

from .markdown import Row, mib, print_table
from .measure import Command
from .options import Options

CHUNKS, CHUNKS_PER_PACK, SNAPSHOTS = 100_000_000, 34, 4
# The first snapshot has this share of the chunks. Each later one replaces 2 % of them.
FIRST_SHARE = 0.94
POLL_S, SAMPLE_S, WAIT_S = 1, 0.1, 3_600
RESULTS = ["packs", "dead", "dropped", "increments"]


def report(options: Options) -> None:
    chunks, home = int(CHUNKS * options.part), options.data / "catalogue"
    node = home / "nodes/a1"
    tool = options.farshore.with_name("examples") / "catalogue"

    def example(mode: str, *more: str) -> None:
        say(f"catalogue {mode}")
        subprocess.run([tool, mode, node / "data", f"sorted={int(chunks * FIRST_SHARE)}", *more], check=True)

    if not home.exists():
        form_cluster(options.farshore, home)
        packs = chunks // CHUNKS_PER_PACK + 1
        example("build", f"chunks={chunks}", f"packs={packs}", f"snapshots={SNAPSHOTS}", f"file={CHUNKS_PER_PACK}")
        example("purge")
        example("adopt")
    evict(node / "data")
    example("lookups")
    rows = [*export_and_prune(options.farshore, home, node), rebuild(options.farshore, home, node)]
    evict(node / "data")
    example("lookups")
    print_table("A large catalogue", "One real node. The synthetic nodes that hold the packs are down.", rows)
    shutil.rmtree(home)


def evict(directory: Path) -> None:
    """Drops the files from the page cache, so that the first round of lookups reads the disk."""
    for path in filter(Path.is_file, directory.rglob("*")):
        with path.open("rb") as file:
            os.fsync(file)
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def form_cluster(farshore: Path, home: Path) -> None:
    """Leaves a stopped cluster of one node, which gives up no peer during the benchmark."""
    dev: Command = [farshore, "dev", "--dir", home, "--regions", "1", "--nodes-per-region", "1", "--grace", "30d"]
    log = home.with_suffix(".log")
    with running(dev, log) as process:
        wait_for(process, log, (home / "cluster.json").exists)


def export_and_prune(farshore: Path, home: Path, node: Path) -> list[Row]:
    """The node exports the catalogue as soon as it leads, because it has no log to export instead."""
    log = home / "run.log"
    with running([farshore, "node", "run", "--config", node / "node.toml"], log) as process:
        return [
            step("start and export", process, lambda: wait_for(process, log, lambda: full_export(log))),
            step("prune", process, lambda: summary(client(farshore, home, "prune", "-r", "measured"))),
        ]


def full_export(log: Path) -> str:
    found = re.search(r"catalogue exported base=true .*bytes=(\d+)\n", log.read_text())
    return f"{int(found[1]):,} bytes" if found else ""


def rebuild(farshore: Path, home: Path, node: Path) -> Row:
    for name in ["catalogue", "raft"]:
        shutil.rmtree(node / "data" / name)
    [cluster] = re.findall(r'^cluster = "(\w+)"', (node / "node.toml").read_text(), re.MULTILINE)
    recover: Command = [farshore, "node", "recover", "--config", node / "node.toml"]
    dry_run = client(farshore, home, "cluster", "rebuild-catalogue")
    confirmed, log = [*dry_run, "--accept-less", "--yes-i-lost-the-catalogue", cluster], home / "recover.log"
    with running(recover, log) as process:
        wait_for(process, log, lambda: subprocess.run(dry_run, capture_output=True, check=False).stdout)
        return step("rebuild", process, lambda: summary(confirmed))


def client(farshore: Path, home: Path, *words: str) -> Command:
    return [farshore, "--profile", home / "profile.toml", "--json", *words]


def summary(command: Command) -> str:
    fields = json.loads(subprocess.check_output(command).splitlines()[-1])
    return ", ".join(f"{fields[key]:,} {key}" for key in RESULTS if key in fields)


@contextlib.contextmanager
def running(command: Command, log: Path) -> Iterator[subprocess.Popen[bytes]]:
    with log.open("wb") as file, subprocess.Popen(command, stdout=file, stderr=file) as process:
        try:
            yield process
        finally:
            process.terminate()


def wait_for(process: subprocess.Popen[bytes], log: Path, check: Callable[[], object]) -> object:
    """Returns the first true result. Exits with the log if the process ends or takes too long."""
    deadline = time.monotonic() + WAIT_S
    while not (result := check()):
        if not peak_bytes(process.pid) or time.monotonic() > deadline:
            sys.exit(f"the node stopped or made no progress:\n{log.read_text()}")
        time.sleep(POLL_S)
    return result


def step(name: str, node: subprocess.Popen[bytes], work: Callable[[], object]) -> Row:
    """Samples the node's peak memory during the work, because a recovering node exits at its end."""
    began, peak = time.monotonic(), 0
    with ThreadPoolExecutor() as pool:
        result = pool.submit(work)
        while not result.done():
            peak = max(peak, peak_bytes(node.pid))
            time.sleep(SAMPLE_S)
    row = {
        "Step": name,
        "Wall s": f"{time.monotonic() - began:.0f}",
        "Node peak MiB since its start": mib(peak),
        "Result": str(result.result()),
    }
    say(str(row))
    return row


def peak_bytes(pid: int) -> int:
    """The peak resident memory of a child, or 0 once it has exited."""
    return sum(int(kib) << 10 for kib in re.findall(r"VmHWM:\s+(\d+)", Path(f"/proc/{pid}/status").read_text()))
