"""The cases of machines.py in which the operator errs, or a machine half fails."""

import itertools
import json
import re
import time

from harness.runner import wait_for
from hosts import ip, number, say
from object_stores import KEYS, in_s3

# Kills its caller before that hears the answer to the request whose name and number are in ~/cut.
CUTTING_SSH = r"""#!/bin/bash
case "$*" in *"exec "*" remote'") ;; *) exec /usr/bin/ssh "$@" ;; esac
coproc /usr/bin/ssh "$@"
read -r line <&"${COPROC[0]}" && echo "$line"
while read -r request; do
  echo "$request" >&"${COPROC[1]}"
  echo "${request%%:*}" | tr -d '{"' >>~/requests
  read -r line <&"${COPROC[0]}"
  [ "$(grep -c -x -F "$(head -1 ~/cut)" ~/requests)" != "$(tail -1 ~/cut)" ] || { kill -9 $PPID; exit; }
  echo "$line"
done
"""


def node(name, rest="/srv/farshore"):
    return f"'{name}/x=node://admin@{name}.example.org{rest}'"


def expect_only(laptop, hosts, directory="farshore"):
    """The cluster is healthy, and each machine has one node and nothing else of Farshore."""
    assert f"{len(hosts)} of {len(hosts)} nodes up" in laptop.operate("farshore cluster status --wait 3m >out; head -3 out")
    for host in hosts:
        found = host.run("ls /srv /usr/local/bin; ls /etc/farshore /etc/systemd/system | grep -e given-up -e @ || true").split()
        assert found == ["/srv:", directory, "/usr/local/bin:", "farshore"], found


def break_start(host):
    host.run("mkdir -p /run/systemd/system/farshore-node.service.d")
    host.run("cat >/run/systemd/system/farshore-node.service.d/z.conf", stdin="[Service]\nInaccessiblePaths=-/srv/wrong\n")


def wrong_paths(network, program, _):
    laptop, a, b, nas, b2 = network.boot("laptop", "a", "b", "nas", "b2")
    laptop.install(program)
    laptop.run("cat >keys; sed s/hush/typo/ keys >wrong", user="admin", stdin=KEYS)
    a.run("chmod 750 ~admin; mkdir /mnt/data; echo 'tmpfs /mnt/data tmpfs noauto 0 0' >>/etc/fstab")
    others = f"{node('b')} {node('nas')}"
    for first, cause in [
        (node("a").replace("admin", "root"), "login as the user admin"),
        (node("a", "/home/admin/farshore"), "may not enter /home/admin"),
        (node("a", "/mnt/data/farshore"), "is not mounted"),
        (node("a", f"/srv/farshore?{in_s3('paths', 'wrong')}"), "SignatureDoesNotMatch"),
    ]:
        assert cause in laptop.operate(f"farshore setup {first} {others}", codes=(1,))

    say("a path that no check can refuse, on the first machine, on a later one, and in a running cluster")
    for host in [a, nas, b2]:
        break_start(host)
    first = node("a", f"/srv/farshore?{in_s3('paths')}")
    assert "Permission denied" in laptop.operate(f"farshore setup {node('a', '/srv/wrong')} {others}", codes=(1,))
    laptop.operate(f"farshore setup {first} {node('b')} {node('nas', '/srv/wrong')}", codes=(1,))
    laptop.operate("farshore setup --remove nas && test ! -e .local/share/farshore/cluster")
    laptop.operate(f"farshore setup {first} {node('b')} {node('nas', '/srv/wrong')}", codes=(1,))
    laptop.operate(f"farshore setup {first} {others}")
    laptop.operate(f"farshore setup {node('b2', '/srv/wrong')}", codes=(1,))
    laptop.operate("farshore setup --remove b2")
    assert b2.run("ls /srv; ls /etc | grep farshore || true") == ""
    expect_only(laptop, [a, b, nas])
    change_options(laptop, [a, b, nas])


def change_options(laptop, hosts):
    a, b, _ = hosts
    laptop.operate("farshore backup -q .bashrc; echo AWS_REGION=us-east-1 >>keys")
    for rest, cause in [("role=witness", "--remove a"), ("credentials=wrong", "Signature"), ("advertise=10.77.0.1", "cannot be reached")]:
        assert cause in laptop.operate(f"farshore setup {node('a', f'/srv/farshore?{rest}')}", codes=(1,))
    change = f"farshore setup {node('a', '/srv/farshore?credentials=keys')} {node('b', '/srv/farshore?port=7500&http=0.0.0.0:9100&capacity=9G')}"
    laptop.operate(change)
    assert "Plan" not in laptop.operate(change)
    a.run("grep REGION /etc/farshore/node.env && bash -c ': </dev/tcp/b.example.org/9100'")
    for moved, offset in [([b], 100), (hosts, 200)]:
        say(f"{len(moved)} of the machines get a new address")
        for host in moved:
            ip("-4 addr flush dev eth0", host.pid)
            ip(f"addr add 10.77.0.{number(host.name) + offset}/24 dev eth0", host.pid)
        laptop.operate("farshore setup " + " ".join(f"{h.name}/x=node://admin@10.77.0.{number(h.name) + offset}/srv/farshore" for h in moved))
        expect_only(laptop, hosts)
    assert "10.77.0.213:7500" in laptop.operate("farshore check --read-data && farshore cluster nodes")


def interrupted(network, program, _):
    """Kills `setup` after each of its requests. Each attempt starts from what the one before has left."""
    laptop, a, b, nas = network.boot("laptop", "a", "b", "nas")
    laptop.install(program)
    laptop.run("cat >/usr/local/bin/ssh; chmod +x /usr/local/bin/ssh", stdin=CUTTING_SSH)
    laptop.run("cat >keys", user="admin", stdin=KEYS)

    def attempt(machines, request, count):
        laptop.run("cat >cut; : >requests", user="admin", stdin=f"{request}\n{count}\n")
        say(f"killed after {request} number {count}")
        laptop.operate(f"farshore setup -q {machines}; exit $?", codes=(137,))

    steps = ["Inspect", "CheckDataDir", "Listen", "Dial", "MakeKey", "InstallProgram", "Install"]
    founding = f"{node('a', '/srv/farshore?' + in_s3('cut'))} {node('b')}"
    cuts = [("CheckBucket", 1), *itertools.product(steps, [1]), ("Start", 1), ("Install", 2), ("Discard", 1), ("Start", 2)]
    for request, count in [*cuts, ("Discard", 2), ("SaveRoster", 1)]:
        attempt(founding, request, count)
    laptop.operate(f": >cut; farshore setup {founding} && farshore backup -q .bashrc")
    for request in [*steps, "Discard", "Start", "SaveRoster", "Update"]:
        attempt(node("nas"), request, 1)
    changed = node("nas", "/srv/farshore?http=0.0.0.0:9100")
    attempt(changed, "Update", 1)
    laptop.operate(f": >cut; farshore setup {changed} && farshore check --read-data")
    a.run("bash -c ': </dev/tcp/nas.example.org/9100'")
    expect_only(laptop, [a, b, nas])


def outages(network, program, _):
    laptop, a, b, nas = network.boot("laptop", "a", "b", "nas")
    laptop.install(program)
    b.run("mkdir /mnt/real /mnt/data; mount -t tmpfs -o size=400M tmpfs /mnt/real; echo '/mnt/real /mnt/data none bind 0 0' >>/etc/fstab")
    b.run("systemctl daemon-reload; mount /mnt/data")
    laptop.operate(f"farshore setup {node('a')} {node('b', '/mnt/data/farshore')} {node('nas')} && farshore backup -q .bashrc")

    def sent():
        return sum(int(re.search(r"eth0:(?:\s+(\d+)){9}", host.run("cat /proc/net/dev"))[1]) for host in [a, b, nas])

    time.sleep(20)
    before = sent()
    time.sleep(90)
    say(f"three idle nodes send {(sent() - before) / 90 * 30 * 86400 / 1e9:.1f} GB a month")

    def expect(cause):
        def found():
            laptop.run("date >now; FARSHORE_PASSWORD=secret farshore backup -q now", codes=(0, 14), user="admin")
            status = json.loads(laptop.run("farshore status --json 2>/dev/null", user="admin"))
            return [problem for problem in status["problems"] if cause in problem["text"]]

        say(problem := wait_for(cause, found)[0])
        assert "start the node" not in problem["next"]

    def expect_back():
        wait_for("all are up", lambda: "3 of 3 nodes up" in laptop.run("farshore cluster status || true", user="admin"))

    b.run("cat /dev/zero >/mnt/data/other || true")
    expect("is full")
    b.run("rm /mnt/data/other")
    expect_back()
    b.run("systemctl stop mnt-data.mount")
    expect("not mounted")
    laptop.operate("ssh b.example.org sudo mount /mnt/data; farshore setup")
    expect_back()
    for rule, cause in [("dport", "its own connections"), ("sport", "takes no connections")]:
        ip(f"rule add iif lo ipproto tcp {rule} 7400 blackhole", nas.pid)
        expect(cause)
        ip(f"rule del iif lo ipproto tcp {rule} 7400 blackhole", nas.pid)
        expect_back()
