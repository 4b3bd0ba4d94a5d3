"""The reader alone restores what each release has stored, and a repository that has had an eventful life."""

import hashlib
import itertools
import json
import os
import random
import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from blake3 import blake3
from home import PASSPHRASE, Home, assert_same, describe, run

ROOT = Path(__file__).resolve().parents[2]
READER = ROOT / "reader/farshore_reader.py"
HEADER_BYTES = 176
noise = random.Random(1).randbytes


def read(stores, *args, code=0, passphrase=PASSPHRASE, reader: Path = READER):
    env = {"FARSHORE_PASSWORD": passphrase} if passphrase else {}
    flags = [f"--store={store}" for store in stores]
    return run([sys.executable, reader, *flags, *args], code, env=env)


def assert_restores(stores, spec, wanted, *flags, **options):
    with tempfile.TemporaryDirectory() as target:
        done = read(stores, *flags, "restore", spec, "--target", target, **options)
        assert_same(wanted, Path(target))
    return done


def shards(store):
    return sorted(store.rglob("*.shard"))


def unpack(archive: Path, work: Path) -> None:
    work.mkdir()
    subprocess.run(["tar", "-xpzf", archive, "--xattrs", "--warning=no-timestamp"], cwd=work, check=True)


def check_release(archive, work):
    unpack(archive, work)
    stores = sorted(work.glob("stores/*")) or sorted(work.glob("dev/nodes/*/data"))
    third = len(stores) // 3
    for lost in range(0, len(stores), third):
        left = stores[:lost] + stores[lost + third :]
        listed = read(left, "-r", "dev", "snapshots").stdout.splitlines()
        for tag in ["first", "locked", "put-only"]:
            # The original of a rewritten snapshot is listed too.
            [line] = [line for line in listed if re.search(rf"\b{tag}\b", line) and "forgotten" not in line]
            name = "latest" if tag == "put-only" else line.split()[0]
            wanted = describe(work / "trees" / tag)
            assert_restores(left, f"{name}:/tmp/farshore-compat/source", wanted, "-r", "dev")


def check_a_later_configuration(farshore: str, work: Path) -> None:
    """A reader that knows only version 3 refuses a repository that began with version 4, or got it later."""
    # New repositories have version 4, so only one of an earlier release can be changed to it.
    unpack(ROOT / "tests/compat/793b38a/cluster.tar.gz", work)
    older = work / READER.name
    older.write_text(re.sub(r"(?m)^CONFIG_MAX = \d+", "CONFIG_MAX = 3", READER.read_text()))
    home = Home(farshore, work / "home", work / "stores")
    home.set_up("--recover", "--yes")
    home.run("init", "-r", "new")
    home.wait_until_stopped()
    read(home.stores, "-r", "dev", "snapshots", reader=older)

    home.run("backup", "-r", "dev", older)
    home.wait_until_stopped()
    # A new base would have the change in the record, and leave the log untested.
    assert read(home.stores, "exports").stdout.endswith("increment\n")
    for name in ["new", "dev"]:
        read(home.stores, "-r", name, "snapshots")
        said = read(home.stores, "-r", name, "snapshots", reader=older, code=1).stderr
        assert "version 4 of the repository's configuration" in said, said


class Life:
    """A repository, and what each of its snapshots must give."""

    def __init__(self, farshore, work):
        self.work = work
        self.source = work / "source"
        self.home = Home(farshore, work / "home", work / "stores")
        self.wanted = {}
        self.home.set_up()
        self.live()

    def fill(self):
        for number in range(300):
            path = self.source / f"dir{number % 3}" / f"a long name, so that a directory needs links {number}"
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(noise(number))
        (self.source / os.fsdecode(b"not utf-8 \xff")).write_text("text " * 9_000)
        with open(self.source / "sparse", "wb") as sparse:
            sparse.write(b"start")
            sparse.truncate(20 << 20)
        for name, size in [("short.db", 1 << 20), ("long.db", 270 << 20)]:
            (self.source / name).write_bytes(noise(1 << 20))
            os.truncate(self.source / name, size)
        os.link(self.source / "kept", self.source / "dir0/hard")
        os.symlink("/etc", self.source / "link")
        os.mkfifo(self.source / "pipe")
        os.setxattr(self.source / "kept", "user.note", b"\0value")
        os.utime(self.source / "kept", ns=(0, -1_500_000_000))
        (self.source / "dir1").chmod(0o750)

    def back_up(self, name, *flags, code=0, **variables):
        (self.source / name).write_bytes(noise(200_000))
        # These become patched chunks, in an inline list and in a long one.
        for database in self.source.glob("*.db"):
            old = database.read_bytes()[: 1 << 20]
            at = random.Random(name).randrange(900_000)
            with open(database, "r+b") as file:
                file.write(old[:at] + noise(99) + bytes(2_000) + old[at:-2_099])
        said = self.home.run("backup", "--json", self.source, *flags, code=code, **variables)
        self.wanted[self.home.ids()[-1]] = describe(self.source)
        return json.loads(said.splitlines()[-1])

    def interrupt_a_backup(self):
        env = self.home.env | {"FARSHORE_LOG": "farshore_client::backup=debug"}
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.DEVNULL, "stderr": subprocess.PIPE}
        with subprocess.Popen([self.home.farshore, "backup", "--stdin"], env=env, **pipes) as backup:
            backup.stdin.write(noise(100 << 20))
            backup.stdin.flush()
            assert any(b"checkpoint made" in line for line in backup.stderr)
            backup.kill()

    def compact(self):
        """Leaves a snapshot whose chunks have moved to another pack."""
        self.source.mkdir()
        (self.source / "garbage").write_bytes(noise(8 << 20))
        (self.source / "kept").write_bytes(noise(300_000))
        self.back_up("first")
        first, _ = self.wanted.popitem()
        (self.source / "garbage").unlink()
        self.home.run("schedule", "drop", self.back_up("second")["questions"][0]["id"])
        self.home.wait_until_stopped()
        large = [path for path in shards(self.home.stores[0]) if path.stat().st_size > 1 << 20]
        self.home.run("forget", first, "--purge")
        self.home.run("forget", "--keep-deleted=0", "--purge")
        self.home.run("prune")
        self.home.run("maintain")
        assert large and not any(path.exists() for path in large)

    def live(self):
        home = self.home
        self.compact()
        self.fill()
        home.run("key", "add", "--new-key-file", self.work / "full.key")
        home.run("key", "add", "--put-only", "--new-key-file", self.work / "put.key")
        (self.work / "recovery.txt").write_text(home.run("key", "add", "--recovery"))
        home.run("key", "rotate")
        self.back_up("rotated")
        self.back_up("put-only", "--key-file", self.work / "put.key", FARSHORE_PASSWORD=None)

        home.wait_until_stopped()
        home.stores[2].rename(self.work / "away")
        self.back_up("while a store was away", code=14)
        home.wait_until_stopped()
        (self.work / "away").rename(home.stores[2])
        home.run("maintain")
        home.wait_until_stopped()

        shutil.rmtree(home.path)
        home.path.mkdir()
        home.set_up("--recover", "--yes")
        self.interrupt_a_backup()
        self.back_up("recovered")
        # Before compression, a shifted cut can add megabytes of zeros.
        assert self.back_up("patched")["data_added_packed"] < 300_000
        home.run("schedule", self.source, "--no-timer")
        home.run("schedule", "run")
        self.wanted[home.ids()[-1]] = describe(self.source)
        home.run("tag", "--add", "kept", list(self.wanted)[-2])
        home.run("lock", "latest", "--for", "30d")
        home.run("forget", "latest", code=16)
        home.run("cluster", "export")
        home.wait_until_stopped()


def check_each_pair(life):
    *_, latest = life.wanted.values()
    for pair in itertools.combinations(life.home.stores, 2):
        lines = read(pair, "snapshots").stdout.splitlines()
        listed = [line for line in lines if "forgotten" not in line and "deleted files" not in line]
        assert [line[:8] for line in listed] == [id[:8] for id in life.wanted], listed
        assert "farshore:collapsed" in listed[0] and all("  ok  " in line for line in listed[1:]), listed
        for id, wanted in life.wanted.items():
            assert_restores(pair, f"{id[:8]}:{life.source}", wanted)
        assert_restores(pair, f"latest:{life.source}", latest)


def check_secrets(life):
    stores = life.home.stores
    *_, latest = life.wanted.values()
    (life.work / "password.txt").write_text(f"{PASSPHRASE}\r\n", encoding="utf-16")
    for flag, name in [("key", "full.key"), ("recovery-key", "recovery.txt"), ("password", "password.txt")]:
        assert_restores(stores, f"latest:{life.source}", latest, f"--{flag}-file={life.work / name}", passphrase=None)
    read(stores, "snapshots", passphrase="wrong", code=12)
    read(stores, "snapshots", f"--key-file={life.work / 'put.key'}", passphrase=None, code=12)
    assert re.search("^main", read(stores, "repositories", passphrase=None).stdout, re.MULTILINE)
    read(stores[:1], "restore", "latest", "--target", life.work / "too-few", code=1)
    read(stores, "restore", "latest", "--target", life.source, code=1)
    assert_same(latest, life.source)


def check_rescue_files(life):
    """The stores have the reader that the sheet vouches for, and get it again after an upgrade or a change."""
    home = life.home
    for written in home.cluster.glob("nodes/*/noted"):
        written.write_text("what an earlier release has written")
    (home.stores[0] / READER.name).write_text("an earlier reader")
    home.run("maintain")
    home.wait_until_stopped()
    assert (home.stores[0] / READER.name).read_bytes() == READER.read_bytes()
    (home.stores[1] / READER.name).write_text("an intruder's reader")
    (home.stores[2] / "FARSHORE-FORMAT.md").unlink()
    (home.stores[0] / READER.name).unlink()
    (home.stores[0] / READER.name).mkdir()
    said = run([home.farshore, "setup"], 0, env=home.env, cwd=home.path).stderr
    assert re.findall(r"store (\w)/x .*?(cannot|was written again)", said) == [
        ("a", "cannot"),
        ("b", "was written again"),
        ("c", "was written again"),
    ], said
    (home.stores[0] / READER.name).rmdir()
    home.run("setup")
    home.wait_until_stopped()
    assert hashlib.sha256(READER.read_bytes()).hexdigest() in (home.cluster / "recovery-sheet.txt").read_text()
    for store in home.stores:
        assert (store / READER.name).read_bytes() == READER.read_bytes()
        assert (ROOT / "docs/reference/format/reading.md").read_text() in (store / "FARSHORE-FORMAT.md").read_text()


def flip(path, offset):
    with open(path, "r+b") as file:
        byte = os.pread(file.fileno(), 1, offset)
        os.pwrite(file.fileno(), bytes([byte[0] ^ 1]), offset)


def check_a_gap(life):
    home = life.home
    absent = life.work / "absent"
    home.run("backup", life.source, absent, code=3)
    home.wait_until_stopped()
    assert_restores(home.stores, f"latest:{life.source}", describe(life.source))
    done = read(home.stores, "restore", "latest", "--target", life.work / "with a gap", code=3)
    assert str(absent) in done.stderr
    home.run("forget", home.ids()[-1])
    home.wait_until_stopped()


def check_damage(life):
    stores = life.home.stores
    *_, latest = life.wanted.values()
    for path in shards(stores[0]):
        flip(path, HEADER_BYTES + 9)
    assert_restores(stores, f"latest:{life.source}", latest)

    # Beyond repair, a file is missing and named, and never wrong.
    for path in shards(stores[1]):
        if 40_000 < path.stat().st_size < 200_000:
            flip(path, HEADER_BYTES + 9)
    target = life.work / "partly"
    done = read(stores, "restore", f"latest:{life.source}", "--target", target, code=3)
    found = describe(target)
    missing = latest.keys() - found.keys()
    assert "patched" in missing and "patched" in done.stderr
    assert all(latest[name][:5] == entry[:5] for name, entry in found.items())


def check_another_form(farshore: str, work: Path) -> None:
    """A patched file whose base is lost is read from the whole chunks of a later backup."""
    work.mkdir()
    home = Home(farshore, work / "home", work / "stores")
    home.set_up()
    source = work / "source"
    source.mkdir()
    data = bytearray(noise(4 << 20))
    base = []
    for night in range(3):
        data[night::100_000] = noise(len(data[night::100_000]))
        (source / "db").write_bytes(data)
        before = set(itertools.chain(*map(shards, home.stores)))
        home.run("backup", source)
        new = set(itertools.chain(*map(shards, home.stores))) - before
        base = [path for path in new if path.stat().st_size > 500_000] or base
    patched = home.ids()[-1]
    home.run("backup", source, "--force")
    home.wait_until_stopped()
    assert base and new.isdisjoint(base)
    for path in base:
        path.unlink()
    assert_restores(home.stores, f"{patched}:{source}", describe(source))


def check_a_later_format(life):
    stores = life.home.stores
    for path in itertools.chain(*map(shards, stores)):
        with open(path, "r+b") as file:
            header = bytearray(file.read(HEADER_BYTES - 16))
            header[8] = 2
            checksum = blake3(header, derive_key_context="farshore 2026 shard header").digest(16)
            os.pwrite(file.fileno(), header + checksum, 0)
    assert "version" in read(stores, "snapshots", code=1).stderr


def main():
    with tempfile.TemporaryDirectory() as name:
        work = Path(name)
        for archive in sorted(ROOT.glob("tests/compat/*/cluster.tar.gz")):
            check_release(archive, work / archive.parent.name)
            print("ok: the stores of", archive.parent.name, flush=True)
        check_a_later_configuration(sys.argv[1], work / "configuration")
        print("ok: check_a_later_configuration", flush=True)
        check_another_form(sys.argv[1], work / "forms")
        print("ok: check_another_form", flush=True)
        life = Life(sys.argv[1], work)
        checks = [check_each_pair, check_secrets, check_rescue_files, check_a_gap, check_damage]
        for check in [*checks, check_a_later_format]:
            check(life)
            print("ok:", check.__name__, flush=True)


if __name__ == "__main__":
    main()
