"""The Windows machine of the checks: Wine, or the real one around WSL."""

import json
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path
from xml.etree import ElementTree

sys.path.append(str(Path(__file__).resolve().parents[1]))
from harness.runner import run, wait_for

# Rust's standard library needs this function, which Wine 8 lacks.
PROCESS_PRNG = """
unsigned char SystemFunction036(void *, unsigned long);
__declspec(dllexport) int ProcessPrng(void *to, unsigned long long len) { return SystemFunction036(to, len); }
"""


class Windows:
    """`work` is an empty directory on drive C, and `home` the user's profile, both as Linux sees them."""

    def install(self, built):
        self.program = self.work / "Program Files/farshore.exe"
        self.program.parent.mkdir()
        for name in ["farshore.exe", "farshorew.exe"]:
            shutil.copy(built / name, self.program.parent)

    def start(self, *command, **options):
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        return subprocess.Popen([*self.launcher, *command], env=self.env, cwd=self.work, text=True, **pipes, **options)

    def execute(self, *command, env=None, **options):
        env = self.env | (env or {}) | {"WSLENV": ":".join(env or {})}
        return run(*self.launcher, *command, env=env, cwd=self.work, errors="replace", **options)

    def run(self, *arguments, **options):
        """Returns standard output and standard error together."""
        return self.execute(self.program, *arguments, stderr=subprocess.STDOUT, **options).stdout

    def json(self, *arguments, **options):
        return json.loads(self.execute(self.program, "--json", *arguments, **options).stdout.splitlines()[-1])

    def path(self, path):
        return "C:\\" + str(path.relative_to(self.drive)).replace("/", "\\")


class Wine(Windows):
    launcher = ("wine",)
    test_filter = ("--skip", "native_")

    def __init__(self, stack, root):
        prefix = root / "wine"
        self.env = {"PATH": os.environ["PATH"], "HOME": str(root), "USER": "anna", "LANG": "C.UTF-8"}
        self.env |= {"WINEPREFIX": str(prefix), "WINEDEBUG": "-all", "WINEDLLOVERRIDES": "mscoree,mshtml="}
        self.drive = prefix / "drive_c"
        self.home = self.drive / "users/anna"
        self.work = self.drive / "Work"
        prefix.mkdir()
        # Wine's services must not inherit a command's pipes.
        quiet = {"env": self.env, "stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL}
        run("wine", "wineboot", "--init", **quiet)
        # The first boot leaves two service managers, which then start no service.
        run("wineserver", "--wait", **quiet)
        # The server opens the files, and as root it would write to those that are read-only.
        as_user = ["setpriv", "--bounding-set=-dac_override", "--inh-caps=-all"] if os.getuid() == 0 else []
        run(*as_user, "wineserver", "--persistent", **quiet)
        stack.callback(run, "wineserver", "--kill", **quiet)
        run("wine", "cmd", "/c", "exit", **quiet)
        self.work.mkdir()
        (prefix / "dosdevices/unc/localhost").mkdir(parents=True)
        (prefix / "dosdevices/unc/localhost/c$").symlink_to(self.drive)
        library = self.drive / "windows/system32/bcryptprimitives.dll"
        if not library.exists():
            run("x86_64-w64-mingw32-gcc", "-shared", "-xc", "-", "-o", library, "-ladvapi32", input=PROCESS_PRNG)

    def play_scheduler(self):
        """Wine registers a task, but never starts one."""
        wait_for("the task is registered", self.has_task)
        task = ElementTree.parse(self.home / "AppData/Local/farshore/jobs/agent/task.xml")
        (self.work / "task.bat").write_text(" ".join(part.text for part in task.find(".//{*}Exec")))
        self.execute("cmd", "/c", "task.bat")

    def has_task(self):
        return any(self.drive.glob("windows/system32/[Tt]asks/farshore-jobs*"))


class Wsl(Windows):
    """WSL 1 shares its loopback with Windows. This uses the real profile, so it is for a disposable machine."""

    launcher = ()
    test_filter = ()

    def __init__(self, stack, _root):
        self.env = dict(os.environ)
        self.drive = Path("/mnt/c")
        self.work = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=self.drive)))
        profile = self.execute("cmd.exe", "/c", "echo %USERPROFILE%").stdout.strip()
        self.home = Path(run("wslpath", profile).stdout.strip())
        assert not (self.home / "AppData/Local/farshore").exists(), "this user has Farshore set up"

    def play_scheduler(self):
        """The real one starts the task."""

    def has_task(self):
        return "farshore-jobs" in self.execute("schtasks.exe", "/query").stdout
