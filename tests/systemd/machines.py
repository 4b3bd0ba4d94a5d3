#!/usr/bin/env python3
"""Sets up, breaks, recovers and upgrades clusters of machines. tests/systemd/run starts this.

machines.py WORK IMAGE FARSHORE RELEASED [CASE…], where RELEASED is the program of an earlier release.
"""

import json
import re
import shlex
import shutil
import subprocess
import sys
import traceback
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import object_stores
from harness.runner import wait_for
from hosts import GATEWAY, Network, say
from members import model, released_copies, sequences, worst_day
from mistakes import interrupted, outages, wrong_paths
from object_stores import KEYS, in_azure, in_s3

ODD_DIR = "/srv/it's \"far\" $(reboot) %i é"
NODES = "aws/eu=node://admin@a.example.org/srv/farshore gcp/eu=node://admin@b.example.org/srv/farshore"
NAS = shlex.quote(f"home/cellar=node://nas{ODD_DIR}")
MAIL = shlex.quote(f"mailto:ops@example.org?smtp=smtp://{GATEWAY}:2525&starttls=no")
SHEET = ".local/share/farshore/cluster/recovery-sheet.txt"
LISTING = "find srv/data -type f | sort | xargs sha256sum"


def back_up(clients, codes=(0,)):
    for client in clients:
        client.run("head -c 3M /dev/urandom >/srv/data/$(date +%s%N); farshore schedule run data", codes)


def seven_commands(laptop, clients, nodes=NODES):
    laptop.operate(f"farshore setup {nodes} {NAS} --notify {MAIL}")
    for client in clients:
        client.run("mkdir -m700 /srv/data; echo hello >/srv/data/index.html")
        laptop.operate(f"farshore invite {client.name} --ssh admin@{client.name}.example.org --sudo")
        laptop.operate(f"ssh admin@{client.name}.example.org sudo farshore schedule /srv/data --at daily --keep-daily 7")


def expect_refusals(laptop, a):
    """Each names its cause, and leaves no node and no program behind."""
    for machine, cause in [
        ("home/cellar=node://nas/etc", "is not empty"),
        ("home/cellar=node://nas/unmounted/farshore", "is the disk mounted?"),
        ("home/cellar=node://nas/srv/x?advertise=nas.example.org:9", "cannot be reached from"),
        ("home/cellar=node://admin@a.example.org/srv/second", "fail together"),
    ]:
        assert cause in laptop.operate(f"farshore setup {NODES} '{machine}'", codes=(1,))
    assert "add node a to aws/eu" in laptop.operate(f"farshore setup --dry-run {NODES} {NAS}")
    on_terminal = shlex.quote(f"farshore setup {NODES} {NAS}")
    asked = laptop.operate(f"printf 'what\\nn\\n' | TERM=dumb script -qec {on_terminal} /dev/null", codes=(130,))
    assert all(text in asked for text in ["Go on?", "Answer y or n", "nothing was changed"])
    wait_for("the copy is deleted", lambda: a.run("ls /usr/local/bin /srv | grep -c farshore || true").strip() == "0")


def expect_sound(laptop, clients):
    laptop.operate("farshore cluster status --wait 3m")
    for client in clients:
        laptop.operate(f"farshore -r {client.name} check --read-data")


def cluster(network, program, _):
    laptop, a, b, nas, *clients = network.boot("laptop", "a", "b", "nas", "web1", "web2", "web3")
    laptop.install(program)
    expect_refusals(laptop, a)
    seven_commands(laptop, clients)
    assert len(network.wait_for_mail("test")) == 3
    laptop.operate(f"farshore setup {NODES} {NAS}")
    assert "web3: data" in laptop.operate(f"cat {SHEET}")
    assert "unchanged" in laptop.operate(f"farshore setup {NODES} {NAS}")
    assert nas.run(f"stat -c %U {shlex.quote(ODD_DIR)}/identity").strip() == "farshore"
    back_up(clients)
    assert "Your data is safe" in laptop.operate("farshore status && farshore doctor")
    machines = json.loads(laptop.run("farshore status --json", user="admin"))["machines"]
    assert [m["machine"] for m in machines if m["state"] == "ok" and m["bytes"] > 3 << 20] == ["web1", "web2", "web3"]

    say("one site is destroyed")
    nas.destroy()
    back_up(clients)
    assert len(network.wait_for_mail("NODE_DOWN", "node nas")) == 1
    network.boot("nas2")
    replace = "farshore setup home/cellar=node://admin@nas2.example.org/srv/farshore --remove home/cellar"
    assert "voids the printed recovery sheet" in laptop.operate(replace)
    assert "unchanged" in laptop.operate(replace)
    expect_sound(laptop, clients)

    say("a client whose profile names only the lost node remembers the others, and can use a proxy")
    back_up(clients[:1])
    clients[0].run("sed -i '/[ab].example.org/d' .local/share/farshore/secrets/*-web1.toml; farshore snapshots")
    clients[0].run(f"FARSHORE_PROXY=http://{GATEWAY}:3128 farshore backup /srv/data/index.html")
    assert "nas2.example.org:7400" in network.tunnels
    recover(network, program, laptop, b, clients)


def recover(network, program, laptop, b, clients):
    say("the laptop and one site are lost")
    sheet = laptop.run(f"cat {SHEET}", user="admin")
    print(sheet)
    laptop.destroy()
    b.destroy()
    laptop, b2 = network.boot("laptop2", "b2")
    laptop.install(program)
    laptop.operate(re.search(r"farshore setup --recover(.*\\\n)*.*", sheet)[0])
    laptop.operate("farshore -r web2 restore latest --target back")
    assert laptop.run(f"cd back; {LISTING}", user="admin") == clients[1].run(f"cd /; {LISTING}")
    laptop.operate("farshore setup gcp/eu=node://admin@b2.example.org/srv/farshore --remove gcp/eu")
    back_up(clients)
    laptop.operate("farshore cluster renew --forget-old", codes=(1,))
    laptop.operate("farshore cluster renew && farshore cluster renew --forget-old")
    back_up(clients)
    expect_sound(laptop, clients)

    say("a client falls silent, and a certificate nears its end")
    clients[2].run("farshore schedule --name data --promised 30s; farshore schedule run data")
    clients[2].destroy()
    laptop.operate("farshore cluster renew --days 100", codes=(13,))
    network.wait_for_mail("RPO_MISSED", "web3")
    network.wait_for_mail("CERTIFICATE_EXPIRING")
    laptop.operate("farshore cluster offboard web3 && farshore cluster renew")
    assert "job web3" not in laptop.operate("farshore status")

    say("the quorum is lost")
    b2.destroy()
    next(host for host in network.hosts if host.name == "nas2").destroy()
    network.wait_for_mail("NO_QUORUM")


def team(network, program, _):
    """Two clouds' buckets and a NAS, with two operators."""
    laptop, second, a, b, nas, *clients = network.boot("laptop", "laptop2", "a", "b", "nas", "web1", "web2", "web3")
    for host in [laptop, second]:
        host.install(program)
        host.run("cat >keys", user="admin", stdin=KEYS)
    clouds = f"'aws/eu=node://admin@a.example.org/var/lib/farshore?{in_s3('a')}'"
    clouds += f" 'azure/eu=node://admin@b.example.org/var/lib/farshore?{in_azure('b')}'"
    seven_commands(laptop, clients, clouds)
    back_up(clients)
    status = laptop.operate("farshore status")
    assert "Your data is safe" in status and "unknown" not in status
    assert a.run("find /var/lib/farshore -name '*.shard'; journalctl | grep hush- || true") == ""
    assert "another user" in laptop.operate("farshore invite web1 --ssh admin@web1.example.org", codes=(1,))
    laptop.operate("farshore invite bob --operator --ssh admin@laptop2.example.org")
    second.operate("farshore invite late --ssh admin@nas.example.org --sudo")
    sheet = laptop.operate(f"farshore setup -q && cat {SHEET}")
    assert "client late" in sheet and "jump=admin@a.example.org" in sheet and "hush" not in sheet
    laptop.operate("farshore cluster offboard late")

    say("a client forgets its newest snapshot")
    back_up(clients[:1])
    clients[0].run("farshore forget latest")
    second.operate(re.search(r"farshore -r web1 undelete \w+", network.wait_for_mail("BACKUP_FORGOTTEN")[0])[0])

    say("the first operator's computer and one cloud are destroyed")
    laptop.destroy()
    b.destroy()
    shutil.rmtree(network.work / "azure")
    reader, _ = network.boot("nas2", "b2")
    reader.install(program)
    reader.run("cat >a.env", user="admin", stdin=KEYS)
    steps = sheet[sheet.index("  mkdir nas") : sheet.index("Without the program")]
    reader.operate(re.sub(r" +--store 'az:.*\n", "", steps).replace("-r main", "-r web2"))
    assert reader.run(f"cd restored; {LISTING}", user="admin") == clients[1].run(f"cd /; {LISTING}")
    second.operate(f"farshore setup 'gcp/eu=node://admin@b2.example.org/var/lib/farshore?{in_s3('b2')}' --remove azure/eu")
    second.operate("farshore setup --upgrade")
    assert "Only the new CA is trusted" in second.operate("farshore cluster offboard operator")
    back_up(clients)
    expect_sound(second, clients)

    say("a recovery misses a live machine, and then locks the other operator out of nothing")
    command = re.search(r"farshore setup --recover(.*\\\n)*.*", second.run(f"cat {SHEET}", user="admin"))[0]
    nas.run("systemctl stop ssh")
    assert "has not reached nas" in reader.operate(command, codes=(13,))
    nas.run("systemctl start ssh")
    reader.operate(f"{command} && farshore -r web3 restore --all --target back")
    assert reader.run(f"cd back; {LISTING}", user="admin") == clients[2].run(f"cd /; {LISTING}")
    second.operate("farshore setup --set timing.grace=2h")


def join(network, program, _):
    """Without SSH: bundles for the first nodes, and codes for a second disk, a witness and a client."""
    laptop, a, b, nas, nas2, web1 = hosts = network.boot("laptop", "a", "b", "nas", "nas2", "web1")
    for host in hosts:
        host.install(program)
    nodes = " ".join(f"--node {host.name}={host.name}/x={host.name}.example.org:7400" for host in [a, b, nas])
    laptop.operate(f"farshore cluster init --dir c {nodes}")
    for host in [a, b, nas, a]:
        bundle = laptop.run(f"cat c/bundles/{host.name}.json", user="admin")
        print(host.run("farshore node join --bundle - --store /srv/one", stdin=bundle), end="")
    env = "export FARSHORE_PROFILE=c/profile.toml FARSHORE_REPOSITORY=main"
    wait_for("the cluster forms", lambda: "3 of 3 nodes up" in laptop.run(f"{env}; farshore cluster status || true", user="admin"))
    laptop.operate(f"{env}; farshore init")
    for invite, guest, command in [
        ("invite --node a2=a/x=a.example.org:7401", a, "node join --store /srv/two"),
        ("invite --node w=w/x=nas2.example.org:7400", nas2, "node join --witness"),
        ("invite web1", web1, "join"),
    ]:
        with ThreadPoolExecutor() as pool:
            laptop.run("rm -f said; touch said", user="admin")
            invited = pool.submit(laptop.operate, f"{env}; farshore {invite} --advertise laptop.example.org:7499 >said")
            code = wait_for("a code", lambda: re.search(r" join (\S+/\S+)", laptop.run("cat said", user="admin")))[1]
            print(guest.run(f"farshore {command}", stdin=code), end="")
            invited.result()
    web1.run("farshore backup /etc/hostname")
    assert "5 of 5 nodes up" in laptop.operate(f"{env}; farshore cluster status")
    assert a.run("grep -h ^zone /etc/farshore/node.toml /etc/farshore/a2/node.toml").split("\n")[:2] == ['zone = "a"'] * 2

    say("a disk is lost, and `setup` gives its machine a new node")
    b.run("systemctl stop farshore-node; rm -r /srv/one/*")
    setup = "farshore setup --dir c b/x=node://admin@b.example.org/srv/one"
    assert "--remove b" in laptop.operate(setup, codes=(1,))
    laptop.operate(f"{setup} --remove b")
    expect_sound(laptop, [web1])


def grown(network, program, _):
    """A cluster over three directories gains two machines, and its new sheet restores without it."""
    laptop, _, _ = network.boot("laptop", "a", "b")
    laptop.install(program)
    laptop.operate("farshore setup usb/x=s1 nas/x=s2 disk/x=s3 && mkdir data && echo old >data/old && farshore backup -q data")
    assert "loopback only" in laptop.operate(f"farshore setup {NODES}", codes=(1,))
    laptop.run("systemd-run --uid=admin --unit=up farshore up --advertise laptop.example.org")
    wait_for("it runs", lambda: "is up" in laptop.run("journalctl --unit=up"))
    assert "voids the printed recovery sheet" in laptop.operate(f"farshore setup {NODES}")
    laptop.operate("head -c 3M /dev/urandom >data/new && farshore backup -q data && farshore status")
    sheet = laptop.operate(f"cat {SHEET}")
    laptop.run("systemctl stop up; rm -r ~admin/.local ~admin/.config")
    for copy in re.findall(r"mkdir .*", sheet):
        laptop.operate(copy)
    laptop.operate(re.search(r"farshore -r main restore(.*\\\n)*.*", sheet)[0])
    laptop.operate("diff -r data restored/home/admin/data")
    laptop.operate(re.search(r"farshore -r main setup --recover(.*\\\n)*.*", sheet)[0])
    laptop.operate("farshore check --read-data")


def upgrade(network, program, released):
    """From a cluster that the earlier release set up, under the backups of its client."""
    laptop, web1, *nodes = network.boot("laptop", "web1", "a", "b", "nas")
    laptop.install(released)
    laptop.operate(f"farshore setup {NODES} {NAS} && farshore invite web1 --ssh admin@web1.example.org")
    before = laptop.operate("farshore cluster status --wait 3m")
    laptop.install(program)
    assert "jump=" in laptop.operate(f"farshore setup && cat {SHEET}")

    loop = "mkdir data; until [ -e done ]; do head -c 2M /dev/urandom >data/file; farshore backup -q data; echo exit $?; done"
    with ThreadPoolExecutor() as pool:
        backups = pool.submit(web1.run, loop, user="admin")
        try:
            laptop.operate("farshore setup --upgrade")
        finally:
            web1.run("touch done", user="admin")
    codes = re.findall(r"^exit (\d+)", backups.result(), re.MULTILINE)
    say(f"{len(codes)} backups ran; {codes.count('14')} were degraded")
    assert len(codes) > 3 and set(codes) <= {"0", "14"}, backups.result()
    assert "feature level 13" in before and "feature level 13" not in laptop.operate("farshore cluster status --wait 3m")
    assert "unknown" not in laptop.operate("farshore -r web1 check --read-data && farshore status")
    assert web1.run("farshore --version", user="admin") == laptop.run("farshore --version")

    say("an upgrade stops at the first node that does not come back")
    for node in nodes:
        node.run("sed -i 's,^ExecStart=.*,ExecStart=/bin/false,' /etc/systemd/system/farshore-node.service; systemctl daemon-reload")
    assert "No further node was restarted" in laptop.operate("farshore setup --upgrade", codes=(1,))
    assert "2 of 3 nodes up" in laptop.operate("sleep 10; farshore cluster status || true")


def main(work, image, program, released, *names):
    network, failed = Network(Path(work), image), []
    object_stores.start(network.work)
    cases = [cluster, team, wrong_paths, interrupted, outages, join, grown, upgrade]
    cases += [sequences, released_copies, worst_day, model]
    for case in [case for case in cases if not names or case.__name__ in names]:
        try:
            case(network, program, released)
        except (AssertionError, subprocess.TimeoutExpired):
            say(f"FAILED\n{traceback.format_exc()}" + "".join(host.logs() for host in network.hosts))
            failed.append(case.__name__)
        finally:
            network.clear()
    say(f"failed: {failed}" if failed else "all cases pass")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
