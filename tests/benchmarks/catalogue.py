"""A synthetic catalogue of 100 million chunks: lookups, garbage collection, export and rebuild."""

import contextlib
import json
import os
import re
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from wan import say

from .markdown import Row, mib, print_table
from .measure import Command
from .options import Options

CHUNKS, CHUNKS_PER_PACK, SNAPSHOTS = 100_000_000, 34, 4
# The first snapshot has this share of the chunks. Each later one replaces 2 % of them.
FIRST_SHARE = 0.94
POLL_S = 1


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
    for mode in ["lookups", "garbage", "adopt"]:
        example(mode)
    rows = [export(options.farshore, home, node), rebuild(options.farshore, home, node)]
    print_table("A large catalogue", "One real node. The synthetic nodes that hold the packs are down.", rows)
    shutil.rmtree(home)


def form_cluster(farshore: Path, home: Path) -> None:
    """Leaves a stopped cluster of one node, which gives up no peer during the benchmark."""
    dev: Command = [farshore, "dev", "--dir", home, "--regions", "1", "--nodes-per-region", "1", "--grace", "30d"]
    with running(dev, (home / "cluster.json").exists):
        pass


def export(farshore: Path, home: Path, node: Path) -> Row:
    nodes = client(farshore, home, "nodes")
    run: Command = [farshore, "node", "run", "--config", node / "node.toml"]
    with running(run, lambda: succeeds(nodes)) as process:
        return step("export", process, client(farshore, home, "export"))


def rebuild(farshore: Path, home: Path, node: Path) -> Row:
    for name in ["catalogue", "raft"]:
        shutil.rmtree(node / "data" / name)
    [cluster] = re.findall(r'^cluster = "(\w+)"', (node / "node.toml").read_text(), re.MULTILINE)
    recover: Command = [farshore, "node", "recover", "--config", node / "node.toml"]
    dry_run = client(farshore, home, "rebuild-catalogue")
    with running(recover, lambda: bool(subprocess.run(dry_run, capture_output=True, check=False).stdout)) as process:
        return step("rebuild", process, [*dry_run, "--accept-less", "--yes-i-lost-the-catalogue", cluster])


def client(farshore: Path, home: Path, name: str) -> Command:
    return [farshore, "--profile", home / "profile.toml", "--json", "cluster", name]


def succeeds(command: Command) -> bool:
    return subprocess.run(command, capture_output=True, check=False).returncode == 0


@contextlib.contextmanager
def running(command: Command, is_ready: Callable[[], bool]) -> Iterator[subprocess.Popen[bytes]]:
    with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as process:
        try:
            while not is_ready():
                if process.poll() is not None:
                    sys.exit(f"{' '.join(map(str, command))}: exit {process.returncode}")
                time.sleep(POLL_S)
            yield process
        finally:
            process.terminate()


def step(name: str, node: subprocess.Popen[bytes], command: Command) -> Row:
    """Runs the command, then ends the node to read what it used."""
    began = time.monotonic()
    summary = json.loads(subprocess.check_output(command).splitlines()[-1])
    wall_s = time.monotonic() - began
    os.kill(node.pid, signal.SIGTERM)
    _, _, usage = os.wait4(node.pid, 0)
    row = {
        "Step": name,
        "Wall s": f"{wall_s:.0f}",
        "Node CPU s": f"{usage.ru_utime + usage.ru_stime:.0f}",
        "Node peak MiB": mib(usage.ru_maxrss << 10),
        "Result": ", ".join(f"{summary[key]:,} {key}" for key in ["bytes", "packs"] if key in summary),
    }
    say(str(row))
    return row
