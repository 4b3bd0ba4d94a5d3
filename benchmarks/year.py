"""Stored bytes after a year of daily backups with retention, beside restic."""

import base64
import json
import random
import subprocess
import sys
from datetime import UTC, datetime, timedelta
from pathlib import Path

from harness.runner import wait_for

from .markdown import print_table, ratio
from .tools import FarshoreUp, Restic
from .up import STORES

ROOT = Path(__file__).resolve().parents[1]
RELEASE = "793b38a"
POLICY = ["--keep-daily=7", "--keep-weekly=4", "--keep-monthly=12"]
CAPTION = (
    "{days} daily backups, with `forget " + " ".join(POLICY) + "` and `prune` each week. Farshore forgets the "
    "snapshots that restic does, without the trash. Its figure is all files in its three stores."
)


def git(*arguments, cwd=ROOT):
    return subprocess.check_output(["git", *arguments], cwd=cwd, text=True)


def source_tree(source, days):
    """This project's working tree, one commit a day."""
    git("clone", "--quiet", "--no-checkout", f"--separate-git-dir={source}.git", ROOT, source)
    for commit in git("rev-list", "--first-parent", "--reverse", f"-{days}", RELEASE).split():
        git("checkout", "--quiet", commit, cwd=source)
        yield


def mail_folder(source, days):
    """A Maildir with 3,000 messages. Each day 40 arrive, and others are read, answered, filed or deleted."""
    rng, words = random.Random(1), git("grep", "-h", "", RELEASE, "--", "*.md").split()
    new, cur, archive = (source / name for name in ["new", "cur", ".Archive/cur"])

    def deliver(folder, day, count):
        folder.mkdir(parents=True, exist_ok=True)
        for number in range(count):
            text = " ".join(rng.choices(words, k=int(rng.lognormvariate(6.3, 0.8)))).encode()
            binary = rng.randbytes(int(rng.lognormvariate(10, 1)) if rng.random() < 0.05 else 600)
            (folder / f"{1_700_000_000 + day * 86_400 + number}.M{number}.host").write_bytes(text + base64.encodebytes(binary))

    deliver(archive, -2, 2_500)
    deliver(cur, -1, 500)
    for day in range(days):
        for path in sorted(new.glob("*")):
            path.rename(cur / f"{path.name}:2,S")
        chosen = rng.sample(sorted(cur.iterdir()), 45)
        for path in chosen[:8]:
            path.rename(f"{path}R")
        for path in chosen[8:30]:
            path.rename(archive / path.name)
        for path in chosen[30:]:
            path.unlink()
        deliver(new, day, 40)
        yield


def query(tool, *arguments):
    return json.loads(subprocess.check_output([tool.binary, "--json", *arguments], env=tool.env))


def forget_and_prune(farshore, restic):
    restic.run("forget", "--prune", *POLICY)
    kept = {snapshot["tags"][0] for snapshot in query(restic, "snapshots")}
    if ids := [snapshot["id"] for snapshot in query(farshore, "snapshots") if snapshot["tags"][0] not in kept]:
        farshore.run("forget", "--purge", "--prune", *ids)


def size(*directories):
    return sum(path.stat().st_size for directory in directories for path in directory.rglob("*") if path.is_file())


def simulate(options, workload, days):
    work, today = options.work / workload.__name__, datetime(2025, 1, 1, 12, tzinfo=UTC)
    for name in ["farshore", "restic", "user"]:
        (work / name).mkdir(parents=True)
    restic, source = Restic(options.peers()["restic"], work / "restic"), work / "user/source"
    farshore = FarshoreUp(options.farshore, work / "farshore")
    try:
        for day, _ in enumerate(workload(source, days), 1):
            farshore.run("backup", f"--tag={day}", source)
            restic.run("backup", f"--tag={day}", f"--time={today + timedelta(day):%F %T}", source)
            if day % 7 == 0 or day == days:
                forget_and_prune(farshore, restic)
        farshore.check()
        wait_for("the garbage is deleted", lambda: query(farshore, "prune")["unswept"] == 0)
        packs = query(farshore, "prune", "--dry-run")["bytes"]
    finally:
        farshore.close()
    ours, theirs = size(*(work / "farshore/repository" / store for store in STORES)), size(work / "restic/repository")
    sizes = {"source": size(source), "restic": theirs, "Farshore's packs": packs, "Farshore": ours}
    row = {f"{name}, MiB": f"{value / 2**20:.1f}" for name, value in sizes.items()}
    return {"data": workload.__name__.replace("_", " "), **row, "ratio": ratio(ours, theirs)}


def report(options):
    if "restic" not in options.peers():
        sys.exit("the year section needs --restic")
    days = max(1, round(365 * options.part))
    rows = [simulate(options, workload, days) for workload in [source_tree, mail_folder]]
    print_table("A year of use", CAPTION.format(days=days), rows)
