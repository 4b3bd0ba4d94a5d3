#!/usr/bin/env python3
"""Backs up machines with options that `qemu-storage-daemon` lacks. It needs root, and build-guest's DIR.

    tests/vm/emulator.py FARSHORE DIR
"""

import contextlib
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from harness.account import running
from harness.runner import wait_for
from vm.qemu import Monitor, tool
from vm.user import new_user


def main(program, directory):
    with new_user(program) as user:
        image, qmp, control, tpm = (user.root / name for name in ["disk", "qmp", "control", "tpm"])
        tool("qemu-img", "create", image, "64M")
        tool("qemu-io", "-f", "raw", "-c", "write -P 1 0 4M", image)

        @contextlib.contextmanager
        def machine(flags):
            command = f"{directory}/bin/qemu-system-x86_64 -m 32 -nodefaults -display none {flags}"
            command += f" -drive file={image},format=raw,if=none,id=d,file.locking=off"
            command += "".join(f" -qmp unix:{path},server=on,wait=off" for path in [qmp, control])
            with running(command.split()) as process:
                monitor = Monitor(control, process)
                yield monitor
                assert not monitor.leftovers() and not list(user.root.glob("*.farshore"))

        for flags in ["-runas nobody", f"-runas nobody -chroot {user.root}/bin"]:
            with machine(f"-device virtio-blk,drive=d {flags}") as monitor:
                for _ in range(2):
                    user.verify(user.json("backup", "--qmp", qmp)["snapshot_id"], {"d": image})
                assert not any(fdset["fds"] for fdset in monitor("query-fdsets"))
        for devices in ["virtio-blk,drive=d{}", "virtio-scsi{} -device scsi-hd,drive=d,id=x"]:
            with machine("-object iothread,id=io -device " + devices.format(",iothread=io")):
                assert "I/O thread" in user.run("backup", "--qmp", qmp, codes=[1])
            with machine("-object iothread,id=io -device " + devices.format("")):
                user.run("backup", "--qmp", qmp)
        with running(f"swtpm socket --tpm2 --tpmstate dir={user.root} --ctrl type=unixio,path={tpm}".split()):
            wait_for("swtpm listens", tpm.exists)
            with machine(f"-chardev socket,id=c,path={tpm} -tpmdev emulator,id=t,chardev=c -device tpm-tis,tpmdev=t"):
                assert "TPM is not saved" in user.run("backup", "--qmp", qmp)
    print("ok")


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]) if len(sys.argv) == 3 else __doc__)
