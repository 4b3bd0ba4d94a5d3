"""The cases of machines.py in which members come and go: a seeded model, and the sequences that once failed it.

After each command that exits with 0, every admitted client can back up or was named, and no removed operator or
forgotten CA is accepted. FARSHORE_MEMBERS_SEEDS=FIRST,COUNT chooses the seeds.
"""

import base64
import itertools
import os
import random
import re
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from harness.runner import wait_for
from hosts import say

DIR = ".local/share/farshore/cluster"
DOCS = Path(__file__).resolve().parents[2] / "docs/cluster"
MACHINES = ["a", "b", "nas", "b2", "nas2", "web3"]
ANY = range(256)
STEPS = 14


class Team:
    """Two operators, three nodes, and clients on the hosts web1 and web2."""

    def __init__(self, network, program, *flags):
        self.hosts = {host.name: host for host in network.boot("laptop", "laptop2", "web1", "web2", *MACHINES)}
        self.ann, self.bob = self.hosts["laptop"], self.hosts["laptop2"]
        self.install(program)
        self.numbers = itertools.count()
        # The name of each client by its host and user, and those that an operator was warned of.
        self.clients, self.named = {}, set()
        # Profiles that a new CA has superseded, and those that must be refused.
        self.stolen, self.refused = [], []
        self.nodes = {name: self.new_node(name) for name in MACHINES[:3]}
        self.do(self.ann, f"setup {' '.join([*self.nodes.values(), *flags])}")
        self.appoint(self.ann)

    def install(self, program):
        for host in [self.ann, self.bob]:
            host.run("rm -f /usr/local/bin/farshore")
            host.install(program)
        self.program = program

    def new_node(self, machine):
        number = next(self.numbers)
        return f"p{number}/x=node://admin@{machine}.example.org/srv/n{number}"

    def run(self, laptop, command, prefix=""):
        said = laptop.operate(f"{prefix}farshore {command}; echo exit $?", ANY)
        for line in re.findall(r".*(?:lock|none of the nodes).*", said):
            self.named |= {place for place, name in self.clients.items() if re.search(rf"\b{name}\b", line)}
        return int(re.findall(r"^exit (\d+)", said, re.MULTILINE)[-1]), said

    def do(self, laptop, command, codes=(0,), then=lambda: None):
        named = set(self.named)
        code, said = self.run(laptop, command)
        assert code in codes, said
        if code == 0:
            then()
            self.check()
        elif code == 1:
            self.named = named
        return said

    def check(self):
        for (host, user), name in self.clients.items():
            if (host, user) not in self.named:
                say(f"{name} on {host} backs up")
                self.hosts[host].run("rm -rf .cache; farshore backup -q /etc/hostname", (0, 14), user)
        for profile in self.refused:
            endpoints = [f"{machine}.example.org:7400" for machine in self.nodes]
            profile = re.sub(r"endpoints = \[.*?\]", f"endpoints = {endpoints}", profile, flags=re.DOTALL)
            profile = re.sub(r'ca_cert = """.*?"""', lambda _: self.trusted_by_a_node(), profile, flags=re.DOTALL)
            said = self.ann.run("cat >/tmp/p; timeout 20 farshore --profile /tmp/p cluster clients; echo exit $?", stdin=profile)
            assert "exit 0" not in said, f"a removed operator or a forgotten CA is accepted: {said}"

    def trusted_by_a_node(self):
        trusted = self.hosts[next(iter(self.nodes))].run("cat /etc/farshore/ca.pem /etc/farshore/*/ca.pem 2>/dev/null || true")
        return f'ca_cert = """\n{trusted}"""'

    def other(self, laptop):
        return self.bob if laptop is self.ann else self.ann

    def admit(self, host, user, name):
        self.clients[host, user] = name
        self.named.discard((host, user))

    def invite(self, laptop, name, host, flags="", codes=(0,)):
        command = f"invite {name} --ssh admin@{host}.example.org --sudo {flags}"
        return self.do(laptop, command, codes, lambda: self.admit(host, "root", name))

    def invite_by_code(self, laptop, codes=(0,)):
        guest = self.hosts["web2"]
        guest.run("mkdir -p .local/bin", user="admin")
        (guest.root / "home/admin/.local/bin/farshore").write_bytes(Path(self.program).read_bytes())
        guest.run("chmod 755 ~admin/.local/bin/farshore")
        laptop.run("rm -f said; touch said", user="admin")
        command = f"invite coded --advertise {laptop.name}.example.org:7499 >said"
        with ThreadPoolExecutor() as pool:
            invited = pool.submit(self.do, laptop, command, codes)
            code = wait_for("a code", lambda: invited.done() or re.search(r" join (\S+/\S+)", laptop.run("cat said", user="admin")))
            if code is not True:
                guest.run("farshore join", user="admin", stdin=code[1])
            if "exit 0" in invited.result():
                self.admit("web2", "admin", "coded")

    def appoint(self, laptop, codes=(0,)):
        name = f"op{next(self.numbers)}"
        self.do(laptop, f"invite {name} --operator --ssh admin@{self.other(laptop).name}.example.org", codes)

    def offboard(self, laptop, codes=(0,)):
        profile = self.other(laptop).run(f"cat {DIR}/profile.toml", ANY, "admin")
        if pem := re.search(r'\ncert = """\n-.*?\n(.*?)-', profile, re.DOTALL):
            der = base64.b64decode(pem[1])
            subject = re.search(rb"\x0c(.)client ", der, re.DOTALL)
            name = der[subject.end() :][: subject[1][0] - len("client ")].decode()
            self.do(laptop, f"cluster offboard {name}", codes, lambda: self.refused.append(profile))

    def lose(self, laptop, codes=(0,)):
        """A thief has its directory, and its owner recovers on a new one."""
        profile = laptop.run(f"cat {DIR}/profile.toml; rm -rf .local .config .cache", ANY, "admin")
        command = f"setup --recover {' '.join(self.nodes.values())}"
        return self.do(laptop, command, codes, lambda: self.stolen.extend([profile] if "cert =" in profile else []))

    def forget(self, laptop, flags="", codes=(0,)):
        self.do(laptop, f"cluster renew {flags}", ANY)
        return self.do(laptop, f"cluster renew --forget-old {flags}", codes, lambda: self.refused.extend(self.stolen))

    def replace(self, laptop, count, codes=(0,)):
        old = list(self.nodes)[:count]
        new = {name: self.new_node(name) for name in [name for name in MACHINES if name not in self.nodes][:count]}
        removals = [f"--remove {self.nodes[name].split('=')[0]}" for name in old]

        def note():
            self.nodes = {name: node for name, node in self.nodes.items() if name not in old} | new

        return self.do(laptop, f"setup {' '.join([*new.values(), *removals])}", codes, note)

    def second_cluster(self, *own):
        """Its operator is root of the first laptop, and it shares the machines of two nodes."""
        number = next(self.numbers)
        shared = [*list(self.nodes)[1:], *own]
        nodes = [f"'q{name}/x=node://admin@{name}.example.org/srv/o{number}?port={7500 + number}'" for name in shared]
        self.ann.run(f"FARSHORE_PASSWORD=other farshore setup --dir other{number} {' '.join(nodes)}")
        return f"farshore setup --dir other{number}"

    def race(self):
        """Both operators invite at once. One may be told to repeat it."""
        with ThreadPoolExecutor() as pool:
            commands = [(self.ann, "web1"), (self.bob, "web2")]
            results = list(pool.map(lambda one: self.run(one[0], f"invite {one[1]} --ssh admin@{one[1]}.example.org --sudo"), commands))
        for (_, name), (code, _) in zip(commands, results, strict=True):
            if code == 0:
                self.admit(name, "root", name)
        self.check()
        return results


def draw(team, dice):
    laptop = dice.choice([team.ann, team.bob])
    name, host = (dice.choice(["web1", "web2"]) for _ in range(2))
    commands = ["cluster renew --authority", "cluster renew", "cluster renew --forget-old", "setup"]
    dice.choice(
        [
            lambda: team.invite(laptop, name, host, dice.choice(["", "--replace"]), ANY),
            lambda: team.invite_by_code(laptop, ANY),
            lambda: team.appoint(laptop, ANY),
            lambda: team.offboard(laptop, ANY),
            lambda: team.do(laptop, "cluster renew --authority", ANY),
            lambda: team.forget(laptop, dice.choice(["", "--accept-lockout"]), ANY),
            lambda: team.forget(laptop, "--accept-lockout", ANY),
            lambda: team.replace(laptop, dice.choice([1, 3]), ANY),
            lambda: team.lose(laptop),
            lambda: laptop.operate(f"if [ -d old ]; then rm -rf {DIR}; mv old {DIR}; else cp -a {DIR} old; fi", ANY),
            lambda: team.run(laptop, dice.choice(commands), f"timeout -s KILL {dice.uniform(0.5, 5):.1f} "),
            team.race,
            team.second_cluster,
        ]
    )()


def model(network, program, _):
    first, count = map(int, os.environ.get("FARSHORE_MEMBERS_SEEDS", f"{random.randrange(1 << 32)},2").split(","))
    for seed in range(first, first + count):
        say(f"FARSHORE_MEMBERS_SEEDS={seed},1")
        team = Team(network, program)
        team.invite(team.ann, "web1", "web1")
        team.ann.operate(f"cp -a {DIR} old")
        dice = random.Random(seed)
        for _ in range(STEPS):
            draw(team, dice)
        # Whatever has happened, SSH is enough to regain the cluster, and to lock everybody else out.
        team.lose(team.ann)
        team.forget(team.ann, "--accept-lockout")
        network.clear()


def sequences(network, program, _):
    team = Team(network, program)
    ann, bob = team.ann, team.bob
    say("of two operators at once, each wins or is told")
    for laptop, name, (code, said) in zip([ann, bob], ["web1", "web2"], team.race(), strict=True):
        if code != 0:
            assert "another operator" in said
            team.invite(laptop, name, name)
    team.invite_by_code(ann)

    say("a name belongs to one machine")
    assert "--replace" in team.invite(bob, "web1", "web2", codes=(1,))
    team.hosts["web1"].run("farshore schedule /etc/hostname --no-timer; farshore schedule run")
    team.hosts["web1"].run("rm -r .local .config /usr/local/bin/farshore")
    assert "schedule recover" in team.invite(bob, "web1", "web1")

    said = team.do(ann, "invite web1 --ssh admin@web1.example.org", codes=(1,))
    assert "another user of that machine has the jobs" in said
    assert "another user of web2" in team.do(ann, "invite web2 --ssh admin@web2.example.org")
    team.invite(ann, "web2", "web2")
    team.invite_by_code(ann)
    second = re.search(r"op\d+", team.do(ann, "cluster clients"))[0]
    assert "--replace" in team.do(ann, f"invite {second} --operator --ssh admin@web3.example.org", codes=(1,))

    say("either operator can go on with a rotation")
    team.do(ann, "cluster renew --authority")
    assert "lock" not in team.do(ann, f"invite {second} --operator --ssh admin@laptop2.example.org")
    team.invite_by_code(ann)
    team.do(bob, "cluster renew")
    assert "lock out operator" in team.do(bob, "cluster renew --forget-old", codes=(1,))
    team.do(ann, "cluster renew")
    team.do(bob, "cluster renew --forget-old")

    say("a machine is in two clusters, and a laptop is stolen")
    other = team.second_cluster("b2")
    team.lose(ann)
    ann.run(f"FARSHORE_PASSWORD=other {other}")
    assert "not known to be the newest" in team.forget(bob, "--accept-lockout", codes=(1,))
    assert re.search(r"lock out coded, op\d+\b", team.do(ann, "cluster renew", codes=(1,)))
    team.invite_by_code(ann)
    assert "Only the new CA is trusted" in team.forget(ann, "--accept-lockout")
    assert not team.named
    team.do(bob, "setup", codes=(1,))

    say("all nodes are replaced in one day")
    said = team.replace(ann, 3)
    assert "to these clients: coded" in said.split(" is up.")[0] and "none of the nodes that stay: coded" in said
    assert team.named == {("web2", "admin")}


def released_copies(network, program, released):
    """The earlier release has mixed the copies of two clusters."""
    team = Team(network, released)
    team.invite(team.bob, "web1", "web1")
    team.second_cluster("b2")
    team.lose(team.ann, codes=(1, 13))
    assert "/srv/o" in team.ann.run(f"cat {DIR}/machines.toml", user="admin")
    team.install(program)
    team.do(team.ann, "setup --upgrade")
    team.ann.operate("farshore cluster status --wait 3m")
    team.do(team.bob, "setup")
    for laptop in [team.ann, team.bob]:
        copy = laptop.run(f"cat {DIR}/machines.toml", user="admin")
        assert "list_version" in copy and "web1" in copy and "/srv/o" not in copy
    assert "not known to be the newest" in team.forget(team.ann, "--accept-lockout", codes=(1,))
    team.do(team.ann, "cluster renew --authority")
    team.stolen.append(team.bob.run(f"cat {DIR}/profile.toml", user="admin"))
    team.forget(team.ann, "--accept-lockout")


def commands(page, where):
    """The blocks of a page of the manual that are to run there."""
    blocks = re.findall(rf"```sh {where}\n(.*?)```", (DOCS / page).read_text(), re.DOTALL)
    return [re.sub(r" +# .*", "", block) for block in blocks]


def worst_day(network, program, _):
    """The laptop and the majority are lost, and the sheet and the manual are followed word for word."""
    team = Team(network, program, "--set timing.grace=30s")
    team.invite(team.ann, "web1", "web1")
    sheet = team.ann.operate(f"cat {DIR}/recovery-sheet.txt")
    laptop, a = team.bob, team.hosts["a"]
    laptop.operate("rm -r .local .config")
    for name in ["laptop", "b", "nas"]:
        team.hosts[name].destroy()
    said = laptop.operate(re.search(r"farshore setup --recover(.*\\\n)*.*", sheet)[0], codes=(13,))
    assert "lost-quorum.md" in said and "NO_QUORUM" in laptop.operate("farshore status --json", ANY)
    assert "/etc/hostname" in laptop.operate("farshore --stale -r web1 snapshots")

    config = a.run("cat /etc/farshore/node.toml")
    values = {"CLUSTER_ID": re.search(r'cluster = "(\w+)"', config)[1], "DATA_DIR": re.search(r'data_dir = "(.*)"', config)[1]}

    def fill(text):
        return re.sub("|".join(values), lambda name: values[name[0]], text)

    a.run(commands("lost-quorum.md", "every surviving node")[0], codes=(1,))
    a.run(fill(commands("lost-quorum.md", "the chosen node")[0]))
    [look] = commands("lost-quorum.md", "anywhere")
    replace = re.search(r"farshore setup(.*\\\n)*.*", (DOCS / "lost-quorum.md").read_text())[0]
    laptop.operate(look.replace("NAME", "web1"), ANY)
    replace = replace.replace("b.example", "b2.example").replace("c.example", "nas2.example").replace("gcp/eu", "p1/x")
    laptop.operate(replace.replace("home/cellar", "p2/x").strip() + " --accept-loss")
    team.hosts["web1"].run("farshore backup --force /etc/hostname")

    say("the catalogue is rebuilt")
    nodes = [a, team.hosts["b2"], team.hosts["nas2"]]
    page = (DOCS / "lost-catalogue.md").read_text()
    recover, start = commands("lost-catalogue.md", "every surviving node")
    laptop.operate("farshore cluster status --wait 1m; farshore cluster export")
    with ThreadPoolExecutor() as pool:
        for node in nodes:
            values["DATA_DIR"] = re.search(r'data_dir = "(.*)"', node.run("cat /etc/farshore/node.toml"))[1]
            node.run("systemctl stop farshore-node; " + fill(re.search(r"`(cd DATA_DIR.*?)`", page)[1]))
        running = [pool.submit(node.run, recover) for node in nodes]
        preview, rebuild, _ = commands("lost-catalogue.md", "anywhere")
        wait_for("the nodes answer", lambda: "snapshot" in laptop.operate(preview, ANY))
        laptop.operate(fill(rebuild))
        [one.result() for one in running]
    for node in nodes:
        node.run(start)
    laptop.operate("farshore setup && farshore -r web1 restore latest --target back && grep web1 back/etc/hostname")
