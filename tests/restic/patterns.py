#!/usr/bin/env python3
"""Checks that Farshore and restic select the same files, for seeded trees and pattern lists.

    tests/restic/patterns.py target/debug/farshore [--lists 500] [--start 0]

Each list is given to `backup`, and every other one to `restore` too. restic must be on the PATH.
"""

import argparse
import json
import os
import random
import shutil
import subprocess
import sys
import tempfile
import time
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1]))
from harness import runner

NAMES = ["a", "b", "ab", "A", "doc", "Doc", "x.txt", "y.TXT", "z.log", "é", "É.txt", "日本", "ж.log", "a b", "[x]", ".hid"]
WILDCARDS = ["*", "?", "??", "*.txt", "*.log", "?.*", "a*", "*b", "[a-c]", "[^a]", "[à-ÿ]*", "[A-F]*", "É*", ".*", r"\[x\]"]
LISTS_PER_TREE = 25


def grow(draw, directory, depth=0):
    directory.mkdir()
    for name in draw.sample(NAMES, draw.randint(3, 6)):
        if depth < 3 and draw.random() < 0.4:
            grow(draw, directory / name, depth + 1)
        else:
            (directory / name).write_text(name)


def pattern(draw, root, paths):
    """Part of a real path, with some names replaced by wildcards."""
    parts = list(draw.choice(paths).relative_to(root).parts)
    anchored = draw.random() < 0.3
    start = 0 if anchored else draw.randrange(len(parts))
    parts = parts[start : draw.randint(start + 1, len(parts))]
    parts = [draw.choice(WILDCARDS) if draw.random() < 0.35 else part for part in parts]
    if draw.random() < 0.25:
        parts.insert(draw.randint(0, len(parts)), "**")
    return (f"{root}/" if anchored else "") + "/".join(parts) + draw.choice(["", "", "", "/"])


def pattern_list(draw, root, paths):
    """restic 0.18 applies patterns to the backup's own paths too, and Farshore, like 0.19, does not.

    So no list matches the root or what is above it, which all have long names.
    """
    lines = []
    while len(lines) < 1 + draw.randrange(6):
        line = pattern(draw, root, paths)
        if any(part not in ("", "*", "**") for part in line.removeprefix(str(root)).split("/")):
            lines.append(("!" if lines and draw.random() < 0.45 else "") + line)
    return lines


def run(program, *arguments, codes=(0,)):
    return runner.run(*program, *arguments, codes=codes).stdout


def backed_up(program, root, flag, listing):
    lines = map(json.loads, run(program, "backup", root, "--dry-run", "--force", "--json", "-vv", flag, listing).splitlines())
    items = {line["item"] for line in lines if line["message_type"] == "verbose_status"}
    return {item for item in items if item and not item.endswith("/")}


def restored(program, root, flag, listing):
    target = listing.with_name("target")
    # Farshore ends with 1 when an include list matches nothing.
    run(program, "restore", f"latest:{root}", "--target", target, flag, listing, codes=(0, 1))
    files = {str(path.relative_to(target)) for path in target.rglob("*") if path.is_file()}
    shutil.rmtree(target, ignore_errors=True)
    return files


def agrees(programs, seed, root, listing):
    draw = random.Random(seed)
    lines = pattern_list(draw, root, sorted(root.rglob("*")))
    case = draw.choice(["", "", "i"])
    checks = [(backed_up, f"--{case}exclude-file", lines)]
    if seed % 2:
        below_root = [line.replace(str(root), "") for line in lines]
        checks.append((restored, f"--{case}{draw.choice(['include', 'exclude'])}-file", below_root))
    same = True
    for select, flag, patterns in checks:
        listing.write_text("\n".join(patterns) + "\n")
        ours, theirs = (select(program, root, flag, listing) for program in programs)
        if ours != theirs:
            same = False
            print(f"seed {seed}: {select.__name__} {flag} {patterns}")
            print(f"  only Farshore: {sorted(ours - theirs)[:5]}\n  only restic: {sorted(theirs - ours)[:5]}")
    return same


def compare(farshore, work, seeds):
    (work / "key").write_bytes(os.urandom(32))
    ours = [farshore, "--profile", work / "dev/profile.toml", "--repo", "patterns", "--key-file", work / "key"]
    theirs = ["restic", "--repo", work / "restic", "--insecure-no-password", "--no-cache"]
    programs = [ours, theirs]
    for program in programs:
        run(program, "init")
    agreed = 0
    for seed in seeds:
        root = work / f"tree-{seed // LISTS_PER_TREE}"
        if not root.exists():
            grow(random.Random(root.name), root)
            for program in programs:
                run(program, "backup", root)
        agreed += agrees(programs, seed, root, work / "list")
    return agreed


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("farshore", type=os.path.abspath)
    parser.add_argument("--lists", type=int, default=500)
    parser.add_argument("--start", type=int, default=0)
    args = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="restic-patterns-", suffix="-0") as name:
        work = Path(name)
        with subprocess.Popen([args.farshore, "dev", "--dir", work / "dev"], stdout=subprocess.DEVNULL) as dev:
            try:
                while not (work / "dev/cluster.json").exists() and dev.poll() is None:
                    time.sleep(0.1)
                agreed = compare(args.farshore, work, range(args.start, args.start + args.lists))
            finally:
                dev.terminate()
    print(f"{agreed} of {args.lists} lists select the same files as {run(['restic'], 'version').split(' compiled')[0]}")
    return agreed != args.lists


if __name__ == "__main__":
    sys.exit(main())
