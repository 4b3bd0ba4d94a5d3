"""What an operator waits for on three nodes with 2,000 machines, of which 300 fail in three ways."""

import json
import os
import statistics
import subprocess
import sys
import time
import urllib.request
from collections.abc import Callable
from pathlib import Path

from .markdown import Row, mib, print_table
from .options import Options

MACHINES = 2_000
RUNS = 9
SCREEN_LINES = 24
CAPTION = f"Three nodes, each a process. The median of {RUNS} calls."


def report(options: Options) -> None:
    machines, directory = max(20, round(MACHINES * options.part)), options.work / "fleet"
    command = [str(options.farshore), "dev", f"--dir={directory}", "--nodes-per-region=1"]
    with (options.work / "fleet.log").open("w") as log, subprocess.Popen(command, stdout=log, stderr=log) as dev:
        try:
            while not (directory / "cluster.json").exists():
                if dev.poll() is not None:
                    sys.exit((options.work / "fleet.log").read_text())
                time.sleep(0.1)
            print_table("A fleet", CAPTION, [measure(options, directory, machines)])
        finally:
            dev.terminate()


def measure(options: Options, directory: Path, machines: int) -> Row:
    nodes = json.loads((directory / "cluster.json").read_text())["nodes"]
    env = os.environ | {"FARSHORE_PROFILE": str(directory / "profile.toml"), "HOME": str(options.work)}
    env |= {"FARSHORE_REPOSITORY": "main", "FARSHORE_PASSWORD": "benchmark"}

    def run(*command: str | Path) -> str:
        return subprocess.run(command, env=env, check=True, stdout=subprocess.PIPE, text=True).stdout

    source = options.data / "fleet"
    source.write_bytes(os.urandom(20_000))
    run(options.farshore, "init")
    run(options.farshore, "backup", source)
    run(options.fleet, str(machines), source)
    screen = run(options.farshore, "status").splitlines()[:SCREEN_LINES]
    print("\n```text", *screen, "```", sep="\n")
    pages = {node["pid"]: f"http://{node['http']}/metrics" for node in nodes}
    leader = next(pid for pid, url in pages.items() if "\nfarshore_raft_leader 1" in fetch(url))
    row = {"machines": str(machines), "status s": timed(lambda: run(options.farshore, "status"))}
    with subprocess.Popen([options.farshore, "ui", "--quiet"], env=env, stdout=subprocess.PIPE, text=True) as console:
        try:
            url = console.stdout.readline().strip() if console.stdout else ""
            row["console s"] = timed(lambda: fetch(url))
        finally:
            console.terminate()
    row["metrics s"] = timed(lambda: fetch(pages[leader]))
    row["series"] = str(sum(not line.startswith("#") for line in fetch(pages[leader]).splitlines()))
    began = time.monotonic()
    run(options.farshore, "fleet", "set", "--hardened")
    row["fleet set s"] = f"{time.monotonic() - began:.1f}"
    return row | {"leader's peak MiB": mib(peak_bytes(leader))}


def fetch(url: str) -> str:
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url) as response:
        return str(response.read().decode())


def timed(call: Callable[[], str]) -> str:
    seconds = []
    for _ in range(RUNS):
        began = time.monotonic()
        call()
        seconds.append(time.monotonic() - began)
    return f"{statistics.median(seconds):.2f}"


def peak_bytes(pid: int) -> int:
    lines = Path(f"/proc/{pid}/status").read_text().splitlines()
    return next(int(line.split()[1]) << 10 for line in lines if line.startswith("VmHWM"))
