"""A user account with an empty home and no systemd, for checks of `farshore setup` and its jobs."""

import contextlib
import os
import re
import subprocess
from pathlib import Path

from harness.runner import run, wait_for


def private_env(root):
    """Hides the real user's settings, and keeps `schedule` from installing units."""
    for name in ["user", "bin"]:
        (root / name).mkdir(parents=True)
    (root / "bin/systemctl").write_text("#!/bin/sh\nexit 1\n")
    (root / "bin/systemctl").chmod(0o755)
    return {"HOME": f"{root}/user", "PATH": f"{root}/bin:{os.defpath}"}


@contextlib.contextmanager
def running(command, **options):
    with subprocess.Popen(command, stdin=subprocess.DEVNULL, **options) as process:
        try:
            yield process
        finally:
            process.terminate()


class Account:
    """As a context manager, waits at the end until its cluster has stopped."""

    def __init__(self, program, root, uid=None):
        self.program, self.root, self.home = Path(program).resolve(), root, root / "user"
        self.cluster_dir = self.home / ".local/share/farshore/cluster"
        self.env = private_env(root) | {"FARSHORE_PASSWORD": "a test passphrase"}
        self.options = {"cwd": self.home, "text": True, "stdout": subprocess.PIPE}
        if uid:
            os.chown(self.home, uid, uid)
            self.options |= {"user": uid, "group": uid, "extra_groups": []}

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.wait_until_idle()

    def execute(self, *command, codes=(0,)):
        """Returns standard output and standard error together."""
        return run(*command, codes=codes, env=self.env, stderr=subprocess.STDOUT, **self.options).stdout

    def run(self, *arguments, codes=(0,)):
        return self.execute(self.program, *arguments, codes=codes)

    def directory_stores(self):
        return [f"{label}={self.root / label.split('/')[1]}" for label in ["home/nas", "office/server", "desk/usb"]]

    def shorten_linger(self):
        settings = self.cluster_dir / "on-demand.toml"
        settings.write_text(re.sub(r"linger_seconds = \d+", "linger_seconds = 2", settings.read_text()))

    @contextlib.contextmanager
    def console(self):
        """Yields the console's URL."""
        with running([self.program, "ui", "--quiet"], env=self.env, **self.options) as process:
            yield process.stdout.readline().strip()

    def processes(self):
        """The command lines, by PID, of the processes that have this home."""
        # In a container, even root may not read the environment of another user's process.
        search = 'exec env -i grep -lszxF "HOME=$HOME" /proc/[0-9]*/environ'
        found = {}
        for path in map(Path, self.execute("sh", "-c", search, codes=(0, 1, 2)).split()):
            with contextlib.suppress(OSError):
                found[int(path.parent.name)] = path.with_name("cmdline").read_text()
        return found

    def wait_until_idle(self):
        wait_for("every process ends", lambda: not self.processes())
