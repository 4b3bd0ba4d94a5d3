"""Runs one command and records what it cost."""

import os
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import NamedTuple

Command = Sequence[str | Path]


class Sample(NamedTuple):
    wall_s: float
    client_cpu_s: float
    peak_bytes: float
    nodes_cpu_s: float = 0
    sent_bytes: float = 0
    received_bytes: float = 0

    @property
    def cpu_s(self) -> float:
        return self.client_cpu_s + self.nodes_cpu_s

    @property
    def wire_bytes(self) -> float:
        return self.sent_bytes + self.received_bytes


def measure(command: Command, env: dict[str, str], cwd: Path | None = None) -> Sample:
    """Discards the command's output. Exits if the command fails."""
    with tempfile.TemporaryFile("w+", errors="replace", dir="/dev/shm") as errors:
        streams = {"stdin": subprocess.DEVNULL, "stdout": subprocess.DEVNULL, "stderr": errors}
        began = time.monotonic()
        process = subprocess.Popen(command, env=env, cwd=cwd, **streams)
        _, status, usage = os.wait4(process.pid, 0)
        wall_s = time.monotonic() - began
        process.returncode = os.waitstatus_to_exitcode(status)
        if process.returncode:
            errors.seek(0)
            sys.exit(f"{' '.join(map(str, command))}: exit {process.returncode}\n{errors.read()}")
    return Sample(wall_s, usage.ru_utime + usage.ru_stime, usage.ru_maxrss << 10)


def median(samples: Iterable[Sample]) -> Sample:
    """The median of each field."""
    return Sample(*map(statistics.median, zip(*samples, strict=True)))


def verify_restore(source: Path, target: Path) -> None:
    """Exits unless `target` holds an identical copy of `source`, under its absolute path."""
    command = ["diff", "-rq", "--no-dereference", source, f"{target}{source}"]
    if subprocess.run(command, stdout=sys.stderr, check=False).returncode:
        sys.exit(f"the restored tree differs from {source}")
