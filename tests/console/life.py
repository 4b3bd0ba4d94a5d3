"""A machine's whole life in Chromium, with no command but `farshore ui`. It needs minio and curl."""

import argparse
import contextlib
import os
import re
import shutil
import subprocess
import tempfile
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

from aiosmtpd.controller import Controller
from browser import HOSTILE, Visitor, read_tree
from fixtures import Account, browser, running
from playwright.sync_api import expect

# isort: split
from daily.nightly import free_port, is_listening
from harness.runner import run, wait_for

KEY = "the-secret-of-the-buckets"
NEW_KEY = "their-next-secret"
PASSPHRASE = "otter lantern quince gravel obelisk"
INTERNAL = re.compile(r"\b(node|pack|shard|stripe|quorum|voter)s?\b", re.IGNORECASE)


class Minio:
    def __init__(self, stack, directory):
        self.stack = stack.enter_context(contextlib.ExitStack())
        self.directory = directory
        self.port = free_port()
        (directory / "data/backups").mkdir(parents=True)
        self.restart(KEY)

    def restart(self, key):
        self.stack.close()
        settings = {"ROOT_USER": "anna", "ROOT_PASSWORD": key, "UPDATE": "off", "BROWSER": "off"}
        env = {f"MINIO_{name}": value for name, value in settings.items()} | {"HOME": self.directory, "PATH": os.defpath}
        command = [shutil.which("minio"), "server", f"--address=127.0.0.1:{self.port}", self.directory / "data"]
        self.stack.enter_context(running(command, env=env, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL))
        wait_for("minio listens", lambda: is_listening(self.port))

    def create_locked_bucket(self, name):
        login = ["--aws-sigv4", "aws:amz:us-east-1:s3", "--user", f"anna:{KEY}", "-Hx-amz-content-sha256: UNSIGNED-PAYLOAD"]
        run("curl", "-fsS", "--noproxy", "*", "-XPUT", *login, "-Hx-amz-bucket-object-lock-enabled: true", f"http://127.0.0.1:{self.port}/{name}")


class Webhook(BaseHTTPRequestHandler):
    def do_POST(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        self.server.called = self.path
        self.send_response_only(204)
        self.end_headers()


class Mailbox:
    def __init__(self, stack):
        self.recipients = []
        self.server = Controller(self, "127.0.0.1", free_port(), ready_timeout=60)
        self.server.start()
        stack.callback(self.server.stop)

    async def handle_DATA(self, _server, _session, envelope):
        self.recipients += envelope.rcpt_tos
        return "250 OK"


class Life(Visitor):
    def __init__(self, stack, screenshots):
        self.root = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        self.servers = [Minio(stack, self.root / name) for name in ["office", "friend"]]
        self.mailbox = Mailbox(stack)
        self.jargon = set()
        super().__init__(stack.enter_context(browser()), screenshots)

    @contextlib.contextmanager
    def machine(self, program, name):
        with Account(program, self.root / name) as user:
            del user.env["FARSHORE_PASSWORD"]
            with user.console() as url:
                self.page.goto(url)
                self.user = user
                self.url = self.page.url
                yield user.home

    def look(self, name):
        super().look(name)
        shown = self.page.content() + self.page.url
        assert not any(secret in shown for secret in [KEY, NEW_KEY, PASSPHRASE]), name
        self.jargon.update(filter(INTERNAL.search, self.page.locator("main").inner_text().splitlines()))

    def submit(self, button, answers):
        for label, answer in answers.items():
            self.page.get_by_label(re.compile(f"^{label}")).fill(str(answer))
        self.click(button, "button")

    def finish(self, name, link=None):
        expect(self.page.locator("#state .seal")).to_be_visible()
        assert self.page.locator("#state .banner.ok").count() == 1, self.page.locator("main").inner_text()
        assert not re.search("farshore (undelete|restore|schedule)|--keep|Found cluster", self.page.locator("main").inner_text()), name
        assert not re.search(r"progress: |\[\d+:\d\d]", self.page.locator("main").inner_text()), name
        self.look(name)
        if link:
            self.click(link)

    def add_directory(self, name, button="Add a store"):
        self.click(button, "button")
        self.look("store-directory")
        self.submit("Test and use it", {"Directory": self.root / name})

    def add_bucket(self, server, key, **more):
        self.page.get_by_label("Kind of store").select_option(label="Another S3 server: Hetzner, MinIO, Garage, ...")
        self.click("Add a store", "button")
        answers = {"Bucket": "backups", "Endpoint": f"http://127.0.0.1:{server.port}", "Access key": "anna", "Secret key": key}
        self.submit("Test and use it", answers | more)

    def set_up(self):
        self.look("welcome")
        self.click("Set up backups")
        self.add_directory("usb")
        self.add_bucket(self.servers[0], KEY, Label="home/usb")
        self.sees("Another store is labelled")
        self.page.get_by_label("Use Object Lock").check()
        self.submit("Test and use it", {"Secret key": KEY, "Label": "office/minio"})
        self.sees("has no Object Lock")
        self.page.get_by_label("Use Object Lock").uncheck()
        self.submit("Test and use it", {"Secret key": KEY})
        self.add_bucket(self.servers[1], NEW_KEY, Label="friend/minio")
        expect(self.page.locator("form [role=alert]")).to_be_visible()
        self.look("store-wrong-key")
        self.servers[1].create_locked_bucket("locked")
        self.page.get_by_label("Use Object Lock").check()
        self.submit("Test and use it", {"Bucket": "locked", "Secret key": KEY})
        self.sees("lock=30d")
        for first, second, refusal in [(PASSPHRASE, "typo", "differ"), ("abc", "abc", "is weak")]:
            self.submit("Set up", {"Passphrase": first, "Repeat": second})
            self.sees(refusal)
            self.look("setup")
        self.submit("Set up", {"Passphrase": PASSPHRASE, "Repeat": PASSPHRASE})
        self.finish("setup-done", "Next: choose what to back up")

    def schedule(self):
        self.look("first-job")
        self.submit("Save", {"Paths to back up": "~/documents"})
        server = f"127.0.0.1:{self.mailbox.server.port}"
        self.submit("Test and add the address", {"Mail address": "anna@example.org", "Mail server": server})
        self.sees("Sent a test message")
        assert self.mailbox.recipients == ["anna@example.org"]
        with HTTPServer(("127.0.0.1", 0), Webhook) as hook:
            threading.Thread(target=hook.handle_request, daemon=True).start()
            self.submit("Test and add the webhook", {"URL": f"http://127.0.0.1:{hook.server_port}/{KEY}"})
            removals = self.page.get_by_role("button", name="Remove")
            expect(removals).to_have_count(2)
            assert hook.called == f"/{KEY}"
        self.look("notifications")
        removals.last.click()
        expect(removals).to_have_count(1)
        self.sees("anna@example.org")
        self.click("Next: print the recovery sheet")
        self.sees("friend/minio")
        self.look("sheet")
        self.click("Next: make the first backup")
        self.click("Run now", "button")
        self.sees("The backup succeeded")

    def forget_and_undelete(self):
        self.click("Snapshots")
        self.click("Forget…")
        self.look("forget")
        self.click("Forget the snapshot", "button")
        self.finish("forgotten", "Go to the snapshots")
        self.click("Trash 1")
        self.look("undelete")
        self.click("Undelete", "button")
        self.finish("undeleted", "Go to the snapshots")
        self.sees("Kept 1")

    def restore_some(self):
        self.click("Files")
        for shown in [*HOSTILE.values(), "*"]:
            self.page.get_by_label(f"Select {shown}").check()
        self.look("select")
        self.click("Restore the selected…", "button")
        self.click("Show", "button")
        self.submit("Preview", {"Directory": self.root / "other"})
        self.sees("5 files")
        self.page.wait_for_load_state("load")
        self.page.get_by_label("Keep files").check()
        expect(self.page.locator("#preview")).to_have_count(0)
        self.submit("Preview", {"Directory": self.root / "some"})
        self.sees("5 files")
        self.look("restore-some")
        self.click("Restore", "button")
        self.sees("The restore is complete")
        assert set(map(os.fsencode, read_tree(self.root / "some"))) == {*HOSTILE, b"*"}

    def change_key(self):
        self.servers[0].restart(NEW_KEY)
        self.click("Settings")
        self.look("stores")
        self.click("New key…")
        self.look("new-key")
        self.submit("Test and use it", {"Access key": "anna", "Secret key": NEW_KEY})
        self.finish("key-done", "Go to the overview")
        self.sees("3 of 3 stores working")

    def replace_store(self):
        (self.root / "usb").rename(self.root / "broken")
        self.sees("2 of 3 stores working")
        self.look("store-lost")
        self.click("Replace…")
        self.look("replace")
        self.add_directory("nas", "Continue")
        self.finish("replaced", "Go to the overview")
        self.sees("3 of 3 stores working")
        self.look("whole-again")

    def mistype_a_recovery(self):
        """The steps after this one need the passphrase of the setup."""
        self.page.goto(f"{self.url}setup?recover=1")
        self.submit("Check the recovery", {"Passphrase": "typo"})
        expect(self.page.locator("#state")).to_contain_text("failed")
        self.page.goto(self.url)

    def confirm_identity(self):
        self.user.execute("sh", "-c", "mv .local/state old && cp -a old .local/state")
        self.click("Jobs")
        self.click("Run now", "button")
        self.sees("The backup succeeded")
        self.click("Overview")
        self.look("identity")
        self.click("It is the same machine", "button")
        self.finish("identified", "Go to the overview")
        self.sees("3 of 3 stores working")
        expect(self.page.get_by_role("button", name="It is another machine")).to_have_count(0)
        # The next snapshot carries the answer.
        self.click("Jobs")
        self.click("Run now", "button")
        self.sees("The backup succeeded")

    def find_original_location(self):
        self.click("Files")
        self.page.get_by_label("Select letter.txt").check()
        self.click("Restore the selected…", "button")
        self.click("Use the original location")
        expect(self.page.get_by_label("Directory")).to_have_value(re.compile(f"^{self.user.home}/documents/?$"))

    def log_in_to_the_service(self):
        port = free_port()
        listen = f"--listen=127.0.0.1:{port}"
        password = self.user.run("ui", "--install", listen).split()[-1]
        with running([self.user.program, "ui", "--service", listen], env=self.user.env, **self.user.options):
            wait_for("the service listens", lambda: is_listening(port))
            for typed, status in [("typo", 401), (password, 200)]:
                self.page = self.page.context.browser.new_page(http_credentials={"username": "farshore", "password": typed})
                assert self.page.goto(f"http://127.0.0.1:{port}/jobs").status == status
            self.click("Run now", "button")
            self.sees("The backup succeeded")

    def recover(self):
        self.click("Recover")
        for name in ["one", "two"]:
            shutil.copytree(self.root / "nas", self.root / "parent" / name)
        self.add_directory("parent")
        self.sees("one and two are stores")
        self.submit("Test and use it", {"Directory": self.root / "nas"})
        self.add_bucket(self.servers[0], NEW_KEY)
        self.submit("Check the recovery", {"Passphrase": "typo"})
        self.sees("nothing was changed")
        self.look("recovery-refused")
        self.click("Go back")
        self.look("recovery")
        self.submit("Check the recovery", {"Passphrase": PASSPHRASE})
        self.finish("recovery-checked")
        self.click("Lock the old machine out and recover", "button")
        self.sees("Your backups are recovered")
        self.finish("recovered", "Next: restore the files")
        self.look("restore-all")
        self.click("Use my home instead", "button")
        self.finish("home-moved", "Next: restore the files")
        self.page.get_by_label("may be overwritten").check()
        self.click("Restore everything", "button")
        self.finish("restored", "Go to the overview")
        self.look("store-missing")
        self.click("Add a store…")
        self.click("Add a store", "button")
        self.submit("Test and use it", {"Directory": self.root / "drawer", "Label": "bank/drawer"})
        self.finish("added", "Go to the overview")
        self.sees("3 of 3 stores working")


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program")
    parser.add_argument("--screenshots", type=Path, help="save a picture of each page in this directory")
    args = parser.parse_args()
    with contextlib.ExitStack() as stack:
        life = Life(stack, args.screenshots)
        with life.machine(args.program, "old") as old_home:
            (old_home / "documents").mkdir()
            for name in [*HOSTILE, b"*", b"letter.txt"]:
                (old_home / "documents" / os.fsdecode(name)).write_bytes(os.urandom(100_000))
            saved = read_tree(old_home / "documents")
            life.set_up()
            life.schedule()
            life.mistype_a_recovery()
            life.forget_and_undelete()
            life.restore_some()
            life.confirm_identity()
            life.change_key()
            life.replace_store()
        shutil.rmtree(old_home)
        with life.machine(args.program, "new") as home:
            life.recover()
            assert read_tree(home / "documents") == saved
            life.find_original_location()
            life.log_in_to_the_service()
        assert not life.jargon, life.jargon
    print("a machine's life works in Chromium")


if __name__ == "__main__":
    main()
