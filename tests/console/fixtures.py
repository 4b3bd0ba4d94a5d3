"""A development cluster, its web console, and a browser."""

import contextlib
import json
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from playwright.sync_api import expect, sync_playwright

sys.path.append(str(Path(__file__).resolve().parents[1]))
from harness.account import Account, private_env, running
from harness.runner import run

TIMEOUT_S = 90


class Cluster:
    def __init__(self, program, home):
        self.program, self.home = program, home
        exports = re.findall(r"^export (\w+)='?(.*?)'?$", (home / "dev/env").read_text(), re.MULTILINE)
        self.env = {**private_env(home), **dict(exports), "FARSHORE_NO_CACHE": "1"}

    def run(self, *arguments, codes=(0,)):
        return run(self.program, *arguments, codes=codes, env=self.env, text=False, timeout=None).stdout

    def backup(self, *arguments):
        return json.loads(self.run("backup", "--json", *arguments).splitlines()[-1])["snapshot_id"]

    def kill_region(self, region):
        for node in json.loads((self.home / "dev/cluster.json").read_text())["nodes"]:
            if node["region"] == region:
                os.kill(node["pid"], signal.SIGKILL)

    @contextlib.contextmanager
    def console(self, without=()):
        """Yields the console's URL. `without` names variables that it does not get."""
        env = {name: value for name, value in self.env.items() if name not in without}
        with running([self.program, "ui", "--quiet"], env=env, stdout=subprocess.PIPE, text=True) as process:
            yield process.stdout.readline().strip()


@contextlib.contextmanager
def machine(program):
    """Yields an account after `farshore setup` over three directories."""
    with tempfile.TemporaryDirectory() as scratch, Account(program, Path(scratch)) as user:
        user.run("setup", *user.directory_stores())
        yield user


@contextlib.contextmanager
def cluster(program):
    program = str(Path(program).resolve())
    with tempfile.TemporaryDirectory() as scratch, open(Path(scratch, "log"), "w") as log:
        home = Path(scratch)
        with running([program, "dev", "--dir", home / "dev", "--grace", "10m"], stdout=log, stderr=log) as process:
            deadline = time.monotonic() + TIMEOUT_S
            while not (home / "dev/cluster.json").exists():
                if process.poll() is not None or time.monotonic() > deadline:
                    sys.exit(f"no cluster: {(home / 'log').read_text()}")
                time.sleep(0.1)
            yield Cluster(program, home)


@contextlib.contextmanager
def browser():
    """Yields a page. A script error, a dialog, a policy violation or a foreign request fails the run."""
    chromium = shutil.which("chromium") or sys.exit("chromium is not in PATH")
    faults = []
    expect.set_options(timeout=TIMEOUT_S * 1000)
    with sync_playwright() as playwright:
        page = playwright.chromium.launch(executable_path=chromium).new_page(viewport={"width": 1200, "height": 800})
        page.set_default_timeout(TIMEOUT_S * 1000)
        page.on("pageerror", lambda error: faults.append(str(error)))
        page.on("dialog", lambda dialog: (faults.append(dialog.message), dialog.dismiss()))
        page.on("console", lambda line: "Content Security Policy" in line.text and faults.append(line.text))
        page.on("request", lambda request: request.url.startswith("http://127.0.0.1:") or faults.append(request.url))
        yield page
    assert not faults, faults
