#!/usr/bin/env python3
"""Imports three years of snapshots, and compares what 200 seeded policies keep with what restic keeps.

    tests/restic/retention.py FARSHORE [SEED]

Needs restic. Farshore must keep the same, except that it keeps more in a group with a suspect snapshot.
"""

import json
import random
import shutil
import sys
import tempfile
from datetime import UTC, datetime, timedelta
from pathlib import Path

sys.dont_write_bytecode = True

sys.path.append(str(Path(__file__).resolve().parents[1]))
from harness.account import Account

POLICIES = 200
PERIODS = ["hourly", "daily", "weekly", "monthly", "yearly"]


def make_snapshots(user, restic, rng):
    """One host's source shrinks once, which makes that snapshot suspect."""
    restic("init")
    for host, zone, count in [("east", "Asia/Kolkata", 40), ("west", "America/Phoenix", 30), ("shrinks", "UTC", 12)]:
        user.env["TZ"], time = zone, datetime(2025, 1, 3, tzinfo=UTC)
        for number in range(count):
            hours = 24 if host == "shrinks" else rng.choice([1, 12, 72, 700, 5_000])
            time -= timedelta(seconds=rng.randint(1, hours * 3_600))
            (user.home / "file").write_bytes(bytes(1 if (host, number) == ("shrinks", 2) else 2_000_000 + number))
            tags = [f"--tag={tag}" for tag in "ab" if rng.random() < 0.3]
            restic("backup", f"--host={host}", f"--time={time:%F %T}", *tags, user.home / "file")


def random_policy(rng):
    counts = [f"--keep-{rule}={rng.choice([1, 2, 3, 5, 7, 12, 'unlimited'])}" for rule in ["last", *PERIODS]]
    spans = ["within", *(f"within-{period}" for period in PERIODS)]
    spans = [f"--keep-{rule}={rng.choice(['5h', '3d', '20d', '1m', '7m12d', '1y', '2y1m'])}" for rule in spans]
    extras = rng.choice([[], [], [], ["--keep-tag=a"], ["--keep-tag=a,b"], ["--group-by=host,tags"]])
    return rng.sample(counts + spans, rng.randint(1, 4)) + extras


def kept(groups):
    return {(snapshot["hostname"], datetime.fromisoformat(snapshot["time"])) for group in groups for snapshot in group["keep"]}


def main(program, seed="1"):
    rng, same = random.Random(int(seed)), 0
    with tempfile.TemporaryDirectory() as work, Account(program, Path(work)) as user:
        (user.root / "bin/restic").symlink_to(shutil.which("restic"))
        user.env |= {"RESTIC_REPOSITORY": f"{work}/restic", "RESTIC_PASSWORD": "test"}

        def restic(*arguments):
            return user.execute("restic", *arguments)

        make_snapshots(user, restic, rng)
        user.run("setup", *user.directory_stores())
        user.run("import", "restic")
        for _ in range(POLICIES):
            command = ["forget", "--dry-run", "--json", *random_policy(rng)]
            groups, theirs = json.loads(user.run(*command)), kept(json.loads(restic("--no-lock", *command)))
            assert theirs <= kept(groups), (command, theirs - kept(groups))
            assert all(group["host"] == "shrinks" for group in groups if group["suspects"])
            assert kept(group for group in groups if not group["suspects"]) <= theirs, command
            same += kept(groups) == theirs
    print(f"{same} of {POLICIES} policies keep the same as restic; the others keep more around a suspect snapshot")


if __name__ == "__main__":
    main(*sys.argv[1:])
