#!/usr/bin/env python3
"""Has Debian's cron and systemd run a minutely job. tests/systemd/run starts this.

Each case has its own container, and all run at once, because they mostly wait for the next minute.
"""

import base64
import contextlib
import json
import re
import shlex
import shutil
import subprocess
import sys
import time
import traceback
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime
from pathlib import Path

from harness.runner import run, wait_for

LINK = "/usr/local/bin/farshore"
STORES = "home/nas=$HOME/nas office/server=$HOME/server desk/usb=$HOME/usb"
# Only the shell's PATH has dump-orders, and only the shell's directory has the files.
HOOK = "dump-orders orders >dumps/orders.sql; touch dumped"
SCHEDULE = f"farshore schedule dumps --name shop --at minutely --before '{HOOK}'"


def podman(*arguments, codes=(0,)):
    """Returns standard output, and standard error too if the command has failed."""
    done = run("podman", *arguments, codes=codes)
    return done.stdout + (done.stderr if done.returncode else "")


def write_script(path, text):
    path.write_text(f"#!/bin/sh\n{text}\n")
    path.chmod(0o755)


class Machine:
    """A container with one account. A subclass says what calls the jobs."""

    user, home = "me", "/home/me"

    def __init__(self, name, work):
        self.name, self.root, self.id = name, work / name, None
        self.shop = self.path(f"{self.home}/shop")

    def path(self, inside):
        return self.root / inside.lstrip("/")

    def say(self, text):
        print(f"{time.strftime('%T')} {self.name}: {text}", flush=True)

    def create(self, image, init, options=()):
        self.root.mkdir()
        subprocess.run(["tar", "-xf", image, "-C", self.root], check=True)
        options = ["--detach", "--name", self.name, "--network=none", "--cgroups=no-conmon", *options]
        self.id = podman("run", *options, "--rootfs", self.root, *init).strip()

    def as_root(self, script, codes=(0,)):
        return podman("exec", self.name, "sh", "-ec", script, codes=codes)

    def shell(self, script, codes=(0,)):
        """Logs in, runs the script in the shop's directory, and logs out."""
        profile = "export PATH=$HOME/tools:$PATH FARSHORE_PASSWORD=secret; set -e; cd shop"
        return podman("exec", self.name, "su", "--login", self.user, "--command", f"{profile}; {script}", codes=codes)

    def query(self, arguments):
        """Makes no login session, which would start the user's service manager."""
        account = ["--user", self.user, "--env", f"HOME={self.home}", "--env", "FARSHORE_PASSWORD=secret"]
        return podman("exec", *account, self.name, LINK, *arguments.split())

    def history(self):
        return json.loads(self.query("schedule history shop --json"))

    def timer_called(self):
        called = json.loads(self.query("status --json"))["timer_called"]
        return called and datetime.fromisoformat(called).timestamp()

    def runs_farshore(self):
        for process in Path("/proc").glob("[0-9]*"):
            with contextlib.suppress(OSError):
                if self.id in (process / "cgroup").read_text() and "farshore" in (process / "comm").read_text():
                    return True
        return False

    def wait_until_idle(self):
        """Afterwards, the timer has to start the cluster."""
        wait_for("every process ends", lambda: not self.runs_farshore())

    def reboot(self):
        podman("restart", "--time=60", self.name)
        self.wait_until_booted()

    def wait_until_booted(self):
        pass


class Cron(Machine):
    def boot(self, image):
        # The shell reaps orphans.
        self.create(image, ["bash", "-c", "trap exit TERM; cron -f & wait"])
        write_script(self.path("/usr/sbin/sendmail"), "cat >>/tmp/mail")

    def schedule(self):
        line = re.search(r"^ *(\*\S* \* \* \* \* .*)", self.shell(SCHEDULE), re.MULTILINE)[1]
        assert self.timer_called() is None, "a call is recorded before the crontab has the line"
        self.shell(f"printf '%s\\n' {shlex.quote(line)} | crontab -")
        self.say(f"the crontab has: {line}")

    def remove(self):
        assert not self.path("/tmp/mail").exists(), "cron has sent mail, although nothing failed"
        assert "crontab" in self.shell("farshore schedule remove shop")
        self.say("cron sent no mail; removing the last job says to remove the line")

    def logs(self):
        return self.as_root("cat /tmp/mail || true")


class SystemUnit(Machine):
    user, home = "root", "/root"
    systemctl, units = "systemctl", "/etc/systemd/system"
    obstacles = ("ExecStartPre=/bin/false", "NoExecPaths=/opt", "InaccessiblePaths=/opt", "InaccessiblePaths=/root/.config")

    def boot(self, image):
        # systemd needs the capability for a unit's mount namespace.
        self.create(image, ["/sbin/init"], ["--systemd=always", "--cap-add=SYS_ADMIN"])
        self.wait_until_booted()

    def wait_until_booted(self):
        wait_for("systemd starts", lambda: self.as_root("systemctl is-system-running || true").strip() in ("running", "degraded"))

    def schedule(self):
        drop_ins = f"{self.units}/farshore-jobs.service.d"
        for obstacle in self.obstacles:
            self.shell(f"mkdir -p {drop_ins}; printf '[Service]\\n{obstacle}\\n' >{drop_ins}/override.conf")
            refusal = self.shell(SCHEDULE, codes=(1,))
            assert "farshore-jobs.service" in refusal, refusal
            self.say(f"schedule fails with {obstacle}")
        self.shell(f"rm -r {drop_ins}; {SCHEDULE}")
        self.shell(f"{self.systemctl} is-active farshore-jobs.timer")

    def remove(self):
        self.shell("farshore schedule remove shop")
        left = self.shell(f"find {self.units} -name 'farshore*'; {self.systemctl} list-units --all --no-legend 'farshore*'")
        assert not left, left
        self.say("removing the last job removes the units")

    def logs(self):
        return self.as_root("journalctl --no-pager | grep -i farshore | tail -n 40")


class UserUnit(SystemUnit):
    user, home = "me", "/home/me"
    systemctl, units = "systemctl --user", "/home/me/.config/systemd/user"
    # A user's manager cannot make mount namespaces without PrivateUsers=.
    obstacles = ("ExecStartPre=/bin/false",)

    def schedule(self):
        super().schedule()
        assert self.as_root("loginctl show-user --property=Linger --value me").strip() == "yes"


def install(machine, program, version):
    directory = machine.path(f"/opt/farshore/{version}")
    directory.mkdir(parents=True)
    shutil.copy(program, directory / "farshore")
    machine.as_root(f"ln -sfn /opt/farshore/{version}/farshore {LINK}")


def set_up(machine):
    machine.as_root(f"useradd --create-home --shell /bin/bash me; su --login {machine.user} --command 'mkdir -p tools shop/dumps'")
    write_script(machine.path(f"{machine.home}/tools/dump-orders"), 'sed "s/^/INSERT /" "$1"')
    (machine.shop / "orders").write_text("nothing yet\n")
    machine.shell(f"farshore setup {STORES}")
    machine.shell("sed -i 's/^linger_seconds = .*/linger_seconds = 2/' ~/.local/share/farshore/cluster/on-demand.toml")
    # The cluster of `setup` has read the old value.
    machine.reboot()


def expect_run(machine, when):
    """Changes the orders, and waits until the timer has saved their dump."""
    last_call = machine.timer_called() or 0
    machine.wait_until_idle()
    since = int(time.time())
    (machine.shop / "orders").write_text(f"{when}\n")
    (machine.shop / "dumped").unlink(missing_ok=True)
    wait_for(f"the hook runs {when}", (machine.shop / "dumped").exists)
    machine.wait_until_idle()
    assert {run["result"] for run in machine.history()} == {"good"}, machine.history()
    assert machine.query(f"dump latest {machine.home}/shop/dumps/orders.sql") == f"INSERT {when}\n"
    called = machine.timer_called()
    assert last_call < called and since <= called <= time.time(), (last_call, since, called)
    machine.say(f"the timer saves a fresh dump {when}, and its call is recorded")


def expect_no_run(machine):
    machine.wait_until_idle()
    runs, due = machine.history(), (time.time() // 60 + 1) * 60
    time.sleep(due + 7 - time.time())
    wait_for("the timer calls", lambda: machine.timer_called() >= due)
    machine.wait_until_idle()
    assert machine.history() == runs, machine.history()
    machine.say("the timer calls after a reboot, and does not run the paused job")


def exercise(machine, program):
    install(machine, program, "v1")
    set_up(machine)
    machine.schedule()
    expect_run(machine, "at first")

    install(machine, program, "v2")
    machine.as_root("rm -r /opt/farshore/v1")
    expect_run(machine, "after an upgrade")

    machine.shell("farshore schedule pause shop")
    machine.wait_until_idle()
    machine.reboot()
    expect_no_run(machine)
    machine.shell("farshore schedule resume shop")
    expect_run(machine, "after resume")
    if isinstance(machine, SystemUnit):
        exercise_console(machine)
    machine.remove()


def exercise_console(machine):
    def ask(password):
        login = base64.b64encode(f"farshore:{password}".encode()).decode()
        request = f"GET / HTTP/1.0\r\nHost: localhost\r\nAuthorization: Basic {login}\r\n\r\n"
        script = 'exec 3<>/dev/tcp/127.0.0.1/8400 && printf %s "$0" >&3 && cat <&3'
        return podman("exec", machine.name, "bash", "-c", script, request, codes=(0, 1))

    old, new = (machine.shell("farshore ui --install").split()[-1] for _ in range(2))
    assert "401 Unauthorized" in ask(old)
    machine.reboot()
    wait_for("the console answers", lambda: "3 of 3 stores working" in ask(new))
    machine.shell("farshore ui --uninstall")
    assert "Connection refused" in ask(new)
    # systemd lists the unit until the cluster that it has started ends.
    machine.wait_until_idle()
    machine.say("the console's service answers after a reboot, until it is removed")


def passes(machine, image, program):
    machine.boot(image)
    try:
        exercise(machine, program)
    except (AssertionError, subprocess.TimeoutExpired):
        machine.say(f"FAILED\n{traceback.format_exc()}")
        machine.say(machine.logs() + machine.shell("farshore schedule log shop 2>&1 || true"))
        return False
    finally:
        podman("rm", "--force", "--time=0", machine.name)
    return True


def main(work, image, program, *names):
    cases = {"cron": Cron, "user": UserUnit, "system": SystemUnit}
    machines = [cases[name](name, Path(work)) for name in names or cases]
    with ThreadPoolExecutor(len(machines)) as pool:
        return 0 if all(pool.map(lambda machine: passes(machine, image, program), machines)) else 1


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
