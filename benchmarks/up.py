"""A cluster of `farshore up` over three directories."""

import json
import os
import subprocess
import sys
import time
from pathlib import Path

STORES = ["a", "b", "c"]


class Up:
    """Runs from its creation until `end`."""

    def __init__(self, binary: Path, directory: Path, stores: list[str] | None = None) -> None:
        directory.mkdir(exist_ok=True)
        ready, stores = directory / "up/cluster.json", stores or [f"{name}/x={name}" for name in STORES]
        began, command = time.monotonic(), [str(binary), "up", "--dir=up", *stores]
        with (directory / "log").open("w") as log:
            self.process = subprocess.Popen(command, cwd=directory, stdout=log, stderr=log)
        while not ready.exists():
            if self.process.poll() is not None:
                sys.exit((directory / "log").read_text())
            time.sleep(0.005)
        self.start_s, cluster = time.monotonic() - began, json.loads(ready.read_text())
        self.pids = {self.process.pid, *(node["pid"] for node in cluster["nodes"])}
        self.env = os.environ | {"FARSHORE_PROFILE": cluster["profile"]}
        self.env |= {"FARSHORE_REPOSITORY": "main", "FARSHORE_PASSWORD": "benchmark"}

    def nodes_cpu(self) -> float:
        return (self.stat(14) + self.stat(15)) / os.sysconf("SC_CLK_TCK")

    def resident_bytes(self) -> int:
        return self.stat(24) * os.sysconf("SC_PAGE_SIZE")

    def stat(self, field: int) -> int:
        """Sums a field of proc_pid_stat(5) over the processes."""
        lines = [Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1] for pid in self.pids]
        return sum(int(line.split()[field - 3]) for line in lines)

    def end(self) -> None:
        self.process.terminate()
        self.process.wait()
