"""The cases of `farshore nbd` and of restores to an NBD target."""

import json
import socket

from .machine import DISK, SIZE
from .qemu import CHUNK, KIB, compare, connect, nbd_url, tool


def case_serve_from_two_stores(user, vm):
    vm.back_up()
    stores = [f"--store={store.split('=')[1]}" for store in user.directory_stores()[1:]]
    with user.serving(f"{vm.snapshot}:/{DISK}", "--no-cache", *stores) as url:
        compare(url, vm.url(DISK))
        extents = json.loads(tool("qemu-img", "map", "-f", "raw", "--output=json", url))
        assert [(extent["start"], extent["zero"]) for extent in extents] == [(0, True), (CHUNK, False)], extents
        user.execute("qemu-io", "-f", "raw", "-c", "write 0 512", url, codes=[1])


def case_tcp(user, vm):
    vm.back_up()
    with socket.create_server(("127.0.0.1", 0)) as probe:
        host, port = probe.getsockname()
    with user.start("nbd", f"{vm.snapshot}:/{DISK}", "--listen", f"{host}:{port}") as server:
        connect((host, port), server).close()
        summary = user.json("backup", "--image", f"nbd://{host}:{port}/disk")
    user.verify(summary["snapshot_id"], {"disk": vm.url(DISK)})


def case_restore_to_nbd(user, vm):
    vm.back_up()
    restore, original = ["restore", f"{vm.snapshot}:/{DISK}", "--target"], vm.copy(DISK)
    for offset in [0, CHUNK, SIZE - 4 * KIB]:
        vm.write(DISK, offset)
    user.run(*restore, vm.url(DISK), "--dry-run")
    for blocks in [3, 0]:
        summary = user.json(*restore, vm.url(DISK), "--verify")
        assert summary["bytes_written"] == blocks * 64 * KIB, summary
        compare(vm.url(DISK), original)
    vm.resize(DISK, SIZE - 512)
    assert "smaller" in user.run(*restore, vm.url(DISK), codes=[1])
    vm.resize(DISK, SIZE)
    vm.qmp("block-export-add", type="nbd", id="ro", name="ro", node_name=DISK)
    assert "read-only" in user.run(*restore, nbd_url(vm.nbd_socket, "ro"), codes=[1])
