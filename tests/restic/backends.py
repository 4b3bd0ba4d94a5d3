#!/usr/bin/env python3
"""Imports from restic repositories on S3, SFTP and REST servers, all on this host.

    tests/buckets/garage tests/restic/backends.py target/debug/farshore

restic and rclone must be on the PATH.
"""

import json
import os
import random
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time
from contextlib import contextmanager
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1]))
from contracts import START_S
from restic.imports import compare, fails, main, restic, skips

# A restic that logs the packs that it downloads.
COUNTING = """#!/bin/sh
case "$*" in *"cat pack"*) echo "$*" >>"$0.calls" ;; esac
exec {restic} "$@"
"""


def rclone(*arguments):
    subprocess.run(["rclone", "--quiet", *arguments], check=True)


def install_program(run, name, script):
    """Puts a script first on Farshore's PATH."""
    path = Path(tempfile.mkdtemp(dir=run.home)) / name
    path.write_text(script)
    path.chmod(0o755)
    run.env["PATH"] = f"{path.parent}:{run.env['PATH']}"
    return path


@contextmanager
def rest_server(directory):
    with socket.socket() as free:
        free.bind(("127.0.0.1", 0))
        host, port = free.getsockname()
    with subprocess.Popen(["rclone", "--quiet", "serve", "restic", "--cache-objects=false", "--addr", f"{host}:{port}", directory]) as server:
        try:
            for _ in range(START_S * 10):
                with socket.socket() as client:
                    if client.connect_ex((host, port)) == 0:
                        break
                time.sleep(0.1)
            yield f"rest:http://{host}:{port}/"
        finally:
            server.terminate()


def fill(home):
    """Makes three snapshots of a growing file. Returns a pack that only the last one needs."""
    (home / "data").mkdir()
    restic("init")
    for number in range(3):
        before = set(home.glob("restic/data/*/*"))
        with (home / "data/log").open("ab") as log:
            log.write(random.Random(number).randbytes(6 << 20))
        restic("backup", "--pack-size", "4", "--time", f"202{number}-01-01 12:00:00", home / "data")
    return max(set(home.glob("restic/data/*/*")) - before, key=lambda pack: pack.stat().st_size)


def imports(run, name, store, pack, repository):
    """Imports a copy of the repository in rclone's `store`, first without one pack."""
    counting = install_program(run, "restic", COUNTING.format(restic=shutil.which("restic")))
    run.env.update(FARSHORE_REPOSITORY=name, RESTIC_CACHE_DIR=str(run.home / f"cache-{name}"))
    run("init")
    rclone("copy", run.home / "restic", store, "--exclude", pack.name)
    assert skips(run, "is missing", "--from-repo", repository)["imported"] == 2
    calls = counting.with_suffix(".calls").read_text().splitlines()
    assert len(calls) == len(set(calls)), calls
    rclone("copy", run.home / "restic", store)
    run("import restic", "--from-repo", repository)
    for theirs, ours in zip(json.loads(restic("snapshots", "--json")), run("snapshots")[0], strict=True):
        compare(run, theirs, ours)
    print(f"{name}: {len(calls)} downloads of {len(set(calls))} packs; resumed, and 3 snapshots restore as in restic")


def shows_retries(run, name, repository):
    command, start = [run.program, "import", "restic", "--json", "--from-repo", repository], time.monotonic()
    with subprocess.Popen(command, env=run.env, stderr=subprocess.PIPE, text=True, start_new_session=True) as process:
        deadline = threading.Timer(START_S, process.kill)
        deadline.start()
        line = process.stderr.readline()
        deadline.cancel()
        os.killpg(process.pid, signal.SIGKILL)
    assert line and "retrying" in json.loads(line)["message"], line
    print(f"{name}, after {time.monotonic() - start:.1f} s: {json.loads(line)['message']}")


def exercise(run):
    bucket, endpoint = os.environ["FARSHORE_TEST_BUCKETS"].split()[0].removeprefix("s3://").split("=")
    os.environ.update(
        RCLONE_CONFIG=os.devnull,
        RCLONE_S3_PROVIDER="Other",
        RCLONE_S3_ENDPOINT=endpoint,
        RCLONE_S3_REGION=os.environ["AWS_REGION"],
        RCLONE_S3_ACCESS_KEY_ID=os.environ["AWS_ACCESS_KEY_ID"],
        RCLONE_S3_SECRET_ACCESS_KEY=os.environ["AWS_SECRET_ACCESS_KEY"],
    )
    run.env["AWS_DEFAULT_REGION"] = os.environ["AWS_REGION"]
    pack, sftp, rest = fill(run.home), run.home / "sftp", run.home / "rest"
    imports(run, "s3", f":s3:{bucket}/restic", pack, f"s3:{endpoint}/{bucket}/restic")
    fails(run, "does not exist", "--from-repo", f"s3:{endpoint}/absent")
    shows_retries(run, "invalid bucket name", f"s3:{endpoint}/no_such!")
    install_program(run, "ssh", f"#!/bin/sh\nexec rclone --quiet serve sftp --stdio {sftp}\n")
    imports(run, "sftp", sftp, pack, "sftp:127.0.0.1:/")
    with rest_server(rest) as url:
        imports(run, "rest", rest, pack, url)
    shows_retries(run, "stopped server", url)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1], exercise) if len(sys.argv) == 2 else __doc__)
