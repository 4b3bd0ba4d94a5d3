"""Backups of a source that answers each call after 2 ms, as a file server does."""

import os
import tempfile
import time
from contextlib import closing
from pathlib import Path

from wan import run

from . import data, tools
from .markdown import Row, print_table
from .measure import median
from .options import Options

CAPTION = "Seconds for {files:,} small files on a FUSE file system that answers each call after 2 ms."
# The kernel caches attributes for a second. A nightly backup finds none.
CACHE_S = 1.5
THREADS = 256


def report(options: Options) -> None:
    """Needs a C compiler and libfuse3-dev."""
    source, program, mount = data.source(options, "slow-source"), options.work / "slow_fs", options.work / "share"
    flags = run("pkg-config", "--cflags", "--libs", "fuse3").split()
    run("cc", "-O2", Path(__file__).with_name("slow_fs.c"), "-o", program, *flags)
    mount.mkdir()
    os.environ["SLOW_FS_ROOT"] = str(source)
    run(program, mount, "-o", f"ro,max_threads={THREADS},max_idle_threads={THREADS}")
    programs = {name: (tools.FarshoreUp, binary) for name, binary in options.builds().items()}
    programs |= {name: (tools.PEERS[name], binary) for name, binary in options.peers().items()}
    try:
        rows = [measure_tool(options, name, *program, mount) for name, program in programs.items()]
    finally:
        run("fusermount3", "-u", mount)
    print_table("A slow source", CAPTION.format(files=sum(path.is_file() for path in source.rglob("*"))), rows)


def measure_tool(options: Options, name: str, kind: type[tools.Tool], binary: Path, source: Path) -> Row:
    with closing(kind(binary, Path(tempfile.mkdtemp(dir=options.work)))) as tool:
        samples = []
        for _ in range(1 + options.runs):
            time.sleep(CACHE_S)
            samples.append(tool.backup(source))
    return {"program": name, "first": f"{samples[0].wall_s:.2f}", "unchanged": f"{median(samples[1:]).wall_s:.2f}"}
