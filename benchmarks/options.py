"""The command line."""

import argparse
import os
import shutil
from pathlib import Path

RELEASE = Path(__file__).resolve().parents[1] / "target/release"
NETWORK_SECTIONS = ["aged", "distant", "link", "pace"]
SECTIONS = ["data", "local", "cluster", "idle", "cold", *NETWORK_SECTIONS]
# These need hours, up to 60 GB of disk or further packages, and run only when named.
LARGE_SECTIONS = ["line", "line-aged", "growth", "neighbour", "catalogue", "disaster", "terabyte"]
LARGE_SECTIONS += ["chunks", "year", "nights", "patches", "fleet", "vm", "slow-source"]
SETS = ["mixed", "tiny", "dense", "single"]
PEERS = ["restic", "rustic", "borg", "vykar"]
CURRENT, BASELINE = "Farshore", "baseline"


class Options(argparse.Namespace):
    """The checked flags, and the directories that follow from them."""

    farshore: Path
    baseline: Path | None
    wansw: Path
    floor: Path
    stores: Path
    small_packs: Path
    fleet: Path
    tree: Path | None
    sections: list[str]
    sets: list[str]
    changing: list[str] | None
    mbit: list[int]
    part: float
    runs: int
    dir: Path | None
    data: Path
    work: Path

    def builds(self) -> dict[str, Path]:
        return {CURRENT: self.farshore} | ({BASELINE: self.baseline} if self.baseline else {})

    def peers(self) -> dict[str, Path]:
        """The other backup programs that are installed."""
        return {name: getattr(self, name) for name in PEERS if is_program(getattr(self, name))}

    def use_scratch(self, scratch: Path) -> None:
        """Keeps sources and work apart: a backup records the times of its source's ancestors."""
        self.work, self.data = scratch / "work", self.data or scratch / "data"
        self.work.mkdir()
        self.data.mkdir(parents=True, exist_ok=True)


def parse(description: str) -> Options:
    parser = argparse.ArgumentParser(description=description)
    parser.formatter_class = argparse.RawDescriptionHelpFormatter
    add_programs(parser)
    add_scope(parser)
    options = parser.parse_args(namespace=Options())
    options.sections = [name for name in SECTIONS + LARGE_SECTIONS if name in options.sections]
    if problem := find_problem(options):
        parser.error(problem)
    return options


def add_programs(parser: argparse.ArgumentParser) -> None:
    programs = [
        ("farshore", RELEASE / "farshore", "the build to measure"),
        ("baseline", None, "another build to compare with, such as the last release"),
        ("wansw", RELEASE / "wansw", "the network emulator"),
        ("floor", RELEASE / "examples/floor", "times the kernels alone; left out if missing"),
        ("stores", RELEASE / "examples/stores", "fills the stores of the disaster section"),
        ("small-packs", RELEASE / "examples/small_packs", "creates the repository of the terabyte section"),
        ("fleet", RELEASE / "examples/fleet", "creates the machines of the fleet section"),
        *[(name, shutil.which(name), "default: from PATH; left out if missing") for name in PEERS],
    ]
    for name, default, text in programs:
        parser.add_argument(f"--{name}", type=absolute, default=default, metavar="PATH", help=text)


def add_scope(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    add("--only", dest="sections", nargs="+", choices=SECTIONS + LARGE_SECTIONS, default=SECTIONS[1:])
    add("--sets", nargs="+", choices=SETS, default=SETS, help="data sets of the local section")
    add("--changing", nargs="+", metavar="NAME", help="generators of changing.py for the nights section")
    add("--tree", type=absolute, metavar="DIR", help="files of your own, as a further data set")
    add("--mbit", nargs="+", type=int, default=[1, 4, 10, 100, 500], help="rates of the line section")
    add("--part", type=float, default=1.0, metavar="FRACTION", help="scale the data")
    add("--runs", type=int, default=1, metavar="N", help="report the median of N runs")
    add("--dir", type=absolute, help="where the scratch directory goes; use a real disk")
    add("--keep-data", dest="data", type=absolute, metavar="DIR", help="keep and reuse the sources")


def find_problem(options: Options) -> str | None:
    needs_network = any(name in NETWORK_SECTIONS for name in options.sections)
    needed = [] if options.sections == ["data"] else list(options.builds().values())
    for program in needed + ([options.wansw] if needs_network else []):
        if not is_program(program):
            return f"{program} is not a program; run `cargo build --release --workspace`"
    if needs_network and os.geteuid() != 0:
        return "network namespaces need root; use sudo, or --only local"
    if options.part < 0.001 or options.runs < 1:
        return "--part must be at least 0.001 and --runs at least 1"
    if "data" in options.sections and not options.data:
        return "--only data needs --keep-data"
    return None


def absolute(text: str) -> Path:
    return Path(text).resolve()


def is_program(path: Path | None) -> bool:
    return path is not None and path.is_file() and os.access(path, os.X_OK)
