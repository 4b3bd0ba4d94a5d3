#!/usr/bin/env python3
"""Backs up a Linux guest as it writes, deletes a store, and follows docs/recipes/vm.md.

    tests/vm/build-guest target/vm
    sudo tests/vm/boot.py FARSHORE target/vm [MIB_OF_DATA]

The guest runs under software emulation, without a network.
"""

import contextlib
import os
import re
import shutil
import signal
import struct
import subprocess
import sys
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from harness.runner import wait_for
from vm.devices import loop_device
from vm.peers import Relay
from vm.qemu import MIB, Monitor, compare, connect, tool
from vm.user import disks, finish, new_user

PAGE = (Path(__file__).resolve().parents[2] / "docs/recipes/vm.md").read_text().split("## Start a machine")[1]
SERVE, BOOT, STREAM, MOUNT, DUMP, COPY, TO_DEVICE, TO_NBD = re.findall(r"```sh\n(.*?)```", PAGE, re.DOTALL)
BOOT_ORIGINAL = """qemu-system-x86_64 $MACHINE -drive id=drive0,file=original.qcow2,if=virtio \
  -qmp unix:qmp,server=on,wait=off -qmp unix:control,server=on,wait=off \
  -chardev socket,id=qga,path=qga,server=on,wait=off -device virtio-serial -device virtserialport,chardev=qga"""
TEXT = "written during a backup"


def shell(user, script):
    output = user.execute("bash", "-euc", script)
    print(f"$ {script}{output}", flush=True)
    return output


@contextlib.contextmanager
def background(user, script, **streams):
    # With the trap, the shell outlives its command, so that leaving the block waits for both.
    command = ["bash", "-euc", f"trap exit TERM; {script}"]
    with subprocess.Popen(command, env=user.env, cwd=user.home, start_new_session=True, **streams) as process:
        try:
            yield process
        finally:
            if process.poll() is None:
                os.killpg(process.pid, signal.SIGTERM)


@contextlib.contextmanager
def booted(user, script):
    """Yields the emulator's process, and a function that runs a line in the guest."""
    log = Path("console.log")

    def replies():
        assert qemu.poll() is None and "Kernel panic" not in log.read_text(), log.read_text()
        return log.read_text().split("guest ready")[:-1]

    def run(line):
        count = len(replies())
        os.write(qemu.stdin.fileno(), f"{line}\n".encode())
        return wait_for(line, lambda: replies()[count:])[0].strip()

    with log.open("w") as output, background(user, script, stdin=subprocess.PIPE, stdout=output) as qemu:
        wait_for("the guest boots", replies)
        yield qemu, run


def make_disk(root, data_mib):
    """One ext4 partition, half of it filled with random data."""
    shutil.copytree(root, "root", symlinks=True)
    with open("root/data", "wb") as data:
        data.writelines(os.urandom(MIB) for _ in range(data_mib))
    partition = struct.pack("<4xB3xII", 0x83, 2048, (2 * data_mib - 1) * 2048)
    Path("original.raw").write_bytes(bytes(446) + partition + bytes(48) + b"\x55\xaa")
    os.truncate("original.raw", 2 * data_mib * MIB)
    tool("mkfs.ext4", "-F", "-d", "root", "-E", f"offset={MIB}", "original.raw", f"{2 * data_mib - 1}M")
    tool("qemu-img", "convert", "-O", "qcow2", "original.raw", "original.qcow2")


def back_up(user):
    """The guest never syncs, so the freeze has to flush its files."""
    command, nbd = ["backup", "--qmp", "qmp", "--guest-agent", "qga"], user.home / "nbd"
    with booted(user, BOOT_ORIGINAL) as (qemu, guest):
        qmp = Monitor("control", qemu)
        qmp("nbd-server-start", addr={"type": "unix", "data": {"path": str(nbd)}})
        guest("(while usleep 50000; do date >>/log; done) &")
        with Relay(nbd, 0) as relay, user.start(*command, "--nbd-socket", relay.path) as backup:
            relay.wait_until_holding(backup)
            guest(f"echo {TEXT} >/etc/motd")
            relay.released.set()
            first = disks(finish(backup))["drive0"]
        qmp("nbd-server-stop")
        guest("echo cached >/last")
        second = disks(user.json(*command))["drive0"]
        assert guest("touch /thawed && echo ok") == "ok" and not qmp.leftovers()
    assert second["full_read_reason"] is None and second["bytes_read"] < first["bytes_read"], second
    print(f"The backups read {first['bytes_read'] // MIB} and {second['bytes_read'] // MIB} MiB.")


def start_cold(user):
    """Returns the time, once the cluster has stopped and the client's cache is gone."""
    user.wait_until_idle()
    shutil.rmtree(user.home / ".cache", ignore_errors=True)
    return time.monotonic()


def boot_and_stream(user):
    began = start_cold(user)
    with background(user, SERVE) as server:
        connect("restore.sock", server).close()
        with booted(user, BOOT) as (_, guest):
            boot_s = time.monotonic() - began
            assert guest("cat /etc/motd /last").splitlines() == [TEXT, "cached"]
            assert "backing file" not in shell(user, STREAM)
            os.killpg(server.pid, signal.SIGTERM)
            server.wait()
            assert guest("tail -c 8000000 /data | md5sum") == tool("sh", "-c", "tail -c 8000000 root/data | md5sum")
    return boot_s


def restore_and_boot(user):
    began = start_cold(user)
    user.run("restore", "latest", "--target", "restored", "--sparse")
    restored = time.monotonic()
    with booted(user, "qemu-system-x86_64 $MACHINE -snapshot -drive file=restored/drive0,format=raw,if=virtio"):
        return restored - began, time.monotonic() - restored


def get_files(user):
    with background(user, MOUNT):
        wait_for("the repository is mounted", Path("backups/snapshots").exists)
        shell(user, DUMP)
        shell(user, COPY)
    assert Path("motd").read_text() == Path("etc/motd").read_text() == TEXT + "\n"


def restore_to_targets(user):
    with loop_device("original.raw") as device:
        user.env["DEVICE"] = str(device)
        shell(user, TO_DEVICE)
        compare(device, "restored/drive0")
    shell(user, TO_NBD)
    user.wait_until_idle()
    tool("qemu-img", "compare", "drive0.qcow2", "restored/drive0")


def main(program, guest, data_mib=2048):
    guest = Path(guest).resolve()
    with new_user(program) as user, contextlib.chdir(user.home):
        (user.root / "bin/farshore").symlink_to(user.program)
        user.env["PATH"] = f"{guest}/bin:{user.env['PATH']}:/usr/sbin"
        user.env["MACHINE"] = (
            "-accel tcg -m 256 -nodefaults -nic none -display none -serial stdio "
            f"-kernel {guest}/kernel -initrd {guest}/initrd -append console=ttyS0"
        )
        make_disk(guest / "root", int(data_mib))
        back_up(user)
        user.wait_until_idle()
        shutil.rmtree(user.root / "nas")
        boot_s = boot_and_stream(user)
        restore_s, local_boot_s = restore_and_boot(user)
        tool("e2fsck", "-fn", f"restored/drive0?offset={MIB}")
        get_files(user)
        restore_to_targets(user)
    print(f"With {data_mib} MiB of data and one store gone, the guest booted from its backup in {boot_s:.1f} s.")
    print(f"A full restore took {restore_s:.1f} s, and booting from it another {local_boot_s:.1f} s.")


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]) if 3 <= len(sys.argv) <= 4 else __doc__)
