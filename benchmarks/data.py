"""The source trees. Each is generated from a fixed seed, on first use."""

import random
import shutil
import string
import time
from collections.abc import Callable
from pathlib import Path

from beside_restic import apart, dense, mixed, tiny
from wan import say, tree

from .options import Options

# Farshore reads a file again if it changed within two seconds of the previous scan.
RACY_S = 2.5
AGED_DIRECTORIES, AGED_FILES_PER_DIRECTORY, AGED_NAME_LENGTH = 3_000, 50, 200


def long_names(root: Path, part: float) -> None:
    """150,000 empty files with long random names: a repository of nothing but trees."""
    dice, alphabet = random.Random(5), string.ascii_letters + string.digits
    for number in range(int(AGED_DIRECTORIES * part)):
        directory = root / f"{number:04}"
        directory.mkdir(parents=True)
        for _ in range(AGED_FILES_PER_DIRECTORY):
            (directory / "".join(dice.choices(alphabet, k=AGED_NAME_LENGTH))).touch()


def single(root: Path, part: float) -> None:
    """One incompressible file of 2 GiB."""
    dice = random.Random(6)
    root.mkdir(parents=True)
    with (root / "file").open("wb") as file:
        for _ in range(int(2048 * part)):
            file.write(dice.randbytes(1 << 20))


GENERATORS: dict[str, Callable[[Path, float], object]] = {
    "mixed": lambda root, part: mixed(root, 2 * part),
    "tiny": tiny,
    "dense": dense,
    "single": single,
    "cold": lambda root, part: tiny(root, part / 100),
    "slow-source": lambda root, part: tiny(root, part / 50),
    "aged": long_names,
    "distant": lambda root, part: tiny(root, part / 2),
    "link": lambda root, part: tree(root, int(1024 * part), 6),
}


def source(options: Options, name: str) -> Path:
    root = options.data / (name if options.part == 1 else f"{name}-{options.part:g}")
    if not root.exists():
        generate(name, root, options.part)
    return root


def generate(name: str, root: Path, part: float) -> None:
    """Renames the tree into place at the end, so that an interrupted one is never reused."""
    say(f"generating {root}")
    partial = root.with_name(f"{root.name}.partial")
    shutil.rmtree(partial, ignore_errors=True)
    # In another process: a child's peak memory starts at its parent's, so this one must stay small.
    apart(lambda: GENERATORS[name](partial, part))
    partial.rename(root)
    time.sleep(RACY_S)


def generate_all(options: Options) -> None:
    for name in GENERATORS:
        source(options, name)
