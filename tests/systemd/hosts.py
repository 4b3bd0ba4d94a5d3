"""Hosts with a real systemd and sshd on a private network, a mail server and a proxy."""

import email
import email.policy
import shutil
import socket
import socketserver
import subprocess
import threading
import time

from harness.runner import TIMEOUT_S, run, wait_for

from jobs import podman

GATEWAY = "10.77.0.1"
NAMES = ["laptop", "laptop2", "a", "b", "b2", "nas", "nas2", "web1", "web2", "web3"]
PROGRAM = "/usr/local/bin/farshore"


def say(text):
    print(f"{time.strftime('%T')} {text}", flush=True)


def ip(arguments, pid=None):
    subprocess.run([*(["nsenter", f"--net=/proc/{pid}/ns/net"] if pid else []), "ip", *arguments.split()], check=True)


def number(name):
    return 10 + NAMES.index(name)


class Network:
    def __init__(self, work, image):
        self.work, self.image, self.hosts, self.mail, self.tunnels = work, image, [], [], []
        for command in ["link set lo up", "link add br0 type bridge", f"addr add {GATEWAY}/24 dev br0", "link set br0 up"]:
            ip(command)
        subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", work / "key"], check=True)
        for port, handler in [(2525, Smtp), (3128, Proxy)]:
            server = socketserver.ThreadingTCPServer((GATEWAY, port), handler)
            server.daemon_threads, server.network = True, self
            threading.Thread(target=server.serve_forever, daemon=True).start()

    def boot(self, *names):
        new = [Host(name, self) for name in names]
        self.hosts += new
        for host in new:
            wait_for(f"sshd runs on {host.name}", lambda host=host: "active" in host.run("systemctl is-active ssh || true").split())
        return new

    def clear(self):
        for host in list(self.hosts):
            host.destroy()
        self.mail.clear()

    def wait_for_mail(self, *words):
        mail = wait_for(f"a mail says {words}", lambda: [text for text in self.mail if all(word in text for word in words)])
        say(f"mail: {mail[0].splitlines()[0]}")
        return mail


class Host:
    def __init__(self, name, network):
        self.name, self.network, self.root = name, network, network.work / name
        self.root.mkdir()
        subprocess.run(["tar", "-xf", network.image, "-C", self.root], check=True)
        self.set_up_ssh()
        self.add_admin()
        names = [f"--add-host={other}.example.org:10.77.0.{number(other)}" for other in NAMES]
        options = ["--detach", "--name", name, "--hostname", name, "--network=none", "--cgroups=no-conmon", *names]
        # The nodes' units need mount namespaces for their sandbox.
        podman("run", *options, "--systemd=always", "--cap-add=SYS_ADMIN", "--rootfs", self.root, "/sbin/init")
        self.pid = pid = podman("inspect", "--format", "{{.State.Pid}}", name).strip()
        ip(f"link add v{pid} master br0 up type veth peer name eth0 netns {pid}")
        for address in [f"10.77.0.{number(name)}/24", f"fd77::{number(name)}/64 nodad"]:
            ip(f"addr add {address} dev eth0", pid)
        ip("link set eth0 up", pid)

    def add_admin(self):
        """Refuses root as cloud-init does. It runs before the boot, whose services also change the users."""
        script = "useradd -m admin -p '*'; cp -r /root/.ssh ~admin; chown -R admin: ~admin; echo 'admin ALL=NOPASSWD: ALL' >>/etc/sudoers"
        run("chroot", self.root, "bash", "-ec", script)
        keys = self.root / "root/.ssh/authorized_keys"
        keys.write_text('command="echo Please login as the user admin.; exit 142" ' + keys.read_text())

    def set_up_ssh(self):
        """The alias `nas` stands for an IPv6 address behind a jump host. Only the first laptop knows it."""
        ssh = self.root / "root/.ssh"
        ssh.mkdir(mode=0o700, exist_ok=True)
        shutil.copy(self.network.work / "key", ssh / "id_ed25519")
        shutil.copy(self.network.work / "key.pub", ssh / "authorized_keys")
        (ssh / "known_hosts").write_text("* " + (self.root / "etc/ssh/ssh_host_ed25519_key.pub").read_text())
        if self.name == "laptop":
            (ssh / "config").write_text(f"Host nas\n HostName fd77::{number('nas')}\n ProxyJump hop\nHost hop\n HostName a.example.org\n")

    def install(self, program):
        shutil.copy(program, self.root / PROGRAM.lstrip("/"))

    def run(self, script, codes=(0,), user="root", stdin=""):
        """Returns standard output and standard error together."""
        command = ["podman", "exec", "--interactive", self.name, "su", "--login", user, "--command", script]
        return run(*command, codes=codes, input=stdin, stderr=subprocess.STDOUT, timeout=2 * TIMEOUT_S).stdout

    def operate(self, command, codes=(0,)):
        """Runs a command of the operator, who is not root, and shows it."""
        say(f"{self.name}$ {command}")
        output = self.run(f"export FARSHORE_PASSWORD=secret; {command}", codes, user="admin")
        print(output, end="", flush=True)
        return output

    def logs(self):
        return f"--- {self.name}\n" + self.run("journalctl --unit 'farshore*' --lines=25 --output=cat || true")

    def destroy(self):
        podman("rm", "--force", "--time=0", self.name)
        shutil.rmtree(self.root)
        self.network.hosts.remove(self)


class Smtp(socketserver.StreamRequestHandler):
    def handle(self):
        self.wfile.write(b"220 test\r\n")
        for line in self.rfile:
            if line.startswith(b"DATA"):
                self.wfile.write(b"354 go on\r\n")
                mail = email.message_from_bytes(b"".join(iter(self.rfile.readline, b".\r\n")), policy=email.policy.default)
                self.server.network.mail.append(f"{mail['Subject']}\n{mail.get_content()}")
            self.wfile.write(b"250 ok\r\n")


class Proxy(socketserver.StreamRequestHandler):
    def handle(self):
        target = self.rfile.readline().split()[1].decode()
        while self.rfile.readline().strip():
            pass
        host, port = target.rsplit(":", 1)
        with socket.socket() as far:
            # The hosts' names are only in their own files.
            name = host.split(".")[0]
            if name not in NAMES or far.connect_ex((f"10.77.0.{number(name)}", int(port))):
                self.wfile.write(b"HTTP/1.1 502 Bad Gateway\r\n\r\n")
                return
            self.server.network.tunnels.append(target)
            self.wfile.write(b"HTTP/1.1 200 OK\r\n\r\n")
            threading.Thread(target=relay, args=(far, self.connection), daemon=True).start()
            relay(self.connection, far)


def relay(source, sink):
    try:
        while data := source.recv(65536):
            sink.sendall(data)
    except OSError:
        pass
