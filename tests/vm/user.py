"""An account with a cluster over three directories, and the commands that the VM checks share."""

import contextlib
import json
import subprocess
import tempfile
from pathlib import Path

from harness.account import Account, running
from harness.runner import TIMEOUT_S

from .qemu import compare, connect, nbd_url


@contextlib.contextmanager
def new_user(program):
    with tempfile.TemporaryDirectory(prefix="vm-") as root, User(program, Path(root)) as user:
        user.run("setup", *user.directory_stores())
        user.shorten_linger()
        # A key file saves each command the passphrase's key derivation.
        user.run("key", "add", "--new-key-file", user.root / "key")
        del user.env["FARSHORE_PASSWORD"]
        user.env["FARSHORE_KEY_FILE"] = f"{root}/key"
        yield user


def finish(process, code=0):
    """Waits for a command of `User.start`, and returns its last line of JSON, if any."""
    output, errors = process.communicate(timeout=TIMEOUT_S)
    assert process.returncode == code, f"{process.args}: exit {process.returncode}\n{output}{errors}"
    return json.loads(output.splitlines()[-1]) if output else None


def disks(summary):
    return {disk["path"].removeprefix("/"): disk for disk in summary["disks"]}


class User(Account):
    def start(self, *arguments):
        return running([self.program, *arguments, "--json"], env=self.env, stderr=subprocess.PIPE, **self.options)

    def json(self, *arguments, code=0):
        with self.start(*arguments) as process:
            return finish(process, code)

    def snapshots(self, *flags):
        return [snapshot["id"] for snapshot in self.json("snapshots", *flags)]

    @contextlib.contextmanager
    def serving(self, image, *flags):
        """Yields the URL of `farshore nbd`."""
        path = self.root / "served"
        with running([self.program, "nbd", "-q", image, "--socket", path, *flags], env=self.env, **self.options) as server:
            connect(path, server).close()
            assert path.stat().st_mode & 0o777 == 0o600
            yield nbd_url(path)
        assert not path.exists()

    def verify(self, snapshot, references):
        for disk, reference in references.items():
            with self.serving(f"{snapshot}:/{disk}") as url:
                compare(url, reference)
