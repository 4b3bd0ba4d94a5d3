"""Uses the web console in Chromium against a real cluster. Start it with tests/console/run."""

import argparse
import datetime
import os
import random
import tarfile
import zipfile
from pathlib import Path

from fixtures import browser, cluster, machine, running
from playwright.sync_api import expect

MARKUP = "<img src=x onerror=alert(1)>"
# Each name, and how the console spells it.
HOSTILE = {
    MARKUP.encode(): MARKUP,
    b"\"quoted\" & 'single' + 100%.txt": "\"quoted\" & 'single' + 100%.txt",
    b"two\r\nlines": "two\\r\\nlines",
    b"latin\xe9.txt": "latin\\xE9.txt",
}
NOTES = [b"first draft\n", b"first draft\n", b"second, longer draft\n", b"the final text of the notes\n"]


def read_tree(root):
    return {path.relative_to(root): path.read_bytes() for path in root.rglob("*") if path.is_file()}


class Visitor:
    def __init__(self, page, screenshots):
        self.page, self.screenshots = page, screenshots

    def click(self, name, role="link"):
        self.page.get_by_role(role, name=name, exact=True).first.click()

    def sees(self, text):
        expect(self.page.locator("main")).to_contain_text(text)

    def look(self, name):
        """Checks that the page fits a phone, and takes its screenshots."""
        # A page has its text before its style sheet.
        self.page.wait_for_load_state("load")
        expect(self.page.locator("[data-load] .loading")).to_have_count(0)
        for scheme, width, suffix in [("light", 375, "-phone"), ("dark", 1200, "-dark"), ("light", 1200, "")]:
            self.page.emulate_media(color_scheme=scheme)
            self.page.set_viewport_size({"width": width, "height": 800})
            if self.screenshots:
                self.page.screenshot(path=self.screenshots / f"{name}{suffix}.png", full_page=True)
            assert self.page.evaluate("document.documentElement.scrollWidth") <= width, f"{name} is too wide"


class Tour(Visitor):
    def __init__(self, dev, page, screenshots):
        super().__init__(page, screenshots)
        self.dev, self.source, self.snapshots, self.url = dev, dev.home / "home", [], None

    def fill(self):
        """Four snapshots of a laptop in which the notes change twice."""
        data = random.Random(1)
        for folder in ["documents", "photos", "empty"]:
            (self.source / folder).mkdir(parents=True)
        odd = os.fsencode(self.source) + b"/odd\xff\n"
        os.mkdir(odd)
        for name in HOSTILE:
            Path(os.fsdecode(odd + b"/" + name)).write_bytes(name)
        (self.source / "documents/old-report.pdf").write_bytes(data.randbytes(80_000))
        for day, text in enumerate(NOTES):
            (self.source / "documents/notes.txt").write_bytes(text)
            (self.source / f"photos/harbour-{day}.jpg").write_bytes(data.randbytes(900_000 * (day + 1)))
            if day == 3:
                (self.source / "documents/old-report.pdf").unlink()
            time = datetime.datetime.now(datetime.UTC) - datetime.timedelta(days=4 - day)
            flags = ["--host", "laptop", "--tag", MARKUP if day == 1 else "daily", "--time", f"{time:%Y-%m-%dT%H:%M:%SZ}"]
            self.snapshots.append(self.dev.backup(self.source, *flags))

    def download(self, link):
        with self.page.expect_download() as started:
            link.click()
        return started.value.path()

    def old_version(self):
        self.click("Files")
        self.look("files")
        self.click("documents")
        self.click("Versions of notes.txt")
        self.sees("3 versions")
        self.look("versions")
        expect(self.page.locator("tbody tr").last).to_contain_text("2 snapshots")
        assert self.download(self.page.get_by_role("link", name="Download").last).read_bytes() == NOTES[0]

    def restore(self):
        target = self.dev.home / "restored"
        self.click("Files")
        self.click("Restore…")
        self.page.get_by_label("Directory on this machine").fill(str(target))
        self.page.keyboard.press("Enter")
        self.sees("No file would be overwritten")
        assert not target.exists()
        (target / "documents/notes.txt").mkdir(parents=True)
        self.click("Preview", "button")
        self.sees("1 path would not be restored, such as documents/notes.txt: write: a directory is in the way")
        (target / "documents/notes.txt").rmdir()
        (target / "documents/notes.txt").write_text("mine")
        self.click("Preview", "button")
        expect(self.page.locator(".paths li")).to_have_text(["documents/notes.txt"])
        assert (target / "documents/notes.txt").read_text() == "mine"
        self.look("restore-preview")
        self.click("Overwrite 1 file and restore", "button")
        self.sees("The restore is complete")
        self.look("restore-done")
        kept = target / "documents/.farshore-newer/notes.txt"
        self.sees(str(kept.relative_to(target)))
        assert kept.read_text() == "mine"
        kept.unlink()
        kept.parent.rmdir()
        assert read_tree(target) == read_tree(self.source)

    def outage(self):
        self.click("Overview")
        self.sees("Your data is safe")
        self.look("overview")
        self.click("What if provider cloud-a is lost?")
        self.sees("Everything could be restored, and backups would continue")
        self.look("outage")
        # The page must change without a reload.
        self.dev.kill_region("cloud-b/south")
        self.sees("NODE_DOWN")
        expect(self.page.locator(".node.error")).to_have_count(2)
        self.sees("at risk")
        self.sees("Repair waits")
        self.sees("could not be read")
        self.look("overview-degraded")

    def empty_states(self):
        self.sees("Nothing is backed up yet")
        self.look("overview-empty")
        for section in ["Snapshots", "Files", "Changes", "Drills"]:
            self.click(section)
            self.sees("No snapshots yet")
        self.look("empty")

    def hostile_names(self):
        self.click("Files")
        self.click("odd\\xFF\\n")
        self.look("files-hostile")
        for name, shown in HOSTILE.items():
            assert self.download(self.page.get_by_label(f"Download {shown}")).read_bytes() == name
        with tarfile.open(self.download(self.page.get_by_role("link", name="tar", exact=True))) as archive:
            assert {os.fsencode(name) for name in archive.getnames()} == {b"odd\xff\n/" + name for name in HOSTILE}
        # A form must carry the folder's bytes unchanged.
        self.page.keyboard.press("/")
        self.page.keyboard.type("LINES\n")
        self.click("two\\r\\nlines")
        self.sees("10 bytes")
        self.look("file")

    def search_and_space(self):
        self.click("Files")
        with zipfile.ZipFile(self.download(self.page.get_by_role("link", name="zip", exact=True)).open("rb")) as archive:
            assert archive.read("home/documents/notes.txt") == NOTES[-1]
        self.page.get_by_label("Search for a name").fill("*.pdf")
        self.click("Search", "button")
        self.sees("Nothing found")
        self.page.get_by_label("All jobs and snapshots").check()
        self.click("Search", "button")
        expect(self.page.locator("a.entry")).to_have_text([f"{self.source}/documents/old-report.pdf"])
        self.look("search")
        self.click("Files")
        self.click("Space")
        expect(self.page.locator("a.entry").first).to_have_text("photos")
        self.look("space")
        self.page.goto(self.url + "files?path=/no/such")
        self.sees("Not found")
        self.look("error")

    def history(self):
        self.dev.backup(self.source / "photos", "--host", MARKUP)
        self.dev.run("forget", self.dev.backup(self.source / "documents", "--host", "web1"))
        self.dev.run("lock", self.snapshots[0], "--for", "30d")
        self.dev.run("forget", "--keep-last", "9", "--set-policy")
        self.click("Snapshots")
        for text in ["Last snapshot", "lock until", MARKUP, "with parity"]:
            self.sees(text)
        self.look("snapshots")
        self.click("Trash 1")
        self.sees("In the trash until")
        self.look("trash")
        self.page.goto(f"{self.url}changes?to={self.snapshots[-1]}")
        expect(self.page.locator("tbody .pill")).to_have_text(["changed", "removed", "added"])
        self.look("changes")

    def drill(self, lose, result):
        self.click("Drills")
        self.page.get_by_label("Treat as lost").select_option(label=lose)
        self.page.locator("select[name=full]").select_option("1")
        self.look("drills")
        self.click("Run the drill", "button")
        self.sees(f"The drill {result}")
        self.look(f"drill-{result}")
        self.click("Overview")
        self.sees(result.capitalize())

    def jobs(self):
        config = self.dev.home / "agent.toml"
        config.write_text(f'state = "{self.dev.home}/agent"\n[[job]]\nname = "laptop.photos"\npaths = ["{self.source}/photos"]\n'
                          'schedule = "daily"\npromised = "26h"\n')
        with running([self.dev.program, "agent", "run", "--quiet", "--config", config], env=self.dev.env):
            self.click("Overview")
            self.sees("every 26 h")
        # A job without a backup would keep the verdict from being "safe".
        self.dev.run("agent", "forget", "laptop.photos")

    def other_machine(self):
        config = self.dev.home / "web.toml"
        config.write_text(f'state = "{self.dev.home}/web"\nrepository = "web"\n[[job]]\nname = "web.etc"\nschedule = "daily"\n'
                          f'paths = ["{self.source}/photos"]\n[job.hooks]\nbefore = "echo no such share; false"\n')
        self.dev.run("-r", "web", "init")
        self.dev.run("-r", "web", "backup", "--host", "web-host", self.source / "photos")
        self.dev.run("schedule", "--config", config, "run", codes=(1,))
        self.click("Overview")
        self.sees("the before hook failed")
        self.click("1 failed")
        self.look("fleet")
        self.click("web")
        self.sees("no such share")
        self.look("machine")
        self.click("Restore everything…", "button")
        self.sees("Restore everything of web")
        self.page.get_by_label("Directory on this machine").fill(str(self.dev.home / "of-web"))
        self.page.get_by_role("checkbox", name="I accept that files").check()
        self.click("Restore everything", "button")
        self.click("Go to the overview")
        assert read_tree(self.dev.home / "of-web" / self.source.relative_to("/") / "photos") == read_tree(self.source / "photos")
        self.click("Snapshots")
        self.sees("web-host")
        self.click("Back to my own", "button")
        expect(self.page.locator("main")).not_to_contain_text("web-host")
        self.dev.run("-r", "web", "agent", "forget", "web.etc")

    def unlock(self):
        with self.dev.console(without=["FARSHORE_PASSWORD"]) as url:
            self.page.goto(url)
            self.sees("Your data is safe")
            self.page.goto(f"{url}files?snapshot={self.snapshots[0]}&path={self.source}/documents")
            for passphrase, text in [("wrong", "Wrong"), ("dev", "notes.txt")]:
                self.look("unlock")
                self.page.get_by_label("Passphrase").fill(passphrase)
                self.page.keyboard.press("Enter")
                self.sees(text)
            self.click("Overview")
            self.sees("Your data is safe")
        expect(self.page.locator("#offline")).to_be_visible()
        self.look("offline")
        self.page.goto(self.url)

    def disaster(self):
        self.drill("provider cloud-a", "failed")
        self.old_version_while_degraded()
        self.dev.kill_region("cloud-a/north")
        self.click("Overview")
        expect(self.page.locator("#verdict")).to_contain_text("quorum")
        expect(self.page.locator(".node.ok")).to_have_count(1)
        self.look("overview-no-quorum")
        self.dev.kill_region("cloud-c/west")
        self.sees("does not answer")
        self.look("overview-down")
        self.click("Snapshots")
        self.sees("does not answer")
        self.look("snapshots-down")

    def old_version_while_degraded(self):
        self.page.goto(f"{self.url}versions?path={self.source}/documents/notes.txt")
        assert self.download(self.page.get_by_role("link", name="Download").last).read_bytes() == NOTES[0]


class JobsTour(Visitor):
    """The console of one machine, after `farshore setup`."""

    def __init__(self, user, page, screenshots):
        super().__init__(page, screenshots)
        self.user, self.source, self.state = user, user.home / "photos", page.locator("#state")

    def create_and_fail(self):
        self.source.mkdir()
        self.click("New job")
        self.page.get_by_label("Name").fill("photos")
        self.page.get_by_label("When").fill("02:30")
        paths = self.page.get_by_label("Paths to back up")
        paths.fill("photos")
        self.click("Save", "button")
        self.sees("start each with /")
        paths.fill("~/ph")
        expect(self.page.locator("#suggestions button")).to_have_text(["photos/"])
        self.look("job-form")
        self.click("photos/", "button")
        expect(paths).to_have_value("~/photos/")
        self.click("Save", "button")
        self.sees("crontab")
        self.look("job-saved")
        self.source.rmdir()
        self.click("Run now", "button")
        expect(self.state).to_contain_text("Run 1 failed")
        expect(self.state).to_contain_text(str(self.source))
        self.look("job-failed")

    def edit_and_succeed(self):
        self.source.mkdir()
        for name in ["harbour.jpg", "cliffs.jpg", "scratch.tmp"]:
            (self.source / name).write_bytes(os.urandom(3 << 20))
        # The hook holds the run until its progress has been seen. It must survive the form.
        hold = self.user.home / "hold"
        self.user.run("schedule", "--name", "photos", "--finally", f"while [ -e {hold} ]; do sleep 0.2; done")
        self.click("Edit")
        self.page.get_by_label("Patterns to leave out").fill("*.tmp")
        self.click("Save", "button")
        hold.touch()
        try:
            self.click("Run now", "button")
            expect(self.state).to_contain_text("2 files")
            self.look("job-running")
            expect(self.state.get_by_role("progressbar")).to_be_visible()
            expect(self.page.get_by_role("button", name="Run now")).to_be_disabled()
        finally:
            hold.unlink()
        expect(self.state).to_contain_text("The backup succeeded")
        expect(self.page.locator("#runs tbody tr")).to_have_count(2)
        self.look("job-done")
        self.click("Overview")
        self.sees("3 of 3 stores working")
        self.page.get_by_role("link", name="What if").first.click()
        self.sees("Everything could be restored")
        self.look("machine-outage")

    def failing_hook(self):
        cause, script = f"pg_dump: connection refused {MARKUP}", self.user.home / "dump"
        script.write_text(f"echo '{cause}' >&2; exit 1")
        self.user.run("schedule", self.user.home, "--name", "database", "--before", f"sh {script}")
        self.click("Jobs")
        self.page.locator("#run-job-database").click()
        for part in ["#state", "#log", "#runs"]:
            expect(self.page.locator(part)).to_contain_text(cause)
        self.look("job-hook")
        self.click("Jobs")
        self.look("jobs")
        self.click("Overview")
        expect(self.page.locator("#findings")).to_contain_text(cause)
        self.click("Read its log")
        expect(self.page.locator("#log")).to_contain_text(cause)

    def pause_cancel_and_delete(self):
        self.user.run("schedule", "--name", "database", "--before", "sleep 600")
        self.click("Pause", "button")
        expect(self.page.locator("#settings")).to_contain_text("paused")
        self.click("Resume", "button")
        self.click("Run now", "button")
        expect(self.page.locator("#log")).to_contain_text("Log of run 2")
        self.look("job-controls")
        self.click("Cancel run", "button")
        expect(self.state).to_contain_text("cancelled")
        self.click("Delete…")
        self.look("job-delete")
        self.click("Delete the job", "button")
        self.sees("The job is deleted")
        expect(self.page.locator("#job-database")).to_have_count(0)

    def across_jobs(self):
        taxes = self.user.home / "taxes"
        taxes.mkdir()
        (taxes / "return.txt").write_text("nothing to declare")
        self.user.run("schedule", taxes)
        self.user.run("schedule", "run", "taxes")
        self.click("Files")
        self.sees("return.txt")
        self.page.get_by_label("Search for a name").fill("harbour")
        self.click("Search", "button")
        self.click("Search all jobs and snapshots")
        self.sees("harbour.jpg")
        self.look("search-jobs")
        self.click("job photos")
        self.sees("cliffs.jpg")
        self.look("files-jobs")
        self.page.get_by_label("Snapshot", exact=False).first.select_option(index=0)
        self.sees("return.txt")
        self.click("Snapshots")
        expect(self.page.locator("#list tr", has_text="job-taxes")).to_contain_text("Job taxes keeps every snapshot")
        expect(self.page.locator("#list tr", has_text="job-photos").first).to_contain_text("aily")
        self.look("snapshots-jobs")

    def lost_store(self):
        self.click("Overview")
        store = self.user.root / "usb"
        store.rename(store.with_name("unplugged"))
        self.sees("2 of 3 stores working")
        expect(self.page.locator("#findings li", has_text=str(store))).to_have_count(1)
        self.look("machine-degraded")


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program")
    parser.add_argument("--all", action="store_true", help="visit every page and state")
    parser.add_argument("--screenshots", type=Path, help="save a picture of each page in this directory")
    args = parser.parse_args()
    with cluster(args.program) as dev, browser() as page, dev.console() as url:
        tour = Tour(dev, page, args.screenshots)
        tour.url = url
        dev.run("init")
        page.goto(url)
        short = [tour.fill, tour.old_version, tour.restore, tour.hostile_names, tour.other_machine]
        more = [tour.search_and_space, tour.history, lambda: tour.drill("region cloud-c/west", "passed"), tour.jobs, tour.unlock]
        for step in [tour.empty_states, *short, *more, tour.outage, tour.disaster] if args.all else [*short, tour.outage]:
            step()
    with machine(args.program) as user, browser() as page, user.console() as url:
        jobs = JobsTour(user, page, args.screenshots)
        page.goto(url)
        steps = [jobs.create_and_fail, jobs.edit_and_succeed, jobs.failing_hook, jobs.pause_cancel_and_delete, jobs.across_jobs]
        for step in steps + [jobs.lost_store] * args.all:
            step()
    print("the console works in Chromium")


if __name__ == "__main__":
    main()
