"""The cases in which a backup or a restore could harm the guest."""

import contextlib
import json
import os
import shutil
import subprocess

from harness.account import running
from harness.runner import wait_for

from .machine import DISK, SIZE, assert_incremental
from .peers import OldMonitor
from .qemu import CHUNK, KIB, MIB, compare, connect, nbd_url, tool
from .user import disks, finish


@contextlib.contextmanager
def exported(image, *flags):
    path = image.with_name("qemu-nbd")
    with running(["qemu-nbd", "-t", "-x", "disk", "-k", path, *flags, image]) as server:
        connect(path, server).close()
        yield nbd_url(path, "disk")


def case_io_thread_of_an_old_qemu(user, vm):
    with OldMonitor(vm.qmp_socket) as monitor:
        command = ["backup", "--qmp", monitor.path, "--nbd-socket", vm.nbd_socket]
        user.run(*command)
        vm.qmp("object-add", qom_type="iothread", id="io")
        assert "I/O thread" in user.run(*command, codes=[1])
    vm.assert_clean()


def case_image_in_another_format(user, vm):
    original = vm.copy(DISK)
    for kind, name in [("vmdk", "VMDK"), ("vdi", "VDI"), ("vpc", "VHD"), ("qcow2", "qcow2")]:
        image = vm.dir / "saved.img"
        tool("qemu-img", "create", "-f", kind, image, CHUNK)
        snapshot = user.json("backup", "--image", image)["snapshot_id"]
        restore = ["restore", f"{snapshot}:{image}", "--target", vm.url(DISK), "--verify"]
        assert name in user.run(*restore, codes=[1])
    compare(vm.url(DISK), original)
    vm.back_up()
    user.run(*restore, "--ignore-format")
    user.run(*restore)
    assert "qcow2" in user.run("restore", f"{vm.snapshot}:/{DISK}", "--target", vm.url(DISK), codes=[1])


def case_bitmap_of_a_backing_file(user, vm):
    def back_up(image, *flags):
        with exported(image, "-r", "-f", "qcow2", "-B", "daily") as url:
            summary = user.json("backup", "--image", url, "--bitmap", "daily", *flags)
            user.verify(summary["snapshot_id"], {"disk": url})
        return disks(summary)["disk"]

    base, overlay = vm.dir / DISK, vm.dir / "overlay"
    vm.stop()
    tool("qemu-img", "bitmap", "--add", base, "daily")
    back_up(base)
    tool("qemu-img", "create", "-f", "qcow2", "-F", "qcow2", "-b", base, overlay)
    tool("qemu-io", "-c", f"write {CHUNK} {KIB}", overlay)
    assert "backing file" in back_up(overlay)["full_read_reason"]
    assert back_up(base)["full_read_reason"]
    tool("qemu-img", "bitmap", "--add", overlay, "daily")
    assert back_up(overlay, "--trust-bitmap")["full_read_reason"]
    assert_incremental(back_up(overlay, "--trust-bitmap"), dirty_chunks=0)


@contextlib.contextmanager
def small_file_system(directory, size):
    """Yields the path of a tmpfs, in a namespace that needs no privileges."""
    directory.mkdir()
    script = f'mount -t tmpfs -o size={size} none "$0" && echo mounted && exec sleep infinity'
    with running(["unshare", "-m" if os.getuid() == 0 else "-rm", "sh", "-c", script, directory], stdout=subprocess.PIPE) as holder:
        assert holder.stdout.readline(), "this case needs mount namespaces"
        yield f"/proc/{holder.pid}/root{directory}"


def case_scratch_filled_by_another_program(user, vm):
    with small_file_system(vm.dir / "scratch", 3 * SIZE) as scratch:
        with vm.held_backup("--scratch-dir", scratch) as (backup, _):
            with open(f"{scratch}/other", "wb") as other:
                os.posix_fallocate(other.fileno(), 0, shutil.disk_usage(scratch).free)
            vm.write(DISK, 0, SIZE)
            finish(backup, 1)
        assert "--scratch-dir" in user.run("backup", *vm.flags, "--scratch-dir", scratch, codes=[1])
    vm.back_up()


def case_scratch_filled_by_the_guest(_, vm):
    """The disk has no contents, but QEMU takes it for data and copies it."""
    vm.qmp("blockdev-add", driver="null-co", node_name="large", size=2048 * MIB)
    vm.export("large")
    with small_file_system(vm.dir / "scratch", 850 * MIB) as scratch:
        with vm.held_backup("--scratch-dir", scratch, "--disk", "large") as (backup, _):
            for offset in range(0, 1024 * MIB, 32 * MIB):
                vm.io("large", f"write {offset} {32 * MIB}")
            assert "--scratch-dir" in json.loads(backup.communicate()[1].splitlines()[-1])["message"]
        assert shutil.disk_usage(scratch).used == 0


def case_kill_ends_the_copying(_, vm):
    with vm.held_backup() as (backup, _):
        backup.kill()
    wait_for("the watchdog cancels the job", lambda: not vm.qmp("query-jobs"))
