"""The cases of `backup --qmp` and `backup --image nbd…`."""

import json
import signal
import subprocess

from harness.account import running
from harness.runner import wait_for

from .machine import DISK, SIZE, assert_incremental
from .peers import GuestAgent
from .qemu import CHUNK, KIB, connect, nbd_url, tool
from .user import disks, finish


def case_unusable_bitmaps(user, vm):
    vm.back_up()
    for verb, reason in [("remove", "no bitmap"), ("disable", "disabled")]:
        vm.qmp(f"block-dirty-bitmap-{verb}", **vm.bitmap())
        vm.write(DISK, 2 * CHUNK)
        vm.expect_full(reason)
    vm.stop()
    vm.start()
    vm.write(DISK, 3 * CHUNK)
    vm.kill()
    vm.start()
    vm.expect_full("inconsistent")
    vm.stop()
    vm.start()
    vm.expect_incremental()
    user.run("forget", vm.snapshot)
    vm.expect_full("no bitmap")


def case_resizes(_, vm):
    vm.back_up()
    vm.resize(DISK, SIZE - CHUNK - 512, SIZE)
    vm.expect_full("clean has changed")
    vm.resize(DISK, SIZE + 512)
    vm.expect_full("size")
    vm.expect_incremental()


def case_internal_snapshot(_, vm):
    """No bitmap would record a revert, so backups rely on QEMU to refuse it."""
    vm.qmp("blockdev-snapshot-internal-sync", device=DISK, name="old")
    vm.write(DISK, 2 * CHUNK)
    vm.back_up()
    vm.stop()
    revert = ["qemu-img", "snapshot", "-a", "old", vm.dir / DISK]
    assert b"dirty bitmaps" in subprocess.run(revert, capture_output=True, check=False).stderr
    vm.start()
    vm.expect_incremental()


def case_force(_, vm):
    vm.back_up()
    vm.write(DISK, 2 * CHUNK)
    vm.qmp("block-dirty-bitmap-clear", **vm.bitmap())
    vm.write(DISK, CHUNK)
    report = vm.back_up("--force")
    assert report["missed"] == [{"offset": 2 * CHUNK, "length": CHUNK}], report
    assert report["bytes_read"] == SIZE - CHUNK, report


def case_check_chunk(_, vm):
    vm.back_up()
    vm.write(DISK, 0, SIZE)
    vm.qmp("block-dirty-bitmap-clear", **vm.bitmap())
    vm.expect_full("clean has changed")


def case_interruptions(user, vm):
    vm.back_up()
    before = user.snapshots()
    vm.write(DISK, CHUNK)
    with vm.held_backup() as (backup, relay):
        vm.qmp("job-cancel", id=vm.qmp.ids("query-jobs")[0])
        wait_for("the job ends", lambda: all(job["status"] == "concluded" for job in vm.qmp("query-jobs")))
        relay.released.set()
        finish(backup, 1)
    vm.assert_clean()
    for number in [signal.SIGINT, signal.SIGTERM]:
        with vm.held_backup() as (backup, _):
            backup.send_signal(number)
            finish(backup, 130)
        assert not vm.qmp.leftovers()
    with vm.held_backup() as (backup, _):
        vm.write(DISK, 2 * CHUNK)
        backup.kill()
    assert vm.qmp.leftovers() and user.snapshots() == before
    assert_incremental(vm.back_up(), dirty_chunks=2)


def case_own_nbd_server(user, vm):
    scratch = vm.dir / "scratch"
    scratch.mkdir()
    command = ["backup", "--qmp", vm.qmp_socket, "--scratch-dir", scratch]
    assert "--nbd-socket" in user.run(*command, codes=[1])
    vm.write(DISK, 0, CHUNK, period=CHUNK)
    vm.qmp("nbd-server-stop")
    with user.start(*command, "--limit-upload", "16K") as backup:
        wait_for("the view is exported", lambda: vm.qmp("query-block-exports") or backup.poll() is not None)
        backup.kill()
        finish(backup, -signal.SIGKILL)
    summary = user.json(*command)
    vm.assert_clean()
    assert not list(scratch.iterdir())
    vm.start_nbd()
    user.verify(summary["snapshot_id"], {DISK: vm.url(DISK)})


def case_choice_of_disks(user, vm):
    vm.qmp("blockdev-add", driver="null-co", node_name="cdrom", size=CHUNK, read_only=True)
    assert list(disks(user.json("backup", *vm.flags))) == [DISK]
    vm.qmp("blockdev-add", driver="null-co", node_name="swap", size=CHUNK)
    assert list(disks(user.json("backup", *vm.flags, "--disk", DISK))) == [DISK]
    assert "absent" in user.run("backup", *vm.flags, "--disk", "absent", codes=[1])
    vm.assert_clean()


def case_freeze(user, vm):
    """The snapshot has what the freeze flushed, and nothing that follows the thaw."""
    references = {}

    def flush():
        vm.write(DISK, CHUNK)
        references[DISK] = vm.copy(DISK)

    with GuestAgent(vm.dir / "qga", freeze=flush, thaw=lambda: vm.write(DISK, CHUNK)) as agent:
        summary = user.json("backup", *vm.flags, "--guest-agent", agent.path)
    assert references and agent.state == "thawed"
    user.verify(summary["snapshot_id"], references)


def case_kill_while_frozen(user, vm):
    with GuestAgent(vm.dir / "qga") as agent:
        agent.hooks["freeze"] = agent.hold
        with user.start("backup", *vm.flags, "--guest-agent", agent.path) as backup:
            agent.wait_until_holding(backup)
            backup.kill()
        agent.released.set()
        wait_for("the watchdog thaws the guest", lambda: agent.state == "thawed")
        vm.back_up("--guest-agent", agent.path)


def case_broken_guest_agent(_, vm):
    failure = {"error": {"class": "GenericError", "desc": "failed to freeze /srv"}}
    with GuestAgent(vm.dir / "qga", freeze=lambda: failure) as agent:
        vm.back_up("--guest-agent", agent.path, code=3)
        assert agent.state == "thawed"
        agent.hooks["sync"] = agent.hold
        vm.back_up("--guest-agent", agent.path, code=3)


def case_named_bitmap(user, vm):
    image, path = vm.dir / DISK, vm.dir / "qemu-nbd"

    def back_up():
        with running(["qemu-nbd", "-rt", "-f", "qcow2", "-x", "disk", "-B", "daily", "-k", path, image]) as server:
            connect(path, server).close()
            summary = user.json("backup", "--image", nbd_url(path, "disk"), "--bitmap", "daily")
            user.verify(summary["snapshot_id"], {"disk": nbd_url(path, "disk")})
        tool("qemu-img", "bitmap", "--clear", image, "daily")
        return summary["snapshot_id"], disks(summary)["disk"]

    vm.stop()
    tool("qemu-img", "bitmap", "--add", image, "daily")
    assert back_up()[1]["full_read_reason"]
    tool("qemu-io", "-c", f"write {CHUNK} {KIB}", image)
    snapshot, report = back_up()
    assert_incremental(report)
    user.run("forget", snapshot)
    assert back_up()[1]["full_read_reason"]


def case_put_only_key(user, vm):
    user.run("key", "add", "--put-only", "--new-key-file", vm.dir / "key")
    vm.back_up("--key-file", vm.dir / "key")
    vm.expect_incremental("--key-file", vm.dir / "key")


def case_scheduled_job(user, vm):
    config, before = vm.dir / "agent.toml", set(user.snapshots())
    config.write_text(f"""
        profile = "{user.cluster_dir}/profile.toml"
        repository = "main"
        key_file = "{user.root}/key"
        state = "{vm.dir}/state"
        [[job]]
        name = "vm"
        flags = {json.dumps(vm.flags, default=str)}
        schedule = "daily"
        keep = ["--keep-last", "1"]
    """)
    user.run("agent", "run", "--config", config, "--check")
    user.run("schedule", "run", "vm", "--config", config)
    (first,) = set(user.snapshots()) ^ before
    vm.write(DISK, CHUNK)
    user.run("schedule", "run", "vm", "--config", config)
    (second,) = set(user.snapshots()) ^ before
    assert second != first
    user.verify(second, {DISK: vm.url(DISK)})


def case_patches(user, vm):
    """A patched chunk that the bitmap calls clean keeps its sources, and can be patched again."""
    vm.back_up()
    for night, chunk in enumerate([1, 2, 1]):
        earlier = vm.snapshot
        vm.write(DISK, chunk * CHUNK + night * 64 * KIB, 4 * KIB)
        assert_incremental(vm.back_up())
        summary = user.json("snapshots", vm.snapshot)[0]["summary"]
        assert summary["data_added"] < 16 * KIB, summary
        user.run("forget", "--purge", "--prune", earlier)
    user.verify(vm.snapshot, {DISK: vm.url(DISK)})
