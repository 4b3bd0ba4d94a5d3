"""What one slow, frozen or small node costs, each beside a healthy cluster."""

import itertools
import json
import os
import re
import shutil
import signal
import sys
import threading
import time
from pathlib import Path

import wan
from harness.account import Account

from . import mock_s3, remote
from .markdown import Row, print_table, ratio
from .measure import verify_restore
from .options import Options

NODES = 9
REGION_DELAY_MS, LINE_MBIT, NODE_MBIT, SLOWER_BY = 15, 200, 100, 50
# A healthy backup of so much takes a minute.
SOURCE_MIB = 920
DISK_MIB = {"1": 150, "2": 300, "3": 600}
NIGHT_MIB = 40
STORES_SOURCE_MIB = 512
STRAGGLER_CAPTION = (
    f"Nine nodes in three regions, each with {NODE_MBIT} Mbit/s, and a client with {LINE_MBIT} Mbit/s. "
    "The straggler is the leader. It is slowed or frozen just before each command, and the restore "
    "reads what the healthy cluster has stored. Each backup must exit with 0."
)


def report(options: Options) -> None:
    print_table("A straggler", STRAGGLER_CAPTION, stragglers(options))
    caption = "Two directories and a bucket, whose server freezes once it has a tenth of its shards."
    print_table("A frozen store", caption, frozen_store(options))
    caption = f"Three regions with disks of 1:2:4. Backups of {NIGHT_MIB} MiB, until one is not fully redundant."
    print_table("Unequal disks", caption, [unequal_disks(options)])


def limit(node: str, mbit: float) -> None:
    shape = ["root", "tbf", "rate", f"{mbit}mbit", "burst", "128k", "latency", "50ms"]
    wan.run("tc", "qdisc", "replace", "dev", f"w{node}", *shape)
    wan.run("tc", "-n", node, "qdisc", "replace", "dev", "eth0", *shape)


def stragglers(options: Options) -> list[Row]:
    network = remote.settings(options.wansw, REGION_DELAY_MS, LINE_MBIT)
    with remote.Cluster(options.farshore, network, NODES) as cluster:
        sources = [wan.tree(f"source-{seed}", round(SOURCE_MIB * options.part), seed) for seed in range(3)]

        def timed(state: str, *arguments: str | Path) -> float:
            for node in cluster.processes:
                limit(node, NODE_MBIT)
            leader = next(node["name"] for node in cluster.settle()["nodes"] if node["leader"])
            wan.say(f"pace: {arguments[0]}, {state}")
            if state == "slow":
                limit(leader, NODE_MBIT / SLOWER_BY)
            if state == "frozen":
                cluster.processes[leader].send_signal(signal.SIGSTOP)
            seconds = cluster.run(*arguments).wall_s
            cluster.processes[leader].send_signal(signal.SIGCONT)
            return seconds

        def restore(state: str) -> float:
            target = wan.WORK / "target"
            seconds = timed(state, "restore", "latest", "--path", sources[0], "--target", target)
            verify_restore(sources[0], target)
            shutil.rmtree(target)
            return seconds

        states = zip(["healthy", "slow", "frozen"], sources, strict=True)
        times = {state: (timed(state, "backup", source), restore(state)) for state, source in states}
    return [
        {
            "one node": state,
            "backup s": f"{backup:.1f}",
            "backup ÷ healthy": ratio(backup, times["healthy"][0]),
            "restore s": f"{restored:.1f}",
            "restore ÷ healthy": ratio(restored, times["healthy"][1]),
        }
        for state, (backup, restored) in times.items()
    ]


def frozen_store(options: Options) -> list[Row]:
    size = round(STORES_SOURCE_MIB * options.part * wan.MIB)
    source = options.data / "frozen-store"
    source.write_bytes(os.urandom(size))
    states = ["healthy", "never set up", "frozen"]
    return [{"the bucket": state, "backup s": f"{to_stores(options, source, state):.1f}"} for state in states]


def to_stores(options: Options, source: Path, state: str) -> float:
    root = options.work / state.replace(" ", "-")
    server = mock_s3.Server(root, ["bucket"])
    bucket = f"cloud/x=s3://bucket/x?endpoint=http://127.0.0.1:{server.server_port}"
    ended = threading.Event()

    def freeze() -> None:
        while not ended.wait(0.01):
            with server.lock:
                if sum(server.buckets["bucket"].sizes.values()) > source.stat().st_size / 20:
                    ended.wait()

    with Account(options.farshore, root) as user:
        user.env |= mock_s3.CREDENTIALS
        user.run("setup", *user.directory_stores()[:2], *([] if state == "never set up" else [bucket]))
        user.shorten_linger()
        if state == "frozen":
            threading.Thread(target=freeze, daemon=True).start()
        began = time.monotonic()
        user.run("backup", source, codes=wan.SAFE)
        seconds = time.monotonic() - began
        user.run("restore", "latest", "--target", root / "target")
        verify_restore(source, root / "target")
        ended.set()
    shutil.rmtree(root)
    return seconds


class UnequalCluster(remote.Cluster):
    def lay_out(self, name: str, extra: str) -> None:
        super().lay_out(name, extra)
        config = self.dir / "nodes" / name / "node.toml"
        config.write_text(re.sub("(?m)^capacity = .*", f'capacity = "{DISK_MIB[name[1]]}M"', config.read_text()))


def unequal_disks(options: Options) -> Row:
    raw = sum(DISK_MIB.values()) * len(wan.REGIONS) * wan.MIB
    with UnequalCluster(options.farshore, remote.settings(options.wansw), NODES) as cluster:
        promised = json.loads(cluster.ok("cluster", "status", "--json"))["capacity"]["usable_bytes"]
        nodes, half_full = [], ""
        for night in itertools.count():
            source = wan.tree("night", NIGHT_MIB, night)
            code, output, _ = cluster.ask("backup", source)
            shutil.rmtree(source)
            if code:
                print(output, file=sys.stderr)
                break
            # The nodes' heartbeats report their space.
            time.sleep(1.5)
            nodes = cluster.settle()["nodes"]
            if not half_full and sum(node["used"] for node in nodes) > raw / 2:
                half_full = ", ".join(fill(nodes, disk) for disk in DISK_MIB)
    return {
        "each size's fill, at half": half_full,
        "fully redundant up to": ratio(sum(node["used"] for node in nodes), raw),
        "stored ÷ the status's usable capacity": ratio(night * NIGHT_MIB * wan.MIB, promised),
    }


def fill(nodes: list[dict], disk: str) -> str:
    used = [node["used"] for node in nodes if node["name"][1] == disk]
    return ratio(sum(used) / len(used), DISK_MIB[disk] * wan.MIB)
