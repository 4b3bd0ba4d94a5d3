"""How much of a long, rate-limited link a backup and a restore use."""

import os
import shutil
import subprocess
import sys
import threading
from argparse import Namespace
from pathlib import Path

import wan
from beside_restic import files, warm

from . import data, remote
from .markdown import ABSENT, Row, print_table, ratio
from .measure import Sample, median, verify_restore
from .options import Options

ROUND_TRIP_MS, REGION_DELAY_MS, LINE_MBIT = 150, 15, 200
LINE_BYTES_PER_S = LINE_MBIT * 1e6 / 8
# The 4+2 code sends six shards for every four of data.
CODE_EXPANSION = 1.5
TCP_PROGRAM = [sys.executable, Path(__file__).with_name("tcp.py")]
TCP_CASES = [("upload", remote.NODES), ("download", remote.NODES)]
CAPTION = (
    f"1 GiB of incompressible files. The client has a {LINE_MBIT} Mbit/s line and is "
    f"{ROUND_TRIP_MS} ms (round trip) from every region. The regions are {2 * REGION_DELAY_MS} ms "
    f"apart. Useful bytes are the source's, times {CODE_EXPANSION} for a backup with the 4+2 code. "
    "Line bytes are all that crossed in the direction of the transfer. Both are given as a "
    "fraction of the line's capacity. The leader's region is cut a third of the way through the "
    "restore. Plain TCP shows what the emulated link can carry. Packet headers take about 4 % of "
    "the line, and line bytes omit most of them because of segmentation offload."
)


def report(options: Options) -> None:
    source = data.source(options, "link")
    size = sum(path.stat().st_size for path in files(source))
    rows = []
    for name, binary in options.builds().items():
        runs = [measure_build(options, binary, source) for _ in range(options.runs)]
        rows += build_rows(name, size, *map(median, zip(*runs, strict=True)))
    print_table("A long link", CAPTION, rows + tcp_rows(options, size))


def settings(options: Options) -> Namespace:
    return remote.settings(options.wansw, REGION_DELAY_MS, LINE_MBIT)


def measure_build(options: Options, binary: Path, source: Path) -> tuple[Sample, Sample, Sample]:
    """A backup, a restore, and a restore that loses a region, on a new cluster."""
    wan.say(f"link: {binary}")
    warm(source)
    with remote.Cluster(binary, settings(options)) as cluster:
        remote.set_round_trip(cluster.net, ROUND_TRIP_MS)
        backup = cluster.run("backup", source)
        healthy = restore(cluster, source)
        return backup, healthy, restore_with_cut(cluster, source, healthy.wall_s / 3)


def restore(cluster: remote.Cluster, source: Path) -> Sample:
    target = wan.WORK / "target"
    sample = cluster.run("restore", "latest", "--target", target)
    verify_restore(source, target)
    shutil.rmtree(target)
    return sample


def restore_with_cut(cluster: remote.Cluster, source: Path, after_s: float) -> Sample:
    timer = threading.Timer(after_s, cluster.net.cut, [cluster.leader_region()])
    timer.start()
    try:
        return restore(cluster, source)
    finally:
        timer.cancel()


def build_rows(name: str, size: int, backup: Sample, healthy: Sample, cut: Sample) -> list[Row]:
    return [
        row(name, "backup", backup.wall_s, size * CODE_EXPANSION, backup.sent_bytes),
        row(name, "restore", healthy.wall_s, size, healthy.received_bytes),
        row(name, "restore, region cut", cut.wall_s, size, cut.received_bytes)
        | {"speed ÷ healthy": ratio(healthy.wall_s, cut.wall_s)},
    ]


def tcp_rows(options: Options, size: int) -> list[Row]:
    network, rows = wan.Network(settings(options), {"server": "a"}), []
    remote.set_round_trip(network, ROUND_TRIP_MS)
    for direction, connections in TCP_CASES:
        title = f"{direction}, {connections} connections"
        wan.say(f"link: plain TCP {title}")
        sample = median(transfer(network, direction, connections, size) for _ in range(options.runs))
        line_bytes = sample.sent_bytes if direction == "upload" else sample.received_bytes
        rows.append(row("plain TCP", title, sample.wall_s, size, line_bytes))
    network.end()
    return rows


def transfer(network: wan.Network, direction: str, connections: int, size: int) -> Sample:
    arguments = [network.addresses["server"], direction, str(connections), str(size)]
    command = wan.inside("server", [*TCP_PROGRAM, "server", *arguments])
    with subprocess.Popen(command, stdout=subprocess.PIPE) as server:
        try:
            server.stdout.readline()
            client = [*TCP_PROGRAM, "client", *arguments]
            return remote.measure_client(network, client, dict(os.environ))
        finally:
            server.kill()


def row(program: str, step: str, wall_s: float, useful_bytes: float, line_bytes: float) -> Row:
    return {
        "program": program,
        "transfer": step,
        "seconds": f"{wall_s:.1f}",
        "useful bytes": ratio(useful_bytes / wall_s, LINE_BYTES_PER_S),
        "line bytes": ratio(line_bytes / wall_s, LINE_BYTES_PER_S),
        "speed ÷ healthy": ABSENT,
    }
