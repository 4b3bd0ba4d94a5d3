#!/usr/bin/env python3
"""Restores an image to loop devices of its own. Needs root.

    tests/vm/devices.py FARSHORE
"""

import contextlib
import random
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from vm.qemu import KIB, MIB, tool
from vm.user import new_user

SIZE = 16 * MIB + 512


@contextlib.contextmanager
def loop_device(file, *flags):
    device = Path(tool("losetup", "--find", "--show", *flags, file))
    try:
        yield device
    finally:
        tool("losetup", "--detach", device)


def bytes_written(device):
    """As the kernel counts them."""
    return int(Path(f"/sys/block/{device.name}/stat").read_text().split()[6]) * 512


def check_differences(user, restore, image):
    tail = b"\xaa" * MIB
    damaged = bytearray(image + tail)
    for offset in [0, 9 * MIB, SIZE - 1]:
        damaged[offset] ^= 1
    (user.root / "target").write_bytes(damaged)
    with loop_device(user.root / "target") as device:
        before = bytes_written(device)
        user.run(*restore, device, "--dry-run")
        summary = user.json(*restore, device, "--verify")
        assert summary["bytes_written"] == 2 * 64 * KIB + 512, summary
        assert 0 < bytes_written(device) - before <= 3 * 64 * KIB, bytes_written(device) - before
        assert (user.root / "target").read_bytes() == image + tail


def check_refusals(user, restore):
    def expect_refusal(device, cause):
        before, message = device.read_bytes(), user.run(*restore, device, codes=[1])
        assert cause in message and device.read_bytes() == before, message
        print(message.strip())

    file, mount_point = user.root / "refused", user.root / "mnt"
    file.write_bytes(bytes(SIZE))
    with loop_device(file, "--sizelimit", SIZE - 512) as device:
        expect_refusal(device, "smaller")
    with loop_device(file, "--read-only") as device:
        expect_refusal(device, "read-only")
    with loop_device(file) as device:
        tool("mkfs.ext4", device)
        tool("mount", "--mkdir", "--read-only", device, mount_point)
        try:
            expect_refusal(device, "mounted")
        finally:
            tool("umount", mount_point)


def main(program):
    with new_user(program) as user:
        path, image = user.root / "image", bytes(8 * MIB) + random.Random(0).randbytes(SIZE - 8 * MIB)
        path.write_bytes(image)
        user.run("backup", "--image", path)
        restore = ["restore", f"latest:{path}", "--target"]
        check_differences(user, restore, image)
        check_refusals(user, restore)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1]) if len(sys.argv) == 2 else __doc__)
