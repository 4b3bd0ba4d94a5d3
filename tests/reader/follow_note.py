"""Follows a store's note word for word, without the program: 1 GiB in 50,000 files, with a store gone."""

import os
import random
import shutil
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from home import PASSPHRASE, Home, assert_same, describe

FILES = 50_000
BYTES = 1 << 30
MEMORY_MIB_MAX = 500


def fill(source):
    """Half of the bytes are in four large files. Every other small file compresses."""
    dice = random.Random(1)
    for number in range(FILES - 4):
        path = source / str(number // 200) / str(number)
        path.parent.mkdir(parents=True, exist_ok=True)
        size = dice.randrange(BYTES // FILES)
        path.write_bytes(dice.randbytes(size) if number % 2 else dice.randbytes(size // 2).hex().encode())
    for number in range(4):
        (source / f"large{number}").write_bytes(dice.randbytes(BYTES // 8))


def commands(note, stores):
    """The note's commands for the reader, with a store for each STORE."""
    for line in note.partition("Without Farshore")[2].splitlines():
        if line.startswith("  "):
            line = line.replace("STORE/", f"{stores[0]}/")
            for store in stores:
                line = line.replace("STORE", str(store), 1)
            yield line.strip()


def measure(command, work):
    """Returns the output, the seconds, and the peak of memory in MiB."""
    env = os.environ | {"PATH": "/usr/bin:/bin", "FARSHORE_PASSWORD": PASSPHRASE}
    assert not shutil.which("farshore", path=env["PATH"])
    print("$", command, flush=True)
    began = time.monotonic()
    # A child would inherit this process's peak.
    timed = ["time", "--format=%M", f"--output={work}/peak", "sh", "-c", command]
    printed = subprocess.run(timed, cwd=work, env=env, check=True, stdout=subprocess.PIPE, text=True).stdout
    return printed, time.monotonic() - began, int((work / "peak").read_text()) / 1024


def main():
    with tempfile.TemporaryDirectory() as name:
        work = Path(name)
        source = work / "source"
        fill(source)
        home = Home(sys.argv[1], work / "home", work / "stores")
        home.set_up()
        home.run("backup", source)
        home.wait_until_stopped()
        sheet = (home.cluster / "recovery-sheet.txt").read_text()
        shutil.rmtree(home.path)
        shutil.rmtree(home.stores[0])

        note = (home.stores[1] / "FARSHORE-README.txt").read_text()
        checksum, *steps = [measure(command, work) for command in commands(note, home.stores[1:])]
        assert checksum[0].split()[0] in sheet
        assert_same(describe(source), work / "restored" / source.relative_to("/"))
        _, seconds, memory = steps[-1]
        size = sum(path.stat().st_size for path in source.rglob("*") if path.is_file())
        print(f"{size / 1e6:.0f} MB in {seconds:.1f} s: {size / 1e6 / seconds:.0f} MB/s, {memory:.0f} MiB")
        assert memory < MEMORY_MIB_MAX


if __name__ == "__main__":
    main()
