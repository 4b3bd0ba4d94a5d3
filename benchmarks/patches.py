"""What patches cost in time, space and memory, beside a build without them."""

import contextlib
import itertools
import os
import random
import shutil
import subprocess
import sys
import time

from beside_restic import warm
from harness.runner import wait_for

from . import changing, data
from .markdown import mib, print_table, ratio
from .measure import median
from .options import CURRENT
from .tools import FarshoreUp
from .up import STORES
from .year import size

LARGE_BYTES = 512 << 20
# Each with the share of the file that changes, the length of a write, and the flags of the backups.
EDITS = [
    ("a few blocks of an image", 0.0001, 4096, ["--image"]),
    ("1 % in rows", 0.01, 256, []),
    ("12 % in pages", 0.12, 8192, []),
    ("everything", 1, 1 << 20, []),
]
HUGE_MIB = 100 << 10
# Its pages differ only in their numbers, so that it fits on a disk. Each night changes one in every 64th MiB.
HUGE_STREAM = """
import array, random, sys
length, night = map(int, sys.argv[1:])
pages = array.array("Q", random.Random(1).randbytes(4096) * 256)
for at in range(length):
    pages[::512] = array.array("Q", range(at * 256, at * 256 + 256))
    pages[1] = night if at % 64 == 0 else 0
    sys.stdout.buffer.write(pages)
"""
GUEST_NIGHTS = 6


@contextlib.contextmanager
def both_builds(options, name):
    """Yields a directory for a source, and today's build and the baseline with new repositories."""
    work = options.work / name
    with contextlib.ExitStack() as stack:
        tools = []
        for build, binary in options.builds().items():
            (work / build).mkdir(parents=True)
            tools.append(stack.enter_context(contextlib.closing(FarshoreUp(binary, work / build))))
        (work / "user/source").mkdir(parents=True)
        yield work / "user/source", tools
    shutil.rmtree(work)


def edit(path, rng, share, run_bytes):
    """Overwrites that share of a file, in runs."""
    with path.open("r+b") as file:
        for at in rng.sample(range(LARGE_BYTES // run_bytes), int(LARGE_BYTES * share) // run_bytes):
            file.seek(at * run_bytes)
            file.write(rng.randbytes(run_bytes))


def compare_edits(options, name, share, run_bytes, flags):
    with both_builds(options, name) as (source, tools):
        path = source / "file"
        rng = random.Random(1)
        with path.open("wb") as file:
            for _ in range(LARGE_BYTES >> 20):
                file.write(rng.randbytes(1 << 20))
        steps = []
        for _ in range(6):
            steps.append([tool.run("backup", *flags, path) for tool in tools])
            edit(path, rng, share, run_bytes)
        restores = [tool.restore(source / f"back{number}") for number, tool in enumerate(tools)]
    later = [sum(step[tool].cpu_s for step in steps[2:]) for tool in range(2)]
    return {
        "change": name,
        "second backup": ratio(*(sample.cpu_s for sample in steps[1])),
        "later backups": ratio(*later),
        "restore": ratio(*(sample.cpu_s for sample in restores)),
        "backup, MiB": " ÷ ".join(mib(max(step[tool].peak_bytes for step in steps)) for tool in range(2)),
        "restore, MiB": " ÷ ".join(mib(sample.peak_bytes) for sample in restores),
    }


def compare_unchanged(options, name):
    """Only one cluster runs at a time. Of two, the one that started first was a tenth slower, with either build."""
    source = data.source(options, name)
    builds = list(options.builds().values())
    samples = {}
    stored = [0, 0]
    for run in range(options.runs):
        for number in [run % 2, 1 - run % 2]:
            work = options.work / "turn"
            work.mkdir()
            with contextlib.closing(FarshoreUp(builds[number], work)) as tool:
                warm(source)
                for step in ["first", "unchanged"]:
                    os.sync()
                    samples.setdefault((step, number), []).append(tool.backup(source))
            stored[number] = size(*(work / "repository" / store for store in STORES))
            shutil.rmtree(work)
    row = {"data": name, "stored bytes": f"{stored[0] / stored[1]:.4f}"}
    for step in ["first", "unchanged"]:
        ours, theirs = (median(samples[step, number]) for number in range(2))
        row[f"{step} backup"] = f"{ours.wall_s:.2f} ÷ {theirs.wall_s:.2f} s"
        row[f"{step}, processor"] = ratio(ours.cpu_s, theirs.cpu_s)
    return row


def compare_huge(options):
    length = str(int(HUGE_MIB * options.part))
    with both_builds(options, "huge") as (own, tools):
        for night in range(3):
            command = ["backup", "--stdin-from-command", "--", sys.executable, "-c", HUGE_STREAM, length, str(night)]
            # Without patches, the third night is like the second.
            samples = [tool.run(*command) for tool in tools[: 1 if night == 2 else 2]]
            peaks = " ÷ ".join(mib(sample.peak_bytes) for sample in samples)
            yield {"night": str(night + 1), "MiB": peaks, "cache, MiB": mib(size(own.parents[1] / CURRENT / "cache"))}


def time_boot(tool, source):
    """Seconds in which the guest boots from its latest backup, edits its files and powers off."""
    socket = source.with_name("socket")
    command = [tool.binary, "nbd", "--no-cache", f"latest:{source}/disk.img", "--socket", socket]
    with subprocess.Popen(command, env=tool.env, stdout=subprocess.DEVNULL) as server:
        try:
            wait_for("the disk is served", socket.exists)
            began = time.monotonic()
            changing.boot_guest(f"nbd+unix:///?socket={socket},snapshot=on", source.with_name("vault.img"))
            return time.monotonic() - began
        finally:
            server.terminate()


def compare_boots(options):
    with both_builds(options, "guest") as (source, tools):
        for _ in itertools.islice(changing.guest_disk(source), GUEST_NIGHTS):
            for tool in tools:
                tool.run("backup", "--image", source / "disk.img")
        return {"seconds": " ÷ ".join(f"{time_boot(tool, source):.1f}" for tool in tools)}


def report(options):
    if not options.baseline:
        sys.exit("the patches section needs --baseline")
    caption = "Processor time and the client's peak memory, over the baseline's. 512 MiB of random data."
    print_table("Changed files", caption, [compare_edits(options, *case) for case in EDITS])
    caption = "Median wall time and all bytes in the stores, over the baseline's."
    print_table("Other backups", caption, [compare_unchanged(options, name) for name in options.sets])
    caption = f"Emulated, through `nbd`, after {GUEST_NIGHTS} nights, over the baseline's."
    print_table("A guest boots from its backup", caption, [compare_boots(options)])
    print_table("A huge stream", "The client's peak memory, over the baseline's.", list(compare_huge(options)))
