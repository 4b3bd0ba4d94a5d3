#!/usr/bin/env python3
"""One conformance run against each real server, on loopback.

    tests/buckets.py tests/buckets/garage target/buckets/python/bin/python tests/buckets/stores.py FARSHORE [SERVER...]

The two wrappers start Azurite and Garage. This starts MinIO, SeaweedFS, and rclone's SFTP and WebDAV
servers. Each server holds two of a cluster's three stores. If LOCK_TESTS is set, it is a command that is run
instead, against two buckets with Object Lock.
"""

import contextlib
import json
import os
import random
import shutil
import signal
import socket
import stat
import subprocess
import sys
import tempfile
from pathlib import Path

import boto3
import botocore.config
import botocore.exceptions

sys.path.append(str(Path(__file__).resolve().parents[1]))
from buckets import ACCOUNT, BUCKET, KEY, free_port
from clouds import HEADERS, KEYS, objects_below
from harness.runner import run, wait_for

FARSHORE = Path(sys.argv[1]).resolve()
ID, SECRET = os.environ["AWS_ACCESS_KEY_ID"], os.environ["AWS_SECRET_ACCESS_KEY"]
GARAGE = os.environ["FARSHORE_TEST_BUCKETS"].split()[0].split("=")[1]
START_DIR, START_ENV = Path.cwd(), dict(os.environ)
# The keys that a server on a file system can hold side by side.
FILE_KEYS = ["/a/b", "/a.b", "/%%self", "/ %2F+?#&<> x", "/日本/🦀", "/" + "é" * 100]


def farshore(*args, codes=(0,)):
    return run(FARSHORE, *args, codes=codes, timeout=None)


def spawn(stack, *command, **variables):
    process = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=LOG, env=os.environ | variables)
    stack.callback(process.wait)
    stack.callback(process.kill)
    return process


def listens(port):
    with socket.socket() as client:
        return client.connect_ex(("127.0.0.1", port)) == 0


def s3_client(endpoint):
    config = botocore.config.Config(request_checksum_calculation="when_required")
    return boto3.client("s3", endpoint_url=endpoint, region_name="garage", config=config)


def with_bucket(port):
    """Creates the bucket once the server takes writes, and returns a template of its URLs."""
    s3 = s3_client(f"http://127.0.0.1:{port}")

    def takes_writes():
        with contextlib.suppress(botocore.exceptions.ClientError):
            s3.create_bucket(Bucket=BUCKET)
        with contextlib.suppress(botocore.exceptions.ClientError):
            return s3.put_object(Bucket=BUCKET, Key="ready", Body=b"ready")

    wait_for("the server starts", lambda: listens(port) and takes_writes())
    return f"s3:http://127.0.0.1:{port}/{BUCKET}/{{}}"


def garage(_stack):
    return f"s3://{BUCKET}/{{}}?endpoint={GARAGE}", KEYS


def minio(stack):
    port = free_port()
    settings = {"ROOT_USER": ID, "ROOT_PASSWORD": SECRET, "SITE_REGION": "garage", "UPDATE": "off", "BROWSER": "off"}
    variables = {f"MINIO_{name}": value for name, value in settings.items()}
    spawn(stack, "minio", "server", "--certs-dir=certs", f"--address=127.0.0.1:{port}", "server", **variables)
    return with_bucket(port), FILE_KEYS


def seaweedfs(stack):
    names = [f"{part}.port{kind}" for part in ["master", "volume", "filer", "s3"] for kind in ["", ".grpc"]]
    ports = {name: free_port() for name in names}
    flags = ["-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-master.telemetry=false", "-s3.port.iceberg=0"]
    flags += ["-master.volumeSizeLimitMB=256", "-volume.max=30", *(f"-{name}={port}" for name, port in ports.items())]
    spawn(stack, "weed", "server", "-dir=server", "-s3", *flags)
    return with_bucket(ports["s3.port"]), FILE_KEYS


def azurite(_stack):
    Path("azure.env").write_text(f"AZURE_STORAGE_ACCOUNT_KEY={KEY}\n")
    options = f"endpoint={os.environ['AZURITE_BLOB_STORAGE_URL']}/{ACCOUNT}&account={ACCOUNT}&credentials=azure.env"
    return f"az://{BUCKET}/{{}}?{options}", [key for key in KEYS if "./" not in key + "/"]


def rclone(stack, kind):
    port = free_port()
    password = subprocess.check_output(["rclone", "obscure", "test"], text=True).strip()
    where = f"host = 127.0.0.1\nport = {port}" if kind == "sftp" else f"url = http://127.0.0.1:{port}"
    Path("rclone.conf").write_text(f"[box]\ntype = {kind}\n{where}\nuser = test\npass = {password}\n")
    spawn(stack, "rclone", "serve", kind, f"--addr=127.0.0.1:{port}", "--user=test", "--pass=test", "server")
    wait_for("the server starts", lambda: listens(port))
    return "rclone:box:{}", []


SERVERS = {server.__name__: server for server in [garage, minio, seaweedfs, azurite]}
SERVERS |= {kind: lambda stack, kind=kind: rclone(stack, kind) for kind in ["sftp", "webdav"]}


def restores(*flags):
    shutil.rmtree("back", ignore_errors=True)
    farshore(*flags, "restore", "--tag=files", f"latest:{Path('tree').resolve()}", "--target=back")
    subprocess.run(["diff", "-r", "tree", "back"], check=True)


def copy_objects(name, url, keys):
    """Takes objects from Garage to the server and back, and compares them with another client."""
    s3, home = s3_client(GARAGE), garage(None)[0]
    source, back, away = f"{name}-source", f"{name}-back", url.format("away")
    headers = HEADERS | {"Metadata": {"a_b": "dark blue", "a2": "2"}}
    for rest in keys:
        s3.put_object(Bucket=BUCKET, Key=source + rest, Body=rest.encode(), **headers)
    s3.put_object(Bucket=BUCKET, Key=f"{source}/large", Body=random.Random(1).randbytes(11 << 20), **headers)
    s3.put_object(Bucket=BUCKET, Key=f"{source}/bare.txt", Body=b"no headers")
    for origin, target in [(home.format(source), away), (away, home.format(back))]:
        farshore("backup", origin)
        farshore("restore", f"latest:{origin}", "--target", target, "--verify")
    wanted, found = objects_below(s3, source), objects_below(s3, back)
    # Servers give it a content type.
    assert wanted.pop("/bare.txt")[0] == found.pop("/bare.txt")[0]
    assert found == wanted, [key for key in wanted | found if found.get(key) != wanted.get(key)]


def node_pids():
    return [node["pid"] for node in json.loads(Path("shore/cluster.json").read_text())["nodes"] if node["pid"]]


def processes():
    """The id, parent and group of each living process."""
    listed = subprocess.check_output(["ps", "-eo", "stat=,pid=,ppid=,pgid="], text=True).splitlines()
    return [tuple(map(int, line.split()[1:])) for line in listed if not line.startswith("Z")]


def rclone_pids():
    nodes = node_pids()
    return [pid for pid, parent, _ in processes() if parent in nodes]


def conform(stack, name):
    url, keys = SERVERS[name](stack)
    a, b = url.format("a"), url.format("b")
    up = spawn(stack, FARSHORE, "up", "--dir=shore", f"a/x={a}", f"b/x={b}", "c/x=./c")
    wait_for("the cluster starts", lambda: up.poll() is not None or Path("shore/cluster.json").exists())
    farshore("init")
    for number, size in enumerate([0, 100, 9 << 20]):
        Path(f"tree/{number}").write_bytes(random.Random(number).randbytes(size))
    farshore("backup", "--tag=files", "tree")
    if keys:
        copy_objects(name, url, keys)
    else:
        sockets = Path("tmp").glob("*/socket")
        assert [stat.S_IMODE(path.parent.stat().st_mode) for path in sockets] == [0o700] * 2
        for pid in rclone_pids():
            os.kill(pid, signal.SIGKILL)
    farshore("check", "--read-data")

    Path("c").rename("lost")
    restores()
    Path("tree/later").write_text("while a store is lost")
    farshore("backup", "--tag=files", "tree", codes=[14])
    children, nodes = rclone_pids(), node_pids()
    assert len(children) == (0 if keys else 2)
    for pid in {*nodes, up.pid}:
        os.kill(pid, signal.SIGKILL)
    wait_for("rclone ends with its node", lambda: all(group not in children for _, _, group in processes()))
    restores("--store", a, "--store", b)
    wait_for("rclone leaves no files", lambda: not list(Path("tmp").glob("farshore-*")))


def test_locks(stack, name):
    endpoint = SERVERS[name](stack)[0].removeprefix("s3:").split(f"/{BUCKET}/")[0]
    for bucket in ["locked0", "locked1"]:
        s3_client(endpoint).create_bucket(Bucket=bucket, ObjectLockEnabledForBucket=True)
    subprocess.run(os.environ["LOCK_TESTS"], shell=True, check=True, cwd=START_DIR, env=START_ENV | {"FARSHORE_TEST_LOCKING": endpoint})


def main():
    # Farshore must find the region of Garage and MinIO by itself.
    del os.environ["AWS_REGION"]
    for name in sys.argv[2:] or SERVERS:
        with tempfile.TemporaryDirectory(dir="/tmp", ignore_cleanup_errors=True) as work, contextlib.ExitStack() as stack:
            os.chdir(work)
            for folder in ["server", "tree", "tmp"]:
                Path(folder).mkdir()
            os.environ.update(HOME=work, TMPDIR=f"{work}/tmp", RCLONE_CONFIG=f"{work}/rclone.conf")
            os.environ.update(FARSHORE_PROFILE="shore/profile.toml", FARSHORE_REPOSITORY="main", FARSHORE_PASSWORD="test")
            (test_locks if "LOCK_TESTS" in os.environ else conform)(stack, name)
        print(f"{name} conforms", flush=True)


with tempfile.TemporaryFile("a+") as LOG:
    try:
        main()
    except BaseException:
        LOG.seek(0)
        print(LOG.read()[-2000:], file=sys.stderr)
        raise
