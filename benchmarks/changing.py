"""Large files that change in places. Each generator writes one night's state into a directory, and yields."""

import base64
import contextlib
import os
import random
import shutil
import sqlite3
import subprocess
import tempfile
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
ROWS = 100_000
WORDS = subprocess.check_output(["git", "grep", "-ohE", "[A-Za-z]+", "56d04f30", "--", "docs"], cwd=ROOT, text=True).split()
TABLE = "orders(id integer primary key, customer int, state text, cents int, changed int, token text, note text)"


def words(rng, count):
    return " ".join(rng.choices(WORDS, k=count))


def new_row(rng):
    state = rng.choice(["new", "paid", "sent", "done"])
    numbers = [rng.randrange(10**6), 1_790_000_000 + rng.randrange(10**7)]
    return [rng.randrange(20_000), state, *numbers, rng.randbytes(16).hex(), words(rng, rng.randrange(10, 40))]


def orders(share):
    """Each night's changed and new rows, by their ids. 200 are new."""
    rng = random.Random(1)
    rows = {number: new_row(rng) for number in range(ROWS)}
    yield rows
    while True:
        changes = {number: new_row(rng) for number in range(len(rows), len(rows) + 200)}
        for number in rng.sample(range(len(rows)), int(len(rows) * share)):
            new = new_row(rng)
            changes[number] = [rows[number][0], *new[1:4], rows[number][4], new[5]]
        rows |= changes
        yield changes


def sql_dump(source):
    lines = {}
    for changes in orders(0.01):
        lines |= {number: f"INSERT INTO orders VALUES{(number, *row)};\n" for number, row in changes.items()}
        (source / "dump.sql").write_text("".join(lines.values()))
        yield


def sqlite_file(source):
    with contextlib.closing(sqlite3.connect(source / "shop.db")) as db:
        db.executescript(f"create table {TABLE}; create index by_customer on orders(customer)")
        update = "state = excluded.state, cents = excluded.cents, changed = excluded.changed, note = excluded.note"
        for changes in orders(0.01):
            rows = [(number, *row) for number, row in changes.items()]
            db.executemany(f"insert into orders values(?,?,?,?,?,?,?) on conflict do update set {update}", rows)
            db.commit()
            yield


def mailbox(source):
    """4,000 messages. Each night 8 arrive, and 40 are marked or deleted."""
    rng = random.Random(1)

    def mail():
        body = "\n".join(words(rng, 12) for _ in range(rng.randrange(5, 80)))
        if rng.random() < 0.04:
            body += base64.encodebytes(rng.randbytes(rng.randrange(10_000, 100_000))).decode()
        return f"From me\nMessage-ID: <{rng.randbytes(12).hex()}@example.org>\nStatus: O\n\n{body}\n\n"

    box = [mail() for _ in range(4_000)]
    while True:
        (source / "inbox").write_text("".join(box))
        yield
        for at in rng.sample(range(len(box)), 40):
            box[at] = "" if rng.random() < 0.3 else box[at].replace("Status: ", "Status: R")
        box += [mail() for _ in range(8)]


def postgresql(save):
    """A server on a socket in its own directory. `save` gets a function that runs its programs, and its files."""
    programs = max(Path("/usr/lib/postgresql").glob("*/bin"))
    user = "nobody" if os.geteuid() == 0 else None
    with tempfile.TemporaryDirectory() as home:
        shutil.chown(home, user or os.geteuid())

        def run(program, *arguments, text=None):
            env = {"PGHOST": home, "PGDATA": f"{home}/data", "PGDATABASE": "postgres"}
            return subprocess.check_output([programs / program, *arguments], input=text, env=env, user=user, cwd=home)

        run("initdb", "--no-sync", "--auth=trust")
        run("pg_ctl", "-l", "log", "-o", f"-k {home} -c listen_addresses= -c fsync=off", "start")
        try:
            run("psql", "-c", f"create table {TABLE}; create index on orders(customer)")
            update = "(state, cents, changed, note) = (excluded.state, excluded.cents, excluded.changed, excluded.note)"
            for changes in orders(0.005):
                values = ",".join(str((number, *row)) for number, row in changes.items())
                script = f"insert into orders values {values} on conflict (id) do update set {update}; vacuum; checkpoint;"
                run("psql", "-v", "ON_ERROR_STOP=1", text=script.encode())
                save(run, Path(home, "data/base"))
                yield
        finally:
            run("pg_ctl", "stop")


def pg_dump(source):
    return postgresql(lambda run, _: (source / "dump.sql").write_bytes(run("pg_dump")))


def pg_files(source):
    return postgresql(lambda _, files: subprocess.run(["cp", "-au", files, source], check=True))


def guest_disk(source):
    """Debian boots, edits 20 files and powers off. `.ci/long system` builds it and its emulator."""
    root, disk, vault = ROOT / "target/system/root", source / "disk.img", source.with_name("vault")
    vault.mkdir()
    (vault / "step").write_text("find /etc -type f -name '*.conf' | shuf -n 20 | xargs sed -i \"\\$a # $RANDOM\"")
    subprocess.run(["mkfs.ext4", "-q", "-L", "vault", "-d", vault, f"{vault}.img", "16M"], check=True, capture_output=True)
    subprocess.run(["mkfs.ext4", "-q", "-d", root, disk, "1G"], check=True, capture_output=True)
    while True:
        boot_guest(disk, f"{vault}.img")
        yield


def boot_guest(*drives):
    root = ROOT / "target/system/root"
    command = [ROOT / "target/vm/bin/qemu-system-x86_64", "-nodefaults", "-nic", "none", "-display", "none", "-no-reboot"]
    command += ["-serial", "stdio", "-m", "1G", "-kernel", root / "vmlinuz", "-initrd", root / "initrd.img"]
    command += ["-append", "root=/dev/vda rw console=ttyS0 quiet mitigations=off", "-device", "virtio-rng-pci"]
    command += [f for image in drives for f in ["-drive", f"file={image},format=raw,if=virtio"]]
    assert b"STEP PASSED" in subprocess.check_output(command, stdin=subprocess.DEVNULL, timeout=600)


def ext4_image(source):
    """A file system of that Debian's programs. Each night 20 small files are replaced, with no guest."""
    rng, disk, text = random.Random(1), source / "disk.img", source.with_name("text")
    programs = ROOT / "target/system/root/usr/bin"
    subprocess.run(["mkfs.ext4", "-q", "-d", programs, disk, "128M"], check=True, capture_output=True)
    names = sorted(path.name for path in programs.iterdir() if path.name.isalpha() and path.lstat().st_size < 100_000)
    while True:
        yield
        for name in rng.sample(names, 20):
            text.write_text(words(rng, 600))
            script = f"rm {name}\nwrite {text} {name}\n".encode()
            subprocess.run(["debugfs", "-w", "-f", "-", disk], input=script, check=True, capture_output=True)
