#!/usr/bin/env python3
"""Measures which real changes make a backup warn of encryption.

    tests/ransomware/false_alarms.py FARSHORE

It downloads packages with pip, and needs git, cc, gzip, xz and openssl.
"""

import json
import os
import subprocess
import sys
import tempfile
import time
from pathlib import Path

FARSHORE = Path(sys.argv[1]).resolve()
REPO = Path(__file__).resolve().parents[2]
PIP = f"{sys.executable} -m pip --quiet --disable-pip-version-check"
INSTALL = f"{PIP} install --no-deps --only-binary=:all: --upgrade --root-user-action=ignore"
DOWNLOAD = f"{PIP} download --no-deps --only-binary=:all:"
OLD = "numpy==2.1.3 botocore==1.35.0 django==4.2 tzdata==2023.3 pillow==11.0.0"
NEW = "numpy==2.2.6 botocore==1.38.0 django==5.2 tzdata==2025.2 pillow==11.3.0"
DOCS = f"cp -r {REPO}/docs/one-machine ."
# scikit-image ships photographs as sample data.
PHOTOS = "mkdir photos && cp ../images/skimage/data/*.{jpg,png} photos"
ZSTD = f"cp -r $(ls -d {Path.home()}/.cargo/registry/src/*/zstd-sys-*/zstd/lib | tail -1)/* ."
BUILD = "cc -g -c common/*.c decompress/*.c && ar rcs zstd.a *.o"


def encrypt(which="cat", then='rm "$f"'):
    return f'for f in $(find . -type f | sort | {which}); do openssl aes-256-ctr -iter 1 -k x -in "$f" -out "$f.x"; {then}; done'


# A name, whether it should warn, the source, and the change.
CASES = [
    ("Upgrade of five Python packages", False, f"{INSTALL} -t . {OLD}", f"{INSTALL} -t . {NEW}"),
    ("New folder of photos", False, DOCS, PHOTOS),
    ("Documents deleted, photos added", False, DOCS, f"rm -r one-machine && {PHOTOS}"),
    ("Photos moved", False, PHOTOS, "mv photos album"),
    ("New folder of archives", False, DOCS, f"{DOWNLOAD} -d wheels {OLD}"),
    ("Archives replaced", False, f"{DOWNLOAD} {OLD}", f"rm *.whl && {DOWNLOAD} {NEW}"),
    ("Every file compressed with gzip or xz", False, DOCS, "gzip one-machine/[a-c]* && xz one-machine/*.md"),
    ("C source tree rebuilt", False, f"{ZSTD} && {BUILD}", BUILD.replace("-g", "-g -gz -O1")),
    ("Git checkout and repack", False, f"git -c init.defaultBranch=main clone -q {REPO} . && git checkout -q 00c9d9a", "git checkout -q 793b38a && git gc -q"),
    ("Encrypted files encrypted again", False, f"{DOCS} && {encrypt()}", encrypt()),
    ("Documents encrypted in place", True, DOCS, encrypt(then='mv "$f.x" "$f"')),
    ("A third of them encrypted and renamed", True, DOCS, encrypt("sed -n 1~3p")),
    ("Photos encrypted and renamed", True, PHOTOS, encrypt()),
    ("First 4 KiB of each file encrypted", True, ZSTD, encrypt(then='head -c 4096 "$f.x" 1<>"$f"; rm "$f.x"')),
]


def back_up_after(command, source):
    subprocess.run(["bash", "-ec", command], cwd=source, check=True)
    return json.loads(subprocess.check_output([FARSHORE, "backup", "--json", source], stderr=subprocess.DEVNULL).splitlines()[-1])


def measure():
    """Prints a row for each case, and returns the names of those with the wrong result."""
    subprocess.run([FARSHORE, "init", "--quiet"], check=True)
    subprocess.run(f"{INSTALL} -t images scikit-image==0.25.2", shell=True, check=True)
    print("| Change | Files before | New or changed | Warns |\n|---|---|---|---|")
    wrong = []
    for number, (name, should_warn, *commands) in enumerate(CASES):
        os.mkdir(str(number))
        before, after = (back_up_after(command, str(number)) for command in commands)
        changed, warns = after["files_new"] + after["files_changed"], after["looks_encrypted"]
        print(f"| {name} | {before['total_files_processed']:,} | {changed:,} | {'Yes' if warns else 'No'} |", flush=True)
        wrong += [name] if warns != should_warn else []
    return wrong


with tempfile.TemporaryDirectory() as work:
    os.chdir(work)
    os.environ.update(FARSHORE_PROFILE="shore/profile.toml", FARSHORE_REPOSITORY="main", FARSHORE_PASSWORD="test", FARSHORE_CACHE_DIR="cache")
    with subprocess.Popen([FARSHORE, "up", "--quiet", "--dir=shore", "a/x=./store"]) as up:
        try:
            while up.poll() is None and not Path("shore/cluster.json").exists():
                time.sleep(0.2)
            sys.exit(", ".join(measure()) or None)
        finally:
            up.terminate()
