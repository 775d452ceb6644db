"""Child processes that are driven line by line, and never outlive the driver."""

import atexit
import queue
import signal
import subprocess
import threading
import time
from collections.abc import Iterator

from causes import Cause, causing
from logs import watch

_processes = []

# Put before a command, it makes each write to standard output and standard error fail, as on a full disk.
WITH_FULL_LOG = ("sh", "-c", 'exec "$@" >/dev/full 2>&1', "sh")


class Died(Exception):
    """The process exited, or printed nothing before the deadline."""


class Silent(Died):
    """The process printed nothing before the deadline."""


class Process:
    """A child whose output arrives as a queue of lines; its standard error goes to a log file.

    With `logged`, its standard output does too. `is_server` marks a broker or a controller, whose warnings all count.
    """

    def __init__(self, name, command, log, directory=None, logged=False, is_server=False):
        self.name = name
        self._log = log
        self._logged = logged
        # What it causes when it starts, or gets a signal.
        self.causes = (Cause.NEW_LEADER,) if is_server else ()
        with log.open("ab") as errors, causing(*self.causes):
            self._child = subprocess.Popen(
                command,
                cwd=directory,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=errors,
                text=True,
                bufsize=1,
            )
        watch(log, is_server)
        self.pid = self._child.pid
        _processes.append(self)
        self._lines = queue.Queue()
        threading.Thread(target=self._read, daemon=True).start()

    def _read(self):
        for line in self._child.stdout:
            if self._logged:
                with self._log.open("a") as log:
                    log.write(line)
            self._lines.put(line.rstrip("\n"))
        self._lines.put(None)

    def send_line(self, line):
        try:
            self._child.stdin.write(line + "\n")
        except OSError as error:
            raise Died(f"{self.name} is gone: {error}; {self.last_output()}") from error

    def signal(self, number):
        with causing(*self.causes if number != signal.SIGUSR1 else ()):
            self._child.send_signal(number)

    def until(self, deadline):
        """Returns the next line of output. Raises `Died` if none arrives before the deadline."""
        try:
            line = self._lines.get(timeout=max(0, deadline - time.monotonic()))
        except queue.Empty:
            raise Silent(f"{self.name} printed nothing in time; {self.last_output()}") from None
        if line is None:
            raise Died(f"{self.name} ended early; {self.last_output()}")
        return line

    def lines_so_far(self) -> Iterator[str]:
        """The lines of output that have arrived. Raises `Died` if the process has exited."""
        while not self._lines.empty():
            yield self.until(0)

    def processor_seconds(self):
        """The user and system CPU time of the process so far."""
        # The id that `clock_getcpuclockid` returns on Linux. `/proc` counts only whole ticks of 10 ms.
        return time.clock_gettime(~self._child.pid << 3 | 2)

    def running(self):
        return self._child.poll() is None

    def ended(self, seconds):
        """Waits for the process to exit. Returns the exit code, or None if the process had to be killed."""
        try:
            return self._child.wait(seconds)
        except subprocess.TimeoutExpired:
            self.kill()
            return None

    def kill(self):
        """Kills the process (SIGKILL), if it is still running."""
        if self.running():
            self.signal(signal.SIGKILL)
            self._child.wait()

    def last_output(self):
        tail = self._log.read_text(errors="replace").splitlines()[-5:]
        return " | ".join(tail) or "its log is empty"


@atexit.register
def kill_all():
    """Kills every started process that is still running."""
    while _processes:
        _processes.pop().kill()
