"""Cold starts of `farshore setup` with the chunks and packs of a terabyte, beside restic with as many blobs."""

import json
import os
import re
import signal
import sys
import tempfile
from pathlib import Path

from harness.account import Account
from wan import run

from .markdown import mib, print_table
from .measure import Sample, measure
from .mock_s3 import CREDENTIALS, Server
from .options import Options
from .shaper import Shaper
from .tools import Restic

BACKUPS = 10
FILES_PER_BACKUP = 100_000
FILES_PER_DIRECTORY = 500
# About 33 of these fill a pack of 64 KiB.
FILE_BYTES = 1_700
TINY_FILE_BYTES = 32
NIGHTS = 365
CAPTION = (
    "{chunks:,} chunks in {stripes:,} stripes, with {local} MiB of local state. The worst of {runs} cold starts. "
    "Processor time and memory include the cluster's until the command exits."
)


def report(options: Options) -> None:
    with Account(options.farshore, options.work / "terabyte") as user:
        restic = set_up(options, user)
        measure([options.small_packs], user.env | {"FARSHORE_PROFILE": str(user.cluster_dir / "profile.toml")})
        stop(user)
        print_cold_starts(options, user, restic, 0)
        nights = range(int(NIGHTS * options.part))
        # After the bulk, these would take restic half an hour.
        for _ in nights:
            restic.backup(change_file(user).parent)
        for _ in range(BACKUPS):
            source = write_bulk(options, user, FILE_BYTES)
            measure([user.program, "backup", source], user.env)
            restic.backup(source)
        for _ in nights:
            user.run("backup", change_file(user).parent)
        print_cold_starts(options, user, restic, BACKUPS)
        print_worst_day(user, restic)


def report_chunks(options: Options) -> None:
    """Packs have their usual size here, so they are few. restic stops at a million chunks."""
    with Account(options.farshore, options.work / "chunks") as user:
        restic = set_up(options, user)
        run_cold(user, "init", "--no-bundles")
        rows = []
        for number in range(1, BACKUPS + 1):
            source = write_bulk(options, user, TINY_FILE_BYTES)
            ours = describe_worst([run_cold(user, "backup", source)])
            rows.append({"backup": str(number), "Farshore": ours, "restic": describe_worst([restic.backup(source)])})
        print_table("Adding chunks", f"Each backup adds {files_per_backup(options):,}.", rows)
        print_cold_starts(options, user, restic, BACKUPS)
        for _ in range(9 * BACKUPS):
            measure([user.program, "backup", write_bulk(options, user, TINY_FILE_BYTES)], user.env)
        print_cold_starts(options, user, None, 10 * BACKUPS)


def set_up(options: Options, user: Account) -> Restic:
    if "restic" not in options.peers():
        sys.exit("this section needs --restic")
    user.run("setup", *user.directory_stores())
    user.run("snapshots")
    user.env["FARSHORE_REPOSITORY"] = "large"
    return Restic(options.peers()["restic"], user.root)


def print_worst_day(user: Account, restic: Restic) -> None:
    server = Server(user.root, ["nas", "usb", "repository"])
    line = Shaper(server.server_port)
    line.shape(50, 60)
    stores = [f"s3://{name}?endpoint={line.url}" for name in ["nas", "usb"]]
    dump = ["dump", "latest", user.root / "nightly/file"]
    alone = [user.program, *(f"--store={store}" for store in stores)]
    ours = [*alone, *dump]
    theirs = [restic.binary, "-r", f"s3:{line.url}/repository", "-o", "s3.region=x", "--no-cache", "--no-lock", *dump]
    with Account(user.program, Path(tempfile.mkdtemp(dir=user.root))) as new:
        reading = new.env | {"FARSHORE_REPOSITORY": "large"}
        steps = [("restic without its cache", theirs, restic.env), ("first file", ours, reading)]
        steps += [("whole catalogue", [*alone, "ls", "latest"], reading), ("next file", ours, reading)]
        steps += [("recovery", [new.program, "setup", "--recover", *stores], new.env)]
        rows = []
        for name, command, env in steps:
            server.answers.clear()
            row = {"step": name, "cost": describe_worst([measure(command, env | CREDENTIALS)])}
            row["requests"] = f"{len(server.answers):,}"
            row["MiB read"] = mib(sum(size for _, size in server.answers))
            row["of them listings"] = mib(sum(size for is_listing, size in server.answers if is_listing))
            rows.append(row)
        print_table("The worst day", "Two of three stores, on a mock of S3 behind 50 Mbit/s and 60 ms.", rows)
        run_cold(new, "-r", "large", *dump)


def files_per_backup(options: Options) -> int:
    return int(FILES_PER_BACKUP * options.part)


def write_bulk(options: Options, user: Account, file_bytes: int) -> Path:
    """Gives every file new contents."""
    source = user.root / "bulk"
    for number in range(files_per_backup(options)):
        directory, name = divmod(number, FILES_PER_DIRECTORY)
        if name == 0:
            (source / str(directory)).mkdir(parents=True, exist_ok=True)
        with open(f"{source}/{directory}/{name}", "wb", buffering=0) as file:
            file.write(os.urandom(file_bytes))
    return source


def change_file(user: Account) -> Path:
    file = user.root / "nightly/file"
    file.parent.mkdir(exist_ok=True)
    file.write_bytes(os.urandom(1 << 20))
    return file


def print_cold_starts(options: Options, user: Account, restic: Restic | None, backups: int) -> None:
    run_cold(user, "maintain")
    file = change_file(user)
    rows = []
    for command in [["backup", file.parent], ["dump", "latest", file], ["snapshots"], ["status"]]:
        ours = []
        theirs = []
        for _ in range(options.runs):
            change_file(user)
            ours.append(run_cold(user, *command))
            theirs += [restic.run(*command)] if restic and command != ["status"] else []
        rows.append({"command": str(command[0]), "Farshore": describe_worst(ours), "restic": describe_worst(theirs)})
    chunks = backups * files_per_backup(options)
    stripes = sum(1 for _ in user.root.glob("nas/node1/shards/*/*.shard"))
    local = run("du", "-sm", user.cluster_dir).split()[0]
    print_table("Cold starts", CAPTION.format(chunks=chunks, stripes=stripes, local=local, runs=options.runs), rows)


def describe_worst(samples: list[Sample]) -> str:
    if not samples:
        return ""
    wall_s = max(sample.wall_s for sample in samples)
    cpu_s = max(sample.cpu_s for sample in samples)
    return f"{wall_s:.2f} s, {cpu_s:.1f} CPU s, {mib(max(sample.peak_bytes for sample in samples))} MiB"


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
