"""The flow: parse the options, isolate the run, print the header, run each section."""

import os
from pathlib import Path

from wan import run

from . import (
    aged,
    catalogue,
    cold,
    data,
    disaster,
    distant,
    fleet,
    idle,
    isolation,
    line,
    link,
    local,
    nights,
    options,
    pace,
    patches,
    slow_source,
    small,
    terabyte,
    vm,
    year,
)
from .options import Options

SECTIONS = {
    "data": data.generate_all,
    "local": local.report,
    "cluster": local.report_cluster,
    "idle": idle.report,
    "cold": cold.report,
    "disaster": disaster.report,
    "aged": aged.report,
    "distant": distant.report,
    "link": link.report,
    "pace": pace.report,
    "line": line.report,
    "line-aged": line.report_aged,
    "growth": small.growth,
    "neighbour": small.neighbour,
    "catalogue": catalogue.report,
    "slow-source": slow_source.report,
    "terabyte": terabyte.report,
    "chunks": terabyte.report_chunks,
    "year": year.report,
    "nights": nights.report,
    "patches": patches.report,
    "fleet": fleet.report,
    "vm": vm.report,
}


def main(description: str) -> int:
    chosen = options.parse(description)
    scratch = isolation.enter(chosen.dir)
    chosen.use_scratch(scratch)
    if chosen.sections != ["data"]:
        print_header(chosen)
    for name in chosen.sections:
        SECTIONS[name](chosen)
    return 0


def print_header(chosen: Options) -> None:
    tools = [version(name, binary) for name, binary in chosen.peers().items()]
    builds = [f"{name}: {version(name, binary)}" for name, binary in chosen.builds().items()]
    runs = "one run" if chosen.runs == 1 else f"median of {chosen.runs} runs"
    scale = [] if chosen.part == 1 else [f"**data scaled by {chosen.part:g}**"]
    machine = f"{cpu_model()}, {len(os.sched_getaffinity(0))} cores"
    print("; ".join([machine, *builds, *tools, runs, *scale]) + ".", flush=True)


def version(name: str, binary: Path) -> str:
    """The program's name and version. restic has a subcommand where the others have a flag."""
    return " ".join(run(binary, "version" if name == "restic" else "--version").split()[:2])


def cpu_model() -> str:
    lines = Path("/proc/cpuinfo").read_text().splitlines()
    models = (line.split(":", 1)[1].strip() for line in lines if line.startswith("model name"))
    return next(models, os.uname().machine)
