#!/usr/bin/env python3
"""Moves objects between real servers with Farshore, and compares them with boto3.

    tests/buckets.py tests/buckets/garage target/buckets/python/bin/python tests/buckets/clouds.py FARSHORE

Garage is the S3 server. Each object goes from there to Azurite and to fake-gcs-server, and back. With
`--objects N`, it instead benchmarks backups of N small objects beside rclone.
"""

import argparse
import contextlib
import json
import os
import random
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import boto3
import botocore.config

BUCKET = "farshore"
HEADERS = {
    "ContentType": "text/x-test",
    "CacheControl": "max-age=60",
    "ContentDisposition": 'attachment; filename="a b"',
    "ContentLanguage": "de",
    "Metadata": {"colour": "dark blue"},
}
# The rest of each key after its prefix. Garage takes no key longer than about 480 bytes.
KEYS = ["", "/", "/a", "/a/", "/a/b", "/a//b", "/a.b", "//lead", "/.", "/..", "/x/../y", "/x/./y", "/%%self"]
KEYS += ["/ %2F+?#&<> ", "/tab\tand\nnewline", "/日本/🦀", "/" + "é" * 200]


def s3_client():
    config = botocore.config.Config(request_checksum_calculation="when_required")
    return boto3.client("s3", endpoint_url=os.environ["AWS_ENDPOINT_URL"], config=config)


def objects_below(s3, prefix):
    """The bytes and headers of each object, by the rest of its key."""
    found = {}
    for page in s3.get_paginator("list_objects_v2").paginate(Bucket=BUCKET, Prefix=prefix):
        for listed in page.get("Contents", []):
            got = s3.get_object(Bucket=BUCKET, Key=listed["Key"])
            found[listed["Key"].removeprefix(prefix)] = (got["Body"].read(), {name: got.get(name) for name in HEADERS})
    return found


@contextlib.contextmanager
def cluster(farshore, work):
    """Runs `farshore dev`, and sets the environment to use it."""
    with subprocess.Popen([farshore, "dev", "--dir", work / "dev"], stdout=subprocess.DEVNULL) as dev:
        try:
            while not (work / "dev/cluster.json").exists():
                assert dev.poll() is None
                time.sleep(0.1)
            os.environ.update(FARSHORE_PROFILE=str(work / "dev/profile.toml"), FARSHORE_PASSWORD="test")
            os.environ.update(FARSHORE_REPOSITORY="main", FARSHORE_CACHE_DIR=str(work / "cache"))
            run(farshore, "init")
            yield
        finally:
            dev.terminate()


def run(*command):
    """Returns the seconds and the peak memory in MiB of a command that must succeed, and its output."""
    began = time.monotonic()
    with subprocess.Popen(command, stdout=subprocess.PIPE) as process:
        output = process.stdout.read()
        _, status, usage = os.wait4(process.pid, 0)
    assert status == 0, command
    return time.monotonic() - began, usage.ru_maxrss >> 10, output


def round_trips(farshore, s3):
    for rest in KEYS:
        s3.put_object(Bucket=BUCKET, Key="source" + rest, Body=rest.encode(), **HEADERS)
    s3.put_object(Bucket=BUCKET, Key="source/large", Body=random.Random(1).randbytes(21 << 20), **HEADERS)
    wanted = objects_below(s3, "source")
    assert len(wanted) == len(KEYS) + 1
    run(farshore, "backup", "--tag", "source", f"s3://{BUCKET}/source")
    for scheme in ["s3", "az", "gs"]:
        # The stand-in for Google takes neither headers nor parts.
        flags = ["--exclude", "large"] if scheme == "gs" else ["--verify"]
        # Azure would rename these.
        flags += ["--exclude", "*."] if scheme == "az" else []
        away, back = f"{scheme}://{BUCKET}/{scheme}away", f"{scheme}back"
        restore = [farshore, "restore", "--tag", "source", f"latest:/s3/{BUCKET}/source", "--target", away]
        run(*restore, *flags)
        run(farshore, "backup", away)
        again = json.loads(run(farshore, "backup", "--json", away)[2].splitlines()[-1])
        assert again["files_new"] + again["files_changed"] + again["bytes_read"] == 0, again
        run(farshore, "restore", f"latest:/{scheme}/{BUCKET}/{scheme}away", "--target", f"s3://{BUCKET}/{back}")
        found = objects_below(s3, back)
        if scheme == "gs":
            assert {k: v[0] for k, v in found.items()} == {k: v[0] for k, v in wanted.items() if k != "/large"}
        else:
            kept = {key: value for key, value in wanted.items() if scheme != "az" or "./" not in key + "/"}
            assert found == kept, [key for key in kept | found if found.get(key) != kept.get(key)]
        # Deleting works on the odd keys too: all that stays is the one restored file and the prefix.
        emptied = [farshore, "restore", "--json", "--tag", "one", f"latest:/s3/{BUCKET}/one", "--target", away]
        s3.put_object(Bucket=BUCKET, Key="one/file", Body=b"")
        run(farshore, "backup", "--tag", "one", f"s3://{BUCKET}/one")
        deleted = json.loads(run(*emptied, "--delete", "--overwrite=always")[2].splitlines()[-1])["files_deleted"]
        left = json.loads(run(farshore, "backup", "--json", away)[2].splitlines()[-1])["total_files_processed"]
        assert (deleted, left) == (len(found) - 1, 2), (deleted, left)
        print(f"{scheme}: {len(found)} objects came back equal")


def benchmark(farshore, work, count):
    for number in range(count):
        file = work / f"many/{number % 300}/{number}"
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_bytes(random.Random(number).randbytes(2_000))
    remote = f":s3,provider=Other,env_auth=true,region=garage,endpoint='{os.environ['AWS_ENDPOINT_URL']}'"
    os.environ.pop("AWS_CA_BUNDLE", None)
    quickly = ["--transfers=32", "--no-check-dest", "--s3-no-head", "--s3-no-check-bucket"]
    run("rclone", "copy", "--quiet", *quickly, work / "many", f"{remote}:{BUCKET}/many")
    log, url = Path(os.environ["GARAGE_CONFIG_FILE"]).with_name("log"), f"s3://{BUCKET}/many"

    def measure(name, *command):
        before = log.stat().st_size
        seconds, memory, _ = run(*command)
        requests = sum(f" /{BUCKET}".encode() in line for line in log.read_bytes()[before:].splitlines())
        print(f"{name}: {seconds:.1f} s, {memory} MiB, {requests} requests", flush=True)

    measure("first backup", farshore, "backup", url)
    measure("unchanged backup", farshore, "backup", url)
    measure("rclone copy", "rclone", "copy", "--quiet", f"{remote}:{BUCKET}/many", work / "copy")
    run(farshore, "-r", "other", "init")
    measure("backup of the copy", farshore, "-r", "other", "backup", work / "copy")


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("farshore", type=Path)
    parser.add_argument("--objects", type=int)
    args = parser.parse_args()
    endpoint = os.environ["FARSHORE_TEST_BUCKETS"].split()[0].split("=")[1]
    os.environ.update(AWS_ENDPOINT_URL=endpoint, AWS_ALLOW_HTTP="true", GOOGLE_ALLOW_HTTP="true")
    with tempfile.TemporaryDirectory() as work, cluster(args.farshore, Path(work)):
        if args.objects:
            benchmark(args.farshore, Path(work), args.objects)
        else:
            round_trips(args.farshore, s3_client())


if __name__ == "__main__":
    sys.exit(main())
