"""A user's home with three stores, and a comparison of trees."""

import fcntl
import hashlib
import json
import os
import stat
import subprocess
from pathlib import Path

PASSPHRASE = "dev"


class Home:
    """Runs the product with a cluster that stops as soon as it is idle."""

    def __init__(self, farshore, path, stores):
        self.farshore = Path(farshore).resolve()
        self.path = path
        self.stores = [stores / name for name in "abc"]
        self.cluster = path / ".local/share/farshore/cluster"
        self.env = {"HOME": str(path), "PATH": "/usr/bin:/bin", "FARSHORE_PASSWORD": PASSPHRASE}
        path.mkdir()
        stores.mkdir(exist_ok=True)

    def set_up(self, *flags):
        self.run("setup", *flags, *(f"{store.name}/x={store}" for store in self.stores))
        settings = self.cluster / "on-demand.toml"
        settings.write_text(settings.read_text().replace("linger_seconds = 15", "linger_seconds = 0"))

    def run(self, *args, code=0, **variables):
        env = {name: value for name, value in (self.env | variables).items() if value is not None}
        return run([self.farshore, *args], code, env=env, cwd=self.path).stdout

    def ids(self):
        return [snapshot["id"] for snapshot in json.loads(self.run("snapshots", "--json"))]

    def wait_until_stopped(self):
        with open(self.cluster / "lock") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)


def run(command, code, **options):
    done = subprocess.run(
        command, check=False, stdin=subprocess.DEVNULL, capture_output=True, errors="replace", **options
    )
    assert done.returncode == code and "Traceback" not in done.stderr, done
    return done


def describe(root):
    """The type, attributes and contents of each entry, and the groups of hard links."""
    entries = {}
    inodes = {}
    for path in [root, *root.rglob("*")]:
        meta = path.lstat()
        name = str(path.relative_to(root))
        contents = os.readlink(path) if path.is_symlink() else None
        if stat.S_ISREG(meta.st_mode):
            contents = hashlib.sha256(path.read_bytes()).hexdigest()
        names = os.listxattr(path, follow_symlinks=False)
        xattrs = {key: os.getxattr(path, key, follow_symlinks=False) for key in names}
        entries[name] = (oct(meta.st_mode), meta.st_uid, meta.st_gid, meta.st_mtime_ns, contents, xattrs)
        inodes.setdefault(meta.st_ino, []).append(name)
    for names in inodes.values():
        for name in names:
            entries[name] += (sorted(names),)
    return entries


def assert_same(wanted, root):
    found = describe(root)
    names = [name for name in wanted | found if wanted.get(name) != found.get(name)]
    assert not names, [(name, wanted.get(name), found.get(name)) for name in names[:5]]
