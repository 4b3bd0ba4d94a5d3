#!/usr/bin/env python3
"""Sets up nightly backups as an ordinary user, over Garage, an rclone remote and a directory.

    tests/buckets/garage tests/daily/nightly.py FARSHORE

It needs rclone, openssl and aiosmtpd. Started as root, it runs the commands as `nobody`.
"""

import contextlib
import email.policy
import json
import logging
import os
import pwd
import re
import shutil
import signal
import socket
import ssl
import sys
import tempfile
import time
import urllib.request
from pathlib import Path

from aiosmtpd.controller import Controller
from aiosmtpd.smtp import AuthResult

sys.path.append(str(Path(__file__).resolve().parents[1]))
from harness.account import Account, running
from harness.runner import wait_for

CAUSE = "pg_dump: connection refused"
MAILTO = "mailto:me@example.org"


def free_port():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return listener.getsockname()[1]


def is_listening(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


class MailServer:
    """Takes mail only over TLS and after a login. Its certificate is self-signed."""

    def __init__(self, stack, user, scheme):
        self.certificate, key = user.root / f"mnt/{scheme}.pem", user.root / f"mnt/{scheme}.key"
        user.execute("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", f"/CN={scheme}",
                     "-addext", "subjectAltName=IP:127.0.0.1", "-addext", "basicConstraints=CA:FALSE",
                     "-out", self.certificate, "-keyout", key)
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(self.certificate, key)
        # aiosmtpd counts only STARTTLS as TLS.
        tls = {"ssl_context": context, "auth_require_tls": False} if scheme == "smtps" else {"tls_context": context}
        server = Controller(self, "127.0.0.1", free_port(), ready_timeout=60, authenticator=self.log_in, **tls)
        self.url, self.logins, self.mails = f"{scheme}://me:hu%40sh@127.0.0.1:{server.port}", 0, []
        server.start()
        stack.callback(server.stop)

    def log_in(self, _server, _session, _envelope, _mechanism, login):
        self.logins += 1
        return AuthResult(success=tuple(login) == (b"me", b"hu@sh"), handled=False)

    async def handle_DATA(self, _server, session, envelope):
        if not session.authenticated:
            return "530 Authentication required"
        mail = email.message_from_bytes(envelope.content, policy=email.policy.default)
        self.mails.append(f"To: {mail['To']}\nSubject: {mail['Subject']}\n\n{mail.get_content()}")
        return "250 OK"

    def wait_for(self, text):
        print(wait_for(f"a mail with {text!r}", lambda: next((mail for mail in self.mails if text in mail), None)))


def show(user, *arguments, codes=(0,)):
    output = user.run(*arguments, codes=codes)
    print("$ farshore", *arguments, f"\n{output}", flush=True)
    return output


def start_stores(stack, user):
    """The bucket's key is only in the environment, and rclone only in the user's own PATH."""
    port, served = free_port(), user.root / "webdav"
    served.mkdir()
    rclone = shutil.copy(shutil.which("rclone"), user.root / "bin")
    stack.enter_context(running([rclone, "serve", "webdav", "--log-file=/dev/null", f"--addr=127.0.0.1:{port}", served], env={"HOME": served}))
    wait_for("the WebDAV server", lambda: is_listening(port))
    user.execute("rclone", "config", "create", "box", "webdav", f"url=http://127.0.0.1:{port}")
    user.env |= {name: os.environ[name] for name in ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_REGION"]}
    bucket, endpoint = os.environ["FARSHORE_TEST_BUCKETS"].split()[0].split("=")
    return [f"garage/eu={bucket}/daily?endpoint={endpoint}", "box/eu=rclone:box:daily", f"home/nas={user.root}/mnt/nas"]


def change_notes(user):
    user.execute("sh", "-c", "head -c 300000 /dev/urandom >notes")


def verify_restore(user, stores):
    """From only the bucket and the remote, so both must hold their shards."""
    target = user.root / "mnt/restored"
    user.run("restore", "latest", "--no-cache", "--target", target, *(f"--store={store}" for store in stores[:2]))
    assert Path(f"{target}{user.home}/notes").read_bytes() == (user.home / "notes").read_bytes()
    shutil.rmtree(target)


def three_commands(user, stores, server):
    """Returns the command of the crontab line."""
    show(user, "setup", *stores)
    user.shorten_linger()
    change_notes(user)
    show(user, "backup", user.home)
    rules = ["--at", "daily", "--keep-daily", "7", "--keep-monthly", "12"]
    saved = show(user, "schedule", user.home, *rules, "--notify", MAILTO)
    server.wait_for("To: me@example.org")
    sheet = (user.cluster_dir / "recovery-sheet.txt").read_text()
    assert "rclone:box:daily" in sheet
    for secret in [user.env["FARSHORE_PASSWORD"], user.env["AWS_SECRET_ACCESS_KEY"], "hu%40sh"]:
        assert secret not in sheet + saved
    return re.search(r"\*/5 \* \* \* \* (.*)", saved)[1]


def run_from_cron(user, line, job):
    """Starts the crontab line, with no cluster running, until the job has run. Returns that run."""
    def tick():
        time.sleep(3)
        print(user.execute("env", "-i", f"HOME={user.home}", "/bin/sh", "-c", line, codes=(0, 1)), end="")
        return json.loads(user.run("schedule", "history", job, "--json"))

    # A missed time is caught up, so it does not matter if this minute passes meanwhile.
    user.run("schedule", "--name", job, "--at", user.execute("date", "-d", "1 minute", "+%H:%M").strip())
    user.wait_until_idle()
    run = wait_for(f"job {job} runs", tick)[-1]
    user.wait_until_idle()
    return run


def failing_job(user, line, server):
    (user.root / "dump").write_text(f"echo '{CAUSE}' >&2; exit 1")
    show(user, "schedule", "notes", "--name", "database", "--before", f"sh {user.root}/dump")
    assert CAUSE in run_from_cron(user, line, "database")["cause"]
    server.wait_for(CAUSE)
    assert CAUSE in " ".join(show(user, "status").split())
    client = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with user.console() as url:
        for page in ["", "job?job=database"]:
            assert CAUSE in client.open(url + page).read().decode(), page
    show(user, "schedule", "remove", "database")


def mail_security(user, server, other):
    """Trusting only the other server's certificate, the client must not even log in."""
    logins, mails, target = server.logins, len(server.mails), f"{MAILTO}?smtp={server.url}"
    user.env["SSL_CERT_FILE"] = other.certificate
    assert "certificate" in show(user, "notify", "test", target, codes=(1,))
    assert server.logins == logins
    user.env["SSL_CERT_FILE"] = server.certificate
    assert "535" in show(user, "notify", "test", target.replace("hu%40sh", "wrong"), codes=(1,))
    show(user, "notify", "test", target)
    assert len(server.mails) == mails + 1


def kill_cluster(user):
    # A backup that waits for input keeps the cluster running. It must not live to restart it.
    with running([user.program, "backup", "--stdin-from-command", "--", "sh", "-c", "while echo; do sleep 1; done"],
                 env=user.env, **user.options) as holder:
        user.run("snapshots")
        processes = user.processes()
        assert any("rclone" in command for command in processes.values()), processes
        [cluster] = [pid for pid, command in processes.items() if "--on-demand" in command]
        holder.kill()
        os.kill(cluster, signal.SIGKILL)
    change_notes(user)
    show(user, "backup", user.home)
    user.wait_until_idle()


def main(stack, program):
    root = Path(stack.enter_context(tempfile.TemporaryDirectory()))
    root.chmod(0o755)
    user = Account(shutil.copy(program, root), root, pwd.getpwnam("nobody").pw_uid if os.geteuid() == 0 else None)
    (root / "mnt").mkdir()
    shutil.chown(root / "mnt", user.home.stat().st_uid)
    starttls, tls = (MailServer(stack, user, scheme) for scheme in ["smtp", "smtps"])
    stores = start_stores(stack, user)
    stack.enter_context(user)
    mail_security(user, tls, starttls)
    mail_security(user, starttls, tls)
    starttls.mails.clear()
    user.env["FARSHORE_SMTP"] = starttls.url

    line = three_commands(user, stores, starttls)
    change_notes(user)
    run = run_from_cron(user, line, json.loads(user.run("schedule", "--json"))[0]["name"])
    assert run["exit_code"] == 0, run
    verify_restore(user, stores)
    show(user, "status")
    kill_cluster(user)
    verify_restore(user, stores)
    failing_job(user, line, starttls)


if __name__ == "__main__":
    # aiosmtpd logs a traceback for each refused certificate.
    logging.getLogger("mail.log").disabled = True
    with contextlib.ExitStack() as resources:
        main(resources, sys.argv[1])
    print("nightly backups work, and no process is left")
