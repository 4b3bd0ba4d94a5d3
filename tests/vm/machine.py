"""The fixture of the cases: one small qcow2 disk, whose backups are verified."""

import contextlib
import re

from .peers import Relay
from .qemu import CHUNK, Daemon
from .user import disks

DISK, SIZE = "qcow2", 5 * CHUNK


class Machine(Daemon):
    """The disk's first chunk is a hole."""

    def __init__(self, user, name):
        super().__init__(user.root / name, [DISK], SIZE, seed=name)
        self.user, self.flags = user, ["--qmp", self.qmp_socket, "--nbd-socket", self.nbd_socket]
        self.write(DISK, CHUNK, SIZE - CHUNK)

    def bitmap(self):
        (name,) = self.qmp.bitmaps(DISK)
        return {"node": DISK, "name": name}

    def back_up(self, *flags, code=0):
        """Returns the disk's report."""
        summary = self.user.json("backup", *self.flags, *flags, code=code)
        self.snapshot = summary["snapshot_id"]
        self.user.verify(self.snapshot, {DISK: self.url(DISK)})
        self.assert_clean()
        return disks(summary)[DISK]

    def expect_full(self, reason, *flags):
        report = self.back_up(*flags)
        assert re.search(reason, report["full_read_reason"] or ""), report

    def expect_incremental(self, *flags):
        self.write(DISK, CHUNK)
        assert_incremental(self.back_up(*flags))

    @contextlib.contextmanager
    def held_backup(self, *flags):
        """Yields a backup that has its frozen view but has read nothing, and its relay."""
        command = ["backup", *flags, "--qmp", self.qmp_socket, "--nbd-socket"]
        with Relay(self.nbd_socket, 0) as relay, self.user.start(*command, relay.path) as backup:
            relay.wait_until_holding(backup)
            yield backup, relay


def assert_incremental(report, dirty_chunks=1):
    assert report["full_read_reason"] is None and report["bytes_read"] <= (dirty_chunks + 1) * CHUNK, report
