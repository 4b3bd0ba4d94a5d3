"""Cold starts of `farshore setup` with the chunks and packs of a terabyte, beside restic with as many blobs."""

import json
import os
import re
import shutil
import signal
import sys
import threading
from pathlib import Path

from account import Account
from wan import run

from .disaster import Server
from .markdown import mib, print_table
from .measure import Sample, measure
from .options import Options
from .shaper import Shaper
from .tools import Restic

CHUNKS = 1_000_000
FILES_PER_DIRECTORY = 500
DIRECTORIES_PER_BACKUP = 200
# About 33 of these fill a pack of 64 KiB.
FILE_BYTES = 1_700
NIGHTS = 365
CAPTION = (
    "{chunks:,} chunks in {stripes:,} stripes, with {local} MiB of local state. The worst of {runs} cold starts. "
    "Processor time and memory include the cluster's until the command exits."
)


def report(options: Options) -> None:
    if "restic" not in options.peers():
        sys.exit("the terabyte section needs --restic")
    with Account(options.farshore, options.work / "terabyte") as user:
        user.run("setup", *user.directory_stores())
        user.run("snapshots")
        user.env["FARSHORE_REPOSITORY"] = "large"
        profile = {"FARSHORE_PROFILE": str(user.cluster_dir / "profile.toml")}
        measure([options.small_packs], user.env | profile)
        stop(user)
        restic = Restic(options.peers()["restic"], user.root)
        print_cold_starts(options, user, restic, 0)
        chunks = fill(user, restic, int(CHUNKS * options.part) // FILES_PER_DIRECTORY)
        # restic is spared these, which would take it half an hour.
        for _ in range(int(NIGHTS * options.part)):
            user.run("backup", change_file(user).parent)
        print_cold_starts(options, user, restic, chunks)
        print_worst_day(user.program, [user.root / "nas", user.root / "usb"], user.root / "nightly/file", user.env)


def print_worst_day(program: Path, stores: list[Path], file: Path, env: dict[str, str]) -> None:
    server = Server(stores[0].parent)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    line = Shaper(server.server_port)
    line.shape(50, 60)
    env = env | {"AWS_ACCESS_KEY_ID": "id", "AWS_SECRET_ACCESS_KEY": "secret"}
    flags = [f"--store=s3://{store.name}?endpoint={line.url}" for store in stores]
    rows = []
    for turn in ["first", "next"]:
        server.answers.clear()
        sample = measure([program, *flags, "dump", "latest", file], env)
        row = {"command": turn, "cost": describe_worst([sample]), "requests": f"{len(server.answers):,}"}
        row["MiB read"] = mib(sum(size for _, size in server.answers))
        rows.append(row | {"of them listings": mib(sum(size for is_listing, size in server.answers if is_listing))})
    print_table("One file with --store", "Two of three stores, on a mock of S3 behind 50 Mbit/s and 60 ms.", rows)


def fill(user: Account, restic: Restic, directories: int) -> int:
    """Returns the number of chunks."""
    source = user.root / "bulk"
    for first in range(0, directories, DIRECTORIES_PER_BACKUP):
        for number in range(first, min(first + DIRECTORIES_PER_BACKUP, directories)):
            (source / str(number)).mkdir(parents=True)
            for name in range(FILES_PER_DIRECTORY):
                (source / f"{number}/{name}").write_bytes(os.urandom(FILE_BYTES))
        measure([user.program, "backup", source], user.env)
        restic.backup(source)
        shutil.rmtree(source)
    return directories * FILES_PER_DIRECTORY


def change_file(user: Account) -> Path:
    file = user.root / "nightly/file"
    file.parent.mkdir(exist_ok=True)
    file.write_bytes(os.urandom(1 << 20))
    return file


def print_cold_starts(options: Options, user: Account, restic: Restic, chunks: int) -> None:
    run_cold(user, "maintain")
    file = change_file(user)
    rows = []
    for command in [["backup", file.parent], ["dump", "latest", file], ["snapshots"], ["status"]]:
        ours = []
        theirs = []
        for _ in range(options.runs):
            change_file(user)
            ours.append(run_cold(user, *command))
            theirs += [] if command == ["status"] else [restic.run(*command)]
        rows.append({"command": str(command[0]), "Farshore": describe_worst(ours), "restic": describe_worst(theirs)})
    stripes = sum(1 for _ in user.root.glob("nas/node1/shards/*/*.shard"))
    local = run("du", "-sm", user.cluster_dir).split()[0]
    print_table("Cold starts", CAPTION.format(chunks=chunks, stripes=stripes, local=local, runs=options.runs), rows)


def describe_worst(samples: list[Sample]) -> str:
    if not samples:
        return ""
    wall_s = max(sample.wall_s for sample in samples)
    cpu_s = max(sample.cpu_s for sample in samples)
    return f"{wall_s:.1f} s, {cpu_s:.1f} CPU s, {mib(max(sample.peak_bytes for sample in samples))} MiB"


def run_cold(user: Account, *command: str | Path) -> Sample:
    sample = measure([user.program, *command], user.env)
    process = Path(f"/proc/{cluster_pid(user)}")
    ticks = sum(map(int, (process / "stat").read_text().split()[13:15]))
    peak_bytes = int(re.findall(r"VmHWM:\s*(\d+)", (process / "status").read_text())[0]) << 10
    stop(user)
    return sample._replace(nodes_cpu_s=ticks / os.sysconf("SC_CLK_TCK"), peak_bytes=sample.peak_bytes + peak_bytes)


def cluster_pid(user: Account) -> int:
    return json.loads((user.cluster_dir / "cluster.json").read_text())["nodes"][0]["pid"]


def stop(user: Account) -> None:
    os.kill(cluster_pid(user), signal.SIGTERM)
    user.wait_until_idle()
