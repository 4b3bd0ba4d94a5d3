#!/usr/bin/env python3
"""Compares the time and the peak memory of one backup through the command and through the library.

usage: library.py FARSHORE NIGHTLY_EXAMPLE TREE [RUNS]; TMPDIR holds the stores
"""

import os
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path


def measure(command, env):
    began = time.monotonic()
    process = subprocess.Popen(command, env=env, stdout=subprocess.DEVNULL)
    _, status, usage = os.wait4(process.pid, 0)
    assert status == 0, command
    return time.monotonic() - began, usage.ru_maxrss / 1024


def back_up_twice(farshore, command):
    """On a new cluster of `up`, whose memory counts for neither."""
    with tempfile.TemporaryDirectory() as home:
        env = {"HOME": home, "FARSHORE_PROFILE": f"{home}/state/profile.toml"}
        env |= {"FARSHORE_REPOSITORY": "main", "FARSHORE_PASSWORD": "a passphrase"}
        up = [farshore, "up", "--quiet", "--dir", f"{home}/state", *(f"{name}/x={home}/{name}" for name in "abc")]
        cluster = subprocess.Popen(up, env={"HOME": home}, stderr=subprocess.DEVNULL)
        try:
            while not Path(home, "state/cluster.json").exists():
                assert cluster.poll() is None, "the cluster has ended"
                time.sleep(0.1)
            time.sleep(2)  # for its feature level
            subprocess.run([farshore, "init", "--quiet"], env=env, check=True)
            return measure(command, env) + measure(command, env)
        finally:
            cluster.terminate()
            cluster.wait()


def main(farshore, example, tree, runs="5"):
    commands = {"command": [farshore, "backup", "--quiet", tree], "library": [example, tree]}
    rounds = [{name: back_up_twice(farshore, command) for name, command in commands.items()} for _ in range(int(runs))]
    for at, title in enumerate(["first, s", "first, MiB", "unchanged, s", "unchanged, MiB"]):
        command, library = (statistics.median(one[name][at] for one in rounds) for name in commands)
        print(f"{title:15} command {command:7.2f}   library {library:7.2f}   ratio {library / command:.2f}")


if __name__ == "__main__":
    main(*sys.argv[1:])
