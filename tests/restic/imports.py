#!/usr/bin/env python3
"""Imports a restic repository with ten snapshots, and compares each restore with restic's own.

    tests/restic/imports.py target/debug/farshore

Also checks failures, resuming and the JSON schema. restic must be on the PATH. Devices and owners
are covered only as root.
"""

import hashlib
import json
import os
import random
import shutil
import stat
import struct
import subprocess
import sys
import tempfile
from datetime import datetime
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1]))
from contracts import Cluster, Contract, install, of_type

# A restic that downloads a few packs and then breaks off in the middle of one.
FAILING = """#!/bin/sh
case "$*" in *"cat pack"*)
  echo >>"$0.calls"
  if [ "$(wc -l <"$0.calls")" -gt {packs} ]; then {restic} "$@" | head -c 50; echo "connection lost" >&2; exit {code}; fi
esac
exec {restic} "$@"
"""
BIG_BYTES = 20 << 20


def restic(*arguments, **options):
    return subprocess.run(["restic", "--quiet", *arguments], check=True, stdout=subprocess.PIPE, **options).stdout


def plant(root):
    (root / "sub/empty").mkdir(parents=True)
    (root / "many").mkdir()
    for number in range(1100):
        (root / f"many/{number}").write_text(str(number))
    for name in [b"\xff\xfe", b'"\\\n\t\x01', b" $HOME [*] ", "日本\u00a0\U000e0001".encode(), b"x" * 255]:
        (root / os.fsdecode(name)).write_bytes(name)
    (root / "big").write_bytes(random.Random(1).randbytes(BIG_BYTES))
    (root / "zeros").write_bytes(bytes(3 << 20))
    (root / "nothing").touch()
    (root / "note").write_text("one")
    (root / "old").write_text("old")
    # A file that changed within two seconds of a backup is read again.
    for number, path in enumerate(root.rglob("*")):
        os.utime(path, ns=(number, 1_500_000_000_123_456_789 + number))
    os.utime(root / "old", ns=(0, -1_234_567_890_123))
    os.link(root / "old", root / "sub/twin")
    os.symlink(b"\xfe/nowhere", root / "link")
    os.mkfifo(root / "fifo")
    os.setxattr(root / "note", "user.bytes", b"\0\xff")
    os.setxattr(root / "sub", "user.empty", b"")
    acl = [(1, 6, -1), (2, 4, 1234), (4, 4, -1), (16, 4, -1), (32, 0, -1)]
    os.setxattr(root / "zeros", "system.posix_acl_access", b"\2\0\0\0" + b"".join(struct.pack("<HHi", *entry) for entry in acl))
    if os.getuid() == 0:
        os.mknod(root / "char", stat.S_IFCHR | 0o600, os.makedev(1, 3))
        os.mknod(root / "block", stat.S_IFBLK, os.makedev(240, 70000))
        os.chown(root / "nothing", 1234, 5678)
    (root / "nothing").chmod(0o6751)
    (root / "sub").chmod(0o1777)


def fill(home):
    """Makes the ten snapshots, the first in a repository of version 1, which has no compression."""
    root, other = home / "data", home / "other"
    plant(root)
    other.mkdir()
    (other / "file").write_text("other")
    restic("init", "--repository-version", "1")

    def backup(day, *arguments, **options):
        zone = {**os.environ, "TZ": "Asia/Kolkata"}
        restic("backup", "--pack-size", "4", "--time", f"2020-01-{day:02} 12:00:00", *arguments, env=zone, **options)

    backup(1, root, "--tag", "first,all")
    restic("migrate", "upgrade_repo_v2")
    backup(2, root)
    # Only the contents tell the next three apart.
    times = (root / "note").stat()
    for text in ["two", "six"]:
        (root / "note").write_text(text)
        os.utime(root / "note", ns=(times.st_atime_ns, times.st_mtime_ns))
        backup(2, root)
    shutil.rmtree(root / "many")
    (root / "many").write_text("a file now")
    with (root / "big").open("ab") as big:
        big.write(b"more")
    backup(5, root)
    backup(7, root / "sub", other, "--host", "web1", "--tag", "several")
    backup(6, "sub", "note", cwd=root)
    backup(8, ".", cwd=other)
    backup(9, "--stdin", "--stdin-filename", "db.sql", input=b"select 1;\n" * 100_000)
    backup(10, root, "--with-atime")


def describe(root):
    """Everything that a restore sets, by path."""
    found, inodes = {}, {}
    for path in sorted(root.rglob("*")):
        seen, name = path.lstat(), str(path.relative_to(root))
        xattrs = {key: os.getxattr(path, key, follow_symlinks=False) for key in os.listxattr(path, follow_symlinks=False)}
        contents = hashlib.sha256(path.read_bytes()).hexdigest() if stat.S_ISREG(seen.st_mode) else None
        target = os.readlink(path) if path.is_symlink() else None
        first_link = inodes.setdefault(seen.st_ino, name)
        found[name] = (seen.st_mode, seen.st_uid, seen.st_gid, seen.st_mtime_ns, seen.st_rdev, xattrs, contents, target, first_link)
    return found


def compare(run, theirs, ours):
    """Returns the number of entries."""
    for key in ["hostname", "username", "paths", "tags"]:
        assert theirs.get(key, []) == ours[key], (key, theirs, ours)
    assert datetime.fromisoformat(theirs["time"]) == datetime.fromisoformat(ours["time"]), (theirs, ours)
    wanted, found = run.home / "wanted", run.home / "found"
    restic("restore", theirs["id"], "--target", wanted)
    run("restore", ours["id"], "--target", found)
    left, right = describe(wanted), describe(found)
    differences = {name: (left.get(name), right.get(name)) for name in left | right if left.get(name) != right.get(name)}
    assert left and not differences, (theirs["paths"], differences)
    shutil.rmtree(wanted)
    shutil.rmtree(found)
    return len(left)


def fails(run, text, *arguments, **env):
    lines = run("import restic", *arguments, code=1, env=env)
    assert text in of_type(lines, "exit_error").get("message", ""), (text, lines)
    return lines


def skips(run, text, *arguments, **env):
    """Expects one damaged snapshot. Returns the summary."""
    lines = run("import restic", *arguments, code=3, env=env)
    summary = of_type(lines, "summary")
    assert summary.get("damaged") == 1 and any(text in line.get("message", "") for line in lines), (text, lines)
    return summary


def failing_restic(home, packs, code):
    """Returns a PATH with the failing restic."""
    directory = Path(tempfile.mkdtemp(dir=home))
    (directory / "restic").write_text(FAILING.format(restic=shutil.which("restic"), packs=packs, code=code))
    (directory / "restic").chmod(0o755)
    return f"{directory}:{os.environ['PATH']}"


def failures_save_nothing(run):
    fails(run, "restic is not on the PATH", PATH=str(run.home / "nowhere"))
    fails(run, "wrong password", RESTIC_PASSWORD="wrong")
    fails(run, "repository does not exist", "--from-repo", run.home / "nowhere")
    fails(run, "0 restic snapshots have an id", "xyz")
    fails(run, "connection lost", PATH=failing_restic(run.home, 3, 1))
    first = json.loads(restic("snapshots", "--json"))[0]["id"]
    skips(run, "is corrupt", first, PATH=failing_restic(run.home, 3, 0))
    large = [path for path in (run.home / "restic/data").glob("*/*") if path.stat().st_size > 4 << 20]
    pack = min(large, key=lambda path: path.stat().st_mtime)
    good = pack.read_bytes()
    pack.chmod(0o600)
    pack.write_bytes(good[: 1 << 20] + bytes(100) + good[(1 << 20) + 100 :])
    skips(run, "is corrupt", first)
    pack.write_bytes(b"")
    skips(run, "is truncated", first)
    pack.write_bytes(good)
    unreadable = run.home / "restic/snapshots" / ("ab" * 32)
    unreadable.write_bytes(bytes(100))
    skips(run, "abababab was not imported", "--dry-run")
    unreadable.unlink()
    assert of_type(run("import restic", "--dry-run"), "summary")["imported"] == 10
    assert run("snapshots") == [[]]


def exercise(run):
    fill(run.home)
    run("init")
    theirs = {snapshot["id"]: snapshot for snapshot in json.loads(restic("snapshots", "--json"))}
    failures_save_nothing(run)
    repository = describe(run.home / "restic")

    oldest = next(iter(theirs))
    (run.home / "password").write_text(os.environ["RESTIC_PASSWORD"])
    flags = ["--from-repo", run.home / "restic", "--from-password-file", run.home / "password"]
    lines = run("import restic", oldest[:8], *flags, env={"RESTIC_REPOSITORY": str(run.home), "RESTIC_PASSWORD": "wrong"})
    lines += fails(run, "connection lost", PATH=failing_restic(run.home, 13, 1))
    saved = len(run("snapshots")[0])
    assert 1 < saved < 10, f"the import must end half-way, not after {saved}"
    lines += run("import restic", env={"RESTIC_HOST": "web1"})
    assert describe(run.home / "restic") == repository, "the restic repository was written to"

    imported = [line for line in lines if line["message_type"] == "imported"]
    ours = {snapshot["id"]: snapshot for snapshot in run("snapshots")[0]}
    assert sorted(line["source_snapshot"] for line in imported) == sorted(theirs) and len(ours) == 10
    times = [theirs[line["source_snapshot"]]["time"] for line in imported]
    assert times == sorted(times), "oldest first"
    read = [line["bytes_read"] for line in imported]
    assert read[0] > BIG_BYTES and read[1:4] == [0, 3, 3], f"only changed files are read: {read}"
    entries = sum(compare(run, theirs[line["source_snapshot"]], ours[line["snapshot_id"]]) for line in imported)

    # New tags, on either side, do not make a snapshot new.
    restic("tag", "--add", "later")
    run("tag", "--add", "kept", imported[0]["snapshot_id"])
    assert run("import restic") == [{"message_type": "summary", "imported": 0, "skipped": 10, "damaged": 0, "dry_run": False}]
    # A rewritten snapshot has the times of its original.
    restic("rewrite", "--host", "web1", "--exclude", "twin")
    rewritten = next(snapshot for snapshot in json.loads(restic("snapshots", "--json")) if "rewrite" in snapshot["tags"])
    assert of_type(run("import restic", rewritten["id"]), "summary")["imported"] == 1
    print(f"10 snapshots with {entries} entries restore as in {restic('version').decode().split(' compiled')[0]}")


def main(program, exercise=exercise):
    install()
    contract = Contract()
    with tempfile.TemporaryDirectory(prefix="restic-import-") as name:
        for variable in [variable for variable in os.environ if variable.startswith("RESTIC_")]:
            del os.environ[variable]
        os.environ.update(RESTIC_REPOSITORY=f"{name}/restic", RESTIC_PASSWORD="secret", RESTIC_CACHE_DIR=f"{name}/restic-cache")
        cluster = Cluster(Path(program).resolve(), Path(name), contract)
        try:
            exercise(cluster)
        finally:
            cluster.stop()
            print(*contract.wrong, sep="\n", end="")
    return bool(contract.wrong)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1]) if len(sys.argv) == 2 else __doc__)
