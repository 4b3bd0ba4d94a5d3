"""Backup and restore on this machine, beside other backup programs."""

import json
import os
import shutil
import tempfile
from contextlib import closing
from pathlib import Path
from typing import NamedTuple

from beside_restic import warm
from wan import run, say

from . import data, tools
from .markdown import Row, mib, print_table, ratio
from .measure import Sample, median, verify_restore
from .options import BASELINE, CURRENT, PEERS, Options, is_program

TITLES = {"mixed": "mixed", "tiny": "small files", "dense": "incompressible", "single": "one large file"}
TOUCHED_BYTES = 2 << 30
STEPS = ["first backup", "unchanged backup", "restore", "check"]
WALL_CAPTION = (
    "Seconds. Farshore writes through `up` to three directories, the peers to one. "
    "All encrypt and compress with zstd. The source is in the page cache."
)
CPU_CAPTION = (
    "CPU seconds, user and system. The floor is the summed cost of the hash, cipher, compression "
    "and coding kernels for the same bytes. Wire bytes are all loopback traffic, including that "
    "between the nodes."
)
# The kind and the binary of each program, by its name.
Programs = dict[str, tuple[type[tools.Tool], Path]]


class Result(NamedTuple):
    """One step on one data set."""

    data_set: str
    step: str
    by_tool: dict[str, Sample]
    floor_s: float | None


def report(options: Options) -> None:
    for name in [*PEERS, "floor"]:
        if not is_program(getattr(options, name)):
            say(f"{name} was not found and is left out; give its path with --{name}")
    programs = {name: (tools.FarshoreUp, binary) for name, binary in options.builds().items()}
    results = measure_sets(options, programs | {name: (tools.PEERS[name], at) for name, at in options.peers().items()})
    print_table("Wall time", WALL_CAPTION, [wall_row(result) for result in results])
    print_table("Processor time and traffic", CPU_CAPTION, [cpu_row(result) for result in results])
    print_table("Memory", "The client's peak, in MiB.", [memory_row(result) for result in results])


def report_cluster(options: Options) -> None:
    results = measure_sets(options, {name: (tools.Farshore, binary) for name, binary in options.builds().items()})
    print_table("Six node processes over TLS", CPU_CAPTION, [cpu_row(result) for result in results])


def measure_sets(options: Options, programs: Programs) -> list[Result]:
    sources = {TITLES[name]: data.source(options, name) for name in options.sets}
    sources |= {options.tree.name: options.tree} if options.tree else {}
    return [result for title, at in sources.items() for result in measure_set(options, programs, title, at)]


def measure_set(options: Options, programs: Programs, title: str, source: Path) -> list[Result]:
    runs = [
        {name: measure_tool(name, *program, source, options.work) for name, program in programs.items()}
        for _ in range(options.runs)
    ]
    floor, results = measure_floor(options.floor, source), []
    for step in STEPS:
        by_tool = {name: median(one[name][step] for one in runs) for name in programs}
        results.append(Result(title, step, by_tool, floor.get(step)))
    return results


def measure_tool(name: str, kind: type[tools.Tool], binary: Path, source: Path, work: Path) -> dict[str, Sample]:
    """Runs every step in a new repository. A cluster runs only during its own client's turn."""
    directory, target = (Path(tempfile.mkdtemp(dir=work)) for _ in range(2))
    with closing(kind(binary, directory)) as tool:
        warm(source)
        samples = {step: measure_step(tool, step, source, target) for step in STEPS}
    say(f"{source.name}, {name}: " + ", ".join(f"{s} {samples[s].wall_s:.2f} s" for s in STEPS))
    verify_restore(source, target)
    shutil.rmtree(directory)
    free_space(target)
    return samples


def measure_step(tool: tools.Tool, step: str, source: Path, target: Path) -> Sample:
    os.sync()
    touch_memory()
    if step == "check":
        return tool.check()
    return tool.restore(target) if step == "restore" else tool.backup(source)


def touch_memory() -> None:
    """A virtual machine may return free pages to its host. Their first use then costs more than a restore."""
    run("dd", "if=/dev/zero", "of=/dev/null", f"bs={TOUCHED_BYTES}", "count=1", "iflag=fullblock", "status=none")


def free_space(tree: Path) -> None:
    """Truncates instead of deleting.

    ext4 without a journal skips recently freed inodes one by one, which slows the next restore.
    """
    run("find", tree, "-type", "f", "-exec", "truncate", "--size=0", "{}", "+")


def measure_floor(program: Path, source: Path) -> dict[str, float]:
    if not is_program(program):
        return {}
    seconds = json.loads(run(program, source))
    return {"first backup": seconds["backup_s"], "restore": seconds["restore_s"]}


def label(result: Result) -> Row:
    return {"data": result.data_set, "step": result.step}


def wall_row(result: Result) -> Row:
    row = label(result) | {name: f"{one.wall_s:.2f}" for name, one in result.by_tool.items()}
    if peers := [one.wall_s for name, one in result.by_tool.items() if name in PEERS]:
        row["Farshore ÷ fastest peer"] = ratio(result.by_tool[CURRENT].wall_s, min(peers))
    return row


def cpu_row(result: Result) -> Row:
    ours = result.by_tool[CURRENT]
    row = label(result) | {"client": f"{ours.client_cpu_s:.2f}", "nodes": f"{ours.nodes_cpu_s:.2f}"}
    if baseline := result.by_tool.get(BASELINE):
        row["baseline, client + nodes"] = f"{baseline.cpu_s:.2f}"
        row["(client + nodes) ÷ baseline"] = ratio(ours.cpu_s, baseline.cpu_s)
    row |= {name: f"{one.cpu_s:.2f}" for name, one in result.by_tool.items() if name in PEERS}
    if result.floor_s is not None:
        row["floor"] = f"{result.floor_s:.2f}"
    return row | {"wire MiB": mib(ours.wire_bytes)}


def memory_row(result: Result) -> Row:
    return label(result) | {name: mib(one.peak_bytes) for name, one in result.by_tool.items()}
