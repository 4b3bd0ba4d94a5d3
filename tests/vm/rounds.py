#!/usr/bin/env python3
"""Backs up a qcow2 and a raw disk under seeded writes, discards, resizes and kills of either side.

    tests/vm/rounds.py FARSHORE [ROUNDS] [SEED]

Each snapshot must equal a copy taken before its run. The disks change while a relay holds the run's
NBD requests, and while it reads on. The relay also counts the bytes that the run reads.
"""

import random
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from vm.peers import Relay
from vm.qemu import CHUNK, KIB, MIB, Daemon, QmpError
from vm.user import disks, finish, new_user

SIZE, SECTOR = 96 * MIB, 512
EVENTS = ["none"] * 3 + ["grow", "shrink", "regrow", "resize in run", "restart QEMU", "kill QEMU", "kill Farshore"]


class Rounds:
    def __init__(self, user, vm):
        self.user, self.vm, self.random = user, vm, vm.random
        # The chunks that changed since the last snapshot. A disk without a valid bitmap has no entry.
        self.dirty = {}

    def change(self, verbs=("write", "write", "write -z", "write -z -u", "discard")):
        for disk in self.vm.disks * 2:
            verb, size = self.random.choice(verbs), self.vm.size(disk)
            length = self.random.randint(1, self.random.choice([4 * KIB, 256 * KIB, 6 * MIB]))
            offset = min(self.random.randrange(size), size - length)
            if verb == "write":
                self.vm.write(disk, offset, length)
            else:
                self.vm.io(disk, f"{verb} {offset} {length}")
            self.dirty.get(disk, set()).update(range(offset // CHUNK, (offset + length - 1) // CHUNK + 1))

    def resize(self, event):
        for disk in self.vm.disks:
            size, step = self.vm.size(disk), self.random.randrange(SECTOR, 9 * MIB, 2 * SECTOR)
            self.vm.resize(disk, *{"grow": [size + step], "shrink": [size - step], "regrow": [size - step, size]}[event])
        self.dirty = {}

    def start_backup(self, relay):
        return self.user.start("backup", "--qmp", self.vm.qmp_socket, "--nbd-socket", relay.path)

    def kill_during_backup(self, event):
        before = self.user.snapshots()
        with Relay(self.vm.nbd_socket, self.random.randrange(4)) as relay, self.start_backup(relay) as backup:
            relay.wait_until_holding(backup)
            self.change()
            if event == "kill Farshore":
                backup.kill()
            else:
                self.vm.kill()
                finish(backup, 1)
                self.vm.start()
                self.dirty = {}
        assert self.user.snapshots() == before
        self.change()

    def resize_during_backup(self, relay, backup):
        disk = self.random.choice(self.vm.disks)
        with self.vm.detached(disk):
            try:
                self.vm.qmp("block_resize", node_name=disk, size=self.vm.size(disk) - MIB)
                del self.dirty[disk]
            except QmpError as refusal:
                print(f"  QEMU refused: {refusal}")
            relay.released.set()
            return finish(backup)

    def back_up(self, event):
        references = {disk: self.vm.copy(disk) for disk in self.vm.disks}
        dirty, self.dirty = self.dirty, {disk: set() for disk in self.vm.disks}
        with Relay(self.vm.nbd_socket, self.random.randrange(4)) as relay, self.start_backup(relay) as backup:
            relay.wait_until_holding(backup)
            self.change()
            # Most random writes miss the few chunks that the run is about to read.
            for disk, chunks in dirty.items():
                chunk = self.random.choice(sorted(chunks))
                self.vm.write(disk, chunk * CHUNK, SECTOR)
                self.dirty[disk].add(chunk)
            if event == "resize in run":
                summary = self.resize_during_backup(relay, backup)
            else:
                relay.released.set()
                self.change()
                summary = finish(backup)
        self.user.verify(summary["snapshot_id"], references)
        self.vm.assert_clean()
        check_reads(event, disks(summary), dirty, relay.reply_bytes)

    def play(self, event):
        self.change(["write"])
        if event in ["grow", "shrink", "regrow"]:
            self.resize(event)
        elif event.startswith("kill"):
            self.kill_during_backup(event)
        elif event == "restart QEMU":
            self.vm.stop()
            self.vm.start()
            self.dirty.pop("raw")
        self.back_up(event)


def check_reads(event, reports, dirty, reply_bytes):
    for disk, report in reports.items():
        reason, read = report["full_read_reason"], report["bytes_read"]
        print(f"  {disk}: {read / MIB:.0f} MiB read;", reason or "by its bitmap", flush=True)
        if disk in dirty:
            assert reason is None and read <= (len(dirty[disk]) + 1) * CHUNK, report
        else:
            # The bitmap stays right if the shrinking cut off only zeros.
            assert reason or event == "regrow", report
    assert reply_bytes <= sum(report["bytes_read"] for report in reports.values()) + MIB, reply_bytes


def main(program, count=20, seed=None):
    count, seed = int(count), int(seed or random.randrange(10**9))
    print(f"seed {seed}")
    with new_user(program) as user, Daemon(user.root / "vm", ["qcow2", "raw"], SIZE, seed) as vm:
        rounds, events = Rounds(user, vm), ["first backup"]
        while len(events) <= count:
            events += vm.random.sample(EVENTS, len(EVENTS))
        for disk in vm.disks:
            vm.write(disk, SIZE // 4, SIZE * 3 // 4)
        for number, event in enumerate(events[: count + 1]):
            print(f"round {number}: {event}", flush=True)
            rounds.play(event)
        user.run("check", "--read-data")


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]) if 2 <= len(sys.argv) <= 4 else __doc__)
