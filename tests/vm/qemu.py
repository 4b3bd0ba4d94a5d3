"""A QMP client, and a `qemu-storage-daemon` whose disks are written as a guest would write them."""

import contextlib
import json
import random
import socket
import subprocess

from harness.runner import TIMEOUT_S, run, wait_for

KIB, MIB = 1 << 10, 1 << 20
CHUNK = 4 * MIB


def tool(*command):
    return run(*command).stdout.strip()


def compare(first, second):
    # A difference in size is only a warning.
    verdict = tool("qemu-img", "compare", "-f", "raw", "-F", "raw", first, second)
    assert verdict == "Images are identical.", verdict


def nbd_url(path, export=""):
    return f"nbd+unix:///{export}?socket={path}"


def connect(address, server):
    """Connects to a path, or to a host and port, as soon as the process `server` listens there."""
    is_tcp = isinstance(address, tuple)
    stream = socket.socket(socket.AF_INET if is_tcp else socket.AF_UNIX)

    def is_connected():
        assert server.poll() is None, f"{server.args}: exit {server.returncode}"
        return stream.connect_ex(address if is_tcp else str(address)) == 0

    wait_for(f"{address} listens", is_connected)
    stream.settimeout(TIMEOUT_S)
    return stream


class QmpError(Exception):
    pass


class Monitor:
    def __init__(self, path, server):
        self.stream = connect(path, server).makefile("rw")
        self("qmp_capabilities")

    def __call__(self, command, **arguments):
        arguments = {name.replace("_", "-"): value for name, value in arguments.items()}
        print(json.dumps({"execute": command, "arguments": arguments}), file=self.stream, flush=True)
        for reply in map(json.loads, self.stream):
            if "error" in reply:
                raise QmpError(reply["error"]["desc"])
            if "return" in reply:
                return reply["return"]
        raise EOFError(command)

    def nodes(self):
        return {node["node-name"]: node for node in self("query-named-block-nodes", flat=True)}

    def ids(self, query):
        return [item["id"] for item in self(query)]

    def bitmaps(self, node):
        return [bitmap.get("name") for bitmap in self.nodes()[node].get("dirty-bitmaps", [])]

    def leftovers(self):
        """Farshore's nodes, jobs and exports."""
        names = [*self.nodes(), *self.ids("query-jobs"), *self.ids("query-block-exports")]
        return [name for name in names if name.startswith("farshore-")]


class Daemon(contextlib.AbstractContextManager):
    """Has an empty disk for each of `formats`, which is named after its format."""

    def __init__(self, directory, formats, size, seed=0):
        directory.mkdir()
        self.dir, self.disks, self.random = directory, formats, random.Random(seed)
        self.qmp_socket, self.nbd_socket = directory / "qmp", directory / "nbd"
        for disk in self.disks:
            tool("qemu-img", "create", "-f", disk, directory / disk, size)
        self.start()

    def __exit__(self, *_):
        self.kill()

    def start(self):
        command = ["qemu-storage-daemon"]
        for name in ["qmp", "control"]:
            command += ["--chardev", f"socket,id={name},path={self.dir / name},server=on,wait=off", "--monitor", name]
        for disk in self.disks:
            file = f"file.driver=file,file.filename={self.dir / disk}"
            command += ["--blockdev", f"{disk},node-name={disk},discard=unmap,{file}"]
        self.process = subprocess.Popen(command)
        self.qmp = Monitor(self.dir / "control", self.process)
        self.start_nbd()

    def stop(self):
        self.process.terminate()
        assert self.process.wait(TIMEOUT_S) == 0

    def kill(self):
        self.process.kill()
        self.process.wait()

    def start_nbd(self):
        self.qmp("nbd-server-start", addr={"type": "unix", "data": {"path": str(self.nbd_socket)}})
        for disk in self.disks:
            self.export(disk)

    def export(self, disk):
        self.qmp("block-export-add", type="nbd", id=disk, node_name=disk, writable=True)

    @contextlib.contextmanager
    def detached(self, disk):
        """Removes the disk's export for a while, because an export forbids resizing."""
        self.qmp("block-export-del", id=disk, mode="hard")
        wait_for("the export ends", lambda: disk not in self.qmp.ids("query-block-exports"))
        yield
        self.export(disk)

    def resize(self, disk, *sizes):
        with self.detached(disk):
            for size in sizes:
                self.qmp("block_resize", node_name=disk, size=size)

    def size(self, disk):
        return self.qmp.nodes()[disk]["image"]["virtual-size"]

    def url(self, disk):
        return nbd_url(self.nbd_socket, disk)

    def io(self, disk, command):
        tool("qemu-io", "-f", "raw", "-d", "unmap", "-c", command, self.url(disk))

    def write(self, disk, offset, length=4 * KIB, period=4093):
        """Repeats `period` random bytes. The default compresses well, yet shows a shifted block."""
        (self.dir / "pattern").write_bytes(self.random.randbytes(period))
        self.io(disk, f"write -s {self.dir / 'pattern'} {offset} {length}")

    def copy(self, disk):
        """Saves what the guest sees now, without Farshore's help. Replaces the previous copy."""
        tool("qemu-img", "convert", "-f", "raw", self.url(disk), self.dir / f"{disk}.copy")
        return self.dir / f"{disk}.copy"

    def assert_clean(self):
        assert not self.qmp.leftovers(), self.qmp.leftovers()
        for disk in self.disks:
            assert len(self.qmp.bitmaps(disk)) == 1, self.qmp.bitmaps(disk)
        assert not list(self.dir.glob("*farshore*")), list(self.dir.iterdir())
