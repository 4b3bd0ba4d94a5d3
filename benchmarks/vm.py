"""A running machine's disk, backed up by changed blocks, beside restic on the same raw image."""

import json
import os
import sys
from pathlib import Path

from vm.qemu import CHUNK, MIB, Daemon

from .markdown import ABSENT, Row, mib, print_table, ratio
from .measure import Sample, measure, median
from .options import CURRENT, Options
from .tools import FarshoreUp, Restic

DISK = "raw"
SIZE, SPARSE_SIZE, DATA, EXTENT, WRITES = 20 << 30, 2 << 40, 4 << 30, 32 * MIB, 100
CAPTION = (
    "A raw image under qemu-storage-daemon holds {data} MiB of random data, evenly spread; the rest is "
    "holes. Before each later backup, {writes} scattered writes of 1 MiB change {dirty} MiB of chunks. "
    "Farshore writes to three directories. restic reads the image file. Memory is the client's peak."
)


def report(options: Options) -> None:
    if "restic" not in options.peers():
        print("the vm section is left out: it needs --restic", file=sys.stderr)
        return
    extents, writes = (max(1, round(count * options.part)) for count in [DATA // EXTENT, WRITES])
    restic = Restic(options.peers()["restic"], make_dir(options, "restic"))
    farshore = FarshoreUp(options.farshore, make_dir(options, "up"))
    rows = []
    try:
        for size, peer in [(SIZE, restic), (SPARSE_SIZE, None)]:
            stride = size // (DATA // EXTENT)
            with Daemon(options.work / f"vm-{size}", [DISK], extents * stride, seed=size) as vm:
                chunks = fill(vm, stride)
                rows += compare("first", vm, farshore, peer, [[]])
                changes = [vm.random.sample(chunks, writes) for _ in range(options.runs)]
                rows += compare("later", vm, farshore, peer, changes)
            (vm.dir / DISK).unlink()
    finally:
        farshore.close()
    print_table("VM disks", CAPTION.format(data=mib(extents * EXTENT), writes=writes, dirty=mib(writes * CHUNK)), rows)


def make_dir(options: Options, name: str) -> Path:
    (directory := options.work / f"vm-{name}").mkdir()
    return directory


def fill(vm: Daemon, stride: int) -> list[int]:
    """Returns the offsets of the chunks with data."""
    starts = range(0, vm.size(DISK), stride)
    chunks = [start + offset for start in starts for offset in range(0, EXTENT, CHUNK)]
    vm.stop()
    with (vm.dir / DISK).open("r+b") as image:
        for offset in chunks:
            os.pwrite(image.fileno(), vm.random.randbytes(CHUNK), offset)
        os.fsync(image)
    vm.start()
    return chunks


def compare(name: str, vm: Daemon, farshore: FarshoreUp, restic: Restic | None, changes: list[list[int]]) -> list[Row]:
    """One run for each list of offsets to overwrite."""
    size, samples = vm.size(DISK), {CURRENT: [], "restic": []}
    for offsets in changes:
        for offset in offsets:
            vm.write(DISK, offset, MIB, period=MIB)
        sample, bytes_read = back_up(vm, farshore)
        samples[CURRENT].append(sample)
        if restic:
            samples["restic"].append(restic.backup(vm.dir / DISK))
    medians = {program: median(runs) for program, runs in samples.items() if runs}
    return [
        {
            "disk, GiB": f"{size / (1 << 30):,.4g}",
            "backup": name,
            "program": program,
            "s": f"{sample.wall_s:.2f}",
            "ratio to restic": ratio(sample.wall_s, medians["restic"].wall_s) if restic else ABSENT,
            "read, MiB": mib(bytes_read if program == CURRENT else size),
            "memory, MiB": mib(sample.peak_bytes),
        }
        for program, sample in medians.items()
    ]


def back_up(vm: Daemon, farshore: FarshoreUp) -> tuple[Sample, int]:
    """Returns the cost and the bytes read."""
    command = [farshore.binary, "backup", "--json", "--qmp", vm.qmp_socket, "--nbd-socket", vm.nbd_socket]
    sample = measure(["sh", "-c", 'exec "$@" >output', "sh", *command], farshore.env, vm.dir)
    summary = json.loads((vm.dir / "output").read_text().splitlines()[-1])
    return sample, summary["disks"][0]["bytes_read"]
