#!/usr/bin/env python3
"""Runs farshore.exe against a cluster and buckets on Linux. It needs minio."""

import argparse
import contextlib
import json
import os
import re
import shutil
import signal
import socket
import subprocess
import tempfile
import time
from pathlib import Path

from hosts import Wine, Wsl

# isort: split
from harness.account import Account, running
from harness.runner import run, wait_for

CHECKOUT = Path(__file__).resolve().parents[2]
AWKWARD = [b"..\\x", b"a:b", b"CON", b"dot", b"dot.", b"README", b"readme", b"\xff", b"Dir/file", b"dir/file", b"aux/what?"]
QUIET = {"stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL}


def read_tree(root):
    """Windows has times in units of 100 ns."""
    return {path.relative_to(root): (path.is_file() and path.read_bytes(), path.stat().st_mtime_ns // 100) for path in root.rglob("*")}


def write(path, data):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(data)


def assert_same(one, other):
    differences = read_tree(one).items() ^ read_tree(other).items()
    assert not differences, [path for path, _ in differences]


@contextlib.contextmanager
def locked(windows, files):
    with windows.start(windows.tests, "--ignored", "--nocapture", "hold_locks") as holder:
        print(*map(windows.path, files), "", sep="\n", file=holder.stdin, flush=True)
        next(line for line in holder.stdout if "all are locked" in line)
        yield
        holder.communicate()


def join(stack, windows, linux):
    dev = linux.root / "dev"
    stack.enter_context(running([linux.program, "dev", "--dir", dev, "--grace", "1h"], env=linux.env, **QUIET))
    wait_for("the cluster runs", (dev / "cluster.json").exists)
    del linux.env["FARSHORE_PASSWORD"]
    linux.env |= dict(re.findall(r"^export (\w+)='?(.*?)'?$", (dev / "env").read_text(), re.MULTILINE))
    linux.run("init")
    with running([linux.program, "invite", "desk", "--listen=127.0.0.1:0"], env=linux.env, **linux.options) as invite:
        windows.run("join", next(line for line in invite.stdout if line.strip().startswith("farshore join ")).split()[-1])
        assert invite.wait() == 0
    linux.env["FARSHORE_REPOSITORY"] = "desk"
    secrets = windows.home / "AppData/Local/farshore/secrets"
    assert any(secrets.glob("*.key"))


def back_up(windows):
    source = windows.work / "Source"
    for name in ["client", "docs", "node"]:
        shutil.copytree(CHECKOUT / name, source / name)
    write(source / ("long " * 20 + "目录/") / ("x" * 200) / "😀 é.bin", os.urandom(9_000_000))
    write(source / "Notes.txt", b"notes")
    os.link(source / "Notes.txt", source / "linked.txt")
    (source / "empty").mkdir()
    # Newer times would be racy.
    time.sleep(3)
    first = windows.json("backup", "Source")
    with locked(windows, [path for path in source.rglob("*") if path.is_file() and path.name != "linked.txt"]):
        again = windows.json("backup", windows.path(source).lower().replace("\\", "/"))
    assert (again["files_new"], again["files_changed"], again["files_unmodified"]) == (0, 0, first["files_new"]), again
    print(f"{first['files_new']} files are saved, and the next backup reads none")
    assert "/Source/docs/install.md" in windows.run("ls", "latest", windows.path(source / "docs"))
    assert "/Source/docs/install.md" in windows.run("find", r"DOCS\Install.*")
    assert windows.run("dump", "latest", windows.path(source / "Notes.txt")) == "notes"
    windows.run("check", "--read-data")
    windows.run("key", "list")
    windows.run("forget", first["snapshot_id"])
    assert len(windows.json("snapshots")) == 1
    return again["snapshot_id"]


def select_files(windows):
    mail = windows.work / "Mail"
    for name in ["inbox.pst", "a.TMP", "Cache/x", "old/2020/x", "kept"]:
        write(mail / name, b"mail")
    patterns = ["-e", "*.tmp", "-e", windows.path(mail / "cache").upper(), "-e", r"OLD\20*"]
    share = windows.path(mail).replace("C:", r"\\localhost\c$")
    write(windows.work / "list.txt", (windows.path(mail) + "\\*.PST\r\n").encode("utf-16"))
    write(windows.work / "typed.txt", f'"%MAIL%\\kept"\n/C/{mail.relative_to(windows.drive)}/*.tmp\n'.encode())
    write(windows.work / "ansi.txt", "Müll".encode("cp1252"))
    assert "save it as UTF-8" in windows.run("backup", "Mail", "--exclude-file=ansi.txt", codes=(1,))
    assert "put wildcards into --files-from" in windows.run("backup", r"Mail\*.pst", codes=(1,))
    assert "before a closing quote" in windows.run("backup", "Mail", "-e", 'Cache" Source', codes=(1,))
    advice = re.search(r"machine; write (\S+)", windows.run("backup", "Mail", "-e", r"\Cache", "--dry-run"))[1]
    write(mail / "$RECYCLE.BIN/x", b"mail")
    write(windows.work / "bin.txt", b"$RECYCLE.BIN\r\n")
    assert windows.json("backup", "Mail", "-e", advice, "--exclude-file=bin.txt", "--dry-run")["total_files_processed"] == 4
    shutil.rmtree(mail / "$RECYCLE.BIN")
    lists = [(["--files-from=list.txt"], 1), (["--files-from=typed.txt"], 2), (["Mail", "--exclude-file=typed.txt"], 3)]
    for arguments, files in [(["Mail", *patterns], 2), ([share], 5), *lists]:
        saved = windows.json("backup", *arguments, env={"MAIL": windows.path(mail)})
        assert saved["total_files_processed"] == files, saved
        windows.run("forget", saved["snapshot_id"])
    with locked(windows, [mail / "inbox.pst"]):
        assert "inbox.pst: another program has locked it" in windows.run("backup", "Mail", codes=(3,))
    windows.run("forget", "latest")


def preview_restores(windows):
    write(windows.work / "Case/readme", b"saved")
    spec = windows.json("backup", "Case")["snapshot_id"] + ":" + windows.path(windows.work / "Case")
    write(windows.work / "other/README", b"other")
    for flags in [["--dry-run"], [], ["--dry-run"]]:
        assert "README: remove: it is kept" in windows.run("restore", spec, "--target=other", "--delete", *flags, codes=(1,))
        assert "on no drive or share" in windows.run("restore", spec, "--target=/", *flags, codes=(1,))
    assert (windows.work / "other/README").read_bytes() == b"other"
    assert r"go to C:\C" in windows.run("restore", "latest", "--target=C:\\", "--dry-run")
    windows.run("forget", "latest")


def rename_in_case(windows):
    write(windows.work / "Tax/return", b"old")
    old = windows.json("backup", "Tax", "--tag=tax")["snapshot_id"]
    (windows.work / "Tax").rename(windows.work / "TAX")
    write(windows.work / "TAX/return", b"new")
    new = windows.json("backup", "Tax", "--tag=tax")["snapshot_id"]
    shutil.rmtree(windows.work / "TAX")
    assert "Tax: renamed to Tax~" in windows.run("restore", "--all", "--tag=tax", "--target=/")
    assert (windows.work / "TAX/return").read_bytes() == b"new"
    windows.run("forget", old, new)


def mistype_jobs(windows):
    assert "does not exist" in windows.run("schedule", r"Mail\*.pst", "--no-timer", codes=(1,))
    write(windows.work / "oem.txt", "Müll".encode("cp437"))
    windows.run("schedule", "Mail", "--name=mail", "--no-timer", "--before=type oem.txt&& exit 5")
    said = windows.run("schedule", "run", "mail", codes=(1,))
    assert "hook failed: Müll" in said, said
    jobs = windows.home / "AppData/Local/farshore/agent.toml"
    jobs.write_text(jobs.read_text().replace("directory = 'C:", r"directory = '\\localhost\c$"))
    assert "cannot start in the share" in windows.run("schedule", "run", "mail", codes=(1,))
    task = windows.start(windows.program.with_name("farshorew.exe"), "agent", "run", "--config", windows.path(jobs), stderr=subprocess.STDOUT)
    next(line for line in task.stdout if "agent started" in line)
    windows.execute("taskkill.exe", "/f", "/im", "farshorew.exe", **QUIET)
    # An agent that outlived its task would keep the pipe open.
    task.communicate(timeout=60)
    windows.run("schedule", "remove", "mail")


def start_a_service(windows):
    """What a hook starts outlives the task."""
    write(windows.work / "service.bat", b":wait\r\nif not exist go goto wait\r\necho > alive\r\n")
    windows.run("schedule", "Mail", "--name=service", "--no-timer", "--before=start /b cmd /c service.bat&& exit 5")
    windows.execute(windows.program.with_name("farshorew.exe"), "schedule", "run", "service", codes=(1,), **QUIET)
    write(windows.work / "go", b"")
    wait_for("the service answers", (windows.work / "alive").exists)
    windows.run("schedule", "remove", "service")


def run_a_job(windows, linux):
    papers = windows.home / "My Papers"
    write(papers / "letter.txt", b"letter")
    hook = r'echo %FARSHORE_JOB%> "%USERPROFILE%\My Papers\hook.txt"'
    with windows.start(windows.program, "schedule", windows.path(papers), "--at=* * * * *", "--before", hook, "--keep-last=2") as saving:
        windows.play_scheduler()
        assert "passed a test start" in saving.stdout.read()
    wait_for("the task makes a backup", lambda: windows.play_scheduler() or "My Papers" in linux.run("snapshots") or time.sleep(5))
    assert (papers / "hook.txt").read_text().strip() == "my-papers"
    windows.run("schedule", "run", "my-papers")
    assert "Last backup" in windows.run("status")
    known = linux.run("agent", "status")
    assert ".id-" in known and "my-papers" not in known
    windows.run("schedule", "pause", "my-papers")
    papers.rename(windows.work / "lost")
    windows.run("restore", "--all", "--target=/")
    assert_same(papers, windows.work / "lost")
    windows.run("schedule", "remove", "my-papers")
    assert not windows.has_task()


def restore_without_a_region(windows, linux, snapshot, released):
    nodes = json.loads((linux.root / "dev/cluster.json").read_text())["nodes"]
    for node in nodes:
        if node["region"] == nodes[0]["region"]:
            os.kill(node["pid"], signal.SIGKILL)
    source = windows.work / "Source"
    windows.run("restore", f"{snapshot}:{windows.path(source)}", "--target", windows.path(windows.work / "back"), "--verify")
    assert_same(source, windows.work / "back")
    for number, program in enumerate([linux.program, *released]):
        linux.execute(program.resolve(), "restore", snapshot, f"--target=back{number}")
        back = linux.home / f"back{number}/C" / source.relative_to(windows.drive)
        assert_same(source, back)
        assert (back / "linked.txt").samefile(back / "Notes.txt")


def start_bucket(stack, directory):
    (directory / "data/backups").mkdir(parents=True)
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    settings = {"ROOT_USER": "anna", "ROOT_PASSWORD": "her-secret", "UPDATE": "off", "BROWSER": "off"}
    env = {f"MINIO_{name}": value for name, value in settings.items()} | {"HOME": directory, "PATH": os.environ["PATH"]}
    server = stack.enter_context(running(["minio", "server", f"--address=127.0.0.1:{port}", directory / "data"], env=env, **QUIET))
    run("curl", "-fs", "--noproxy", "*", "--retry", 9, "--retry-all-errors", f"http://127.0.0.1:{port}/minio/health/cluster")
    return server, f"s3://backups?endpoint=http://127.0.0.1:{port}"


def restore_from_stores(windows, linux, stores, lose_first):
    keys = {"AWS_ACCESS_KEY_ID": "anna", "AWS_SECRET_ACCESS_KEY": "her-secret", "FARSHORE_PASSWORD": "a test passphrase"}
    source = linux.home / "awkward"
    for name in AWKWARD:
        write(source / os.fsdecode(name), name)
    os.mkfifo(source / "pipe")
    with linux:
        linux.env |= keys
        linux.run("setup", *[f"{label}/x={store}" for label, store in zip("abc", stores, strict=True)])
        linux.shorten_linger()
        # A catalogue of this size goes through the storage engine, and into the cache.
        for number in range(12_000):
            write(linux.home / f"many/{number}/file", b"")
        linux.run("backup", "many")
        linux.run("backup", source)
    lose_first()
    flags = [f"--store={windows.path(store) if isinstance(store, Path) else store}" for store in stores]
    target = windows.work / linux.root.name / "back"
    said = windows.run(*flags, "restore", f"latest:{source}", "--target", windows.path(target), "--dry-run", env=keys, codes=(1,))
    assert "pipe: write: skipped" in said, said
    previewed = sorted(re.findall(".*renamed to.*", said))
    # An entry of the wrong type is replaced, although the snapshot has its name in two cases.
    write(target / "README/extra", b"")
    for _ in range(2):
        write(target / "extra", b"")
        said = windows.run(*flags, "restore", f"latest:{source}", "--target", windows.path(target), "--delete", "--overwrite=always", "--verify", env=keys, codes=(1,))
        assert said.count("renamed to") == 9 and "pipe: make special file: skipped" in said, said
        assert sorted(re.findall(".*renamed to.*", said)) == previewed, previewed
        assert sorted(path.read_bytes() for path in target.parent.rglob("*") if path.is_file()) == sorted(AWKWARD), said
    assert any(windows.home.glob("AppData/Local/cache/farshore/**/manifest"))
    assert windows.execute(windows.program, *flags, "dump", "latest", source / "a:b", env=keys).stdout == "a:b"


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("built", type=Path, help="cargo's directory with farshore.exe")
    parser.add_argument("linux", help="the program for Linux")
    parser.add_argument("released", type=Path, nargs="*", help="earlier releases, which must restore the snapshots")
    parser.add_argument("--wsl", action="store_true", help="use the real Windows, and its user's profile")
    args = parser.parse_args()
    with contextlib.ExitStack() as stack:
        root = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        windows = (Wsl if args.wsl else Wine)(stack, root)
        windows.install(args.built)
        windows.tests = max(args.built.resolve().rglob("windows-*.exe"), key=os.path.getmtime)
        print(windows.execute(windows.tests, *windows.test_filter).stdout)
        assert windows.run("mount", codes=(1,)) == "farshore: `farshore mount` is not available on Windows; run it on Linux\n"
        with contextlib.ExitStack() as cluster:
            linux = Account(args.linux, root / "operator")
            join(cluster, windows, linux)
            snapshot = back_up(windows)
            select_files(windows)
            preview_restores(windows)
            rename_in_case(windows)
            run_a_job(windows, linux)
            mistype_jobs(windows)
            start_a_service(windows)
            restore_without_a_region(windows, linux, snapshot, args.released)
        shutil.rmtree(windows.home / "AppData/Local/farshore")
        disks = [windows.work / f"disk{number}" for number in range(3)]
        restore_from_stores(windows, Account(args.linux, root / "disks"), disks, lambda: shutil.rmtree(disks[0]))
        servers, buckets = zip(*[start_bucket(stack, root / name) for name in "abc"], strict=True)
        restore_from_stores(windows, Account(args.linux, root / "buckets"), buckets, servers[0].kill)
    print("farshore.exe backs up and restores")


if __name__ == "__main__":
    main()
