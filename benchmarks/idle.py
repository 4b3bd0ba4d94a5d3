"""What `farshore up` costs while nobody uses it."""

import tempfile
import time
from pathlib import Path

from . import data
from .markdown import Row, mib, print_table
from .measure import measure
from .options import Options
from .up import Up

SETTLE_S, WATCH_S = 15, 60
CAPTION = "Three directories, in the minute after a backup. To resume is to start until `cluster.json` exists."


def report(options: Options) -> None:
    source = options.tree or data.source(options, options.sets[0])
    rows = [{"build": name} | watch(binary, source, options.work) for name, binary in options.builds().items()]
    print_table("An idle cluster", CAPTION, rows)


def watch(binary: Path, source: Path, work: Path) -> Row:
    directory = Path(tempfile.mkdtemp(dir=work))
    up = Up(binary, directory)
    try:
        measure([binary, "init"], up.env)
        measure([binary, "backup", source], up.env)
        time.sleep(SETTLE_S)
        before = up.nodes_cpu()
        time.sleep(WATCH_S)
        row = {"processes": str(len(up.pids)), "resident MiB": mib(up.resident_bytes())}
        row["CPU s a minute"] = f"{up.nodes_cpu() - before:.2f}"
    finally:
        up.end()
    up = Up(binary, directory)
    up.end()
    return row | {"resume s": f"{up.start_s:.2f}"}
