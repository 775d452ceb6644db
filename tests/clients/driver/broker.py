"""The example broker: one process per scenario, whose counters are read while clients are connected."""

import json
import re
import signal
import time

from process import Died, Process

# With this option a single node has Kafka's default, and does not sync each append.
NO_FLUSHES = f"--config=log.flush.interval.messages={2**63 - 1}"


class Broker:
    """A running broker on a free port of the loopback address. Without `--data-dir` it is in memory."""

    def __init__(self, program, log, *flags):
        self._command = [str(program), "--auto-create", "off", *flags]
        options = {flag.partition("=")[0] for flag in flags}
        if "--data-dir" not in options:
            self._command.append("--in-memory")
        if "--controllers" in options:
            self._command.append("--config=log.retention.hours=168")
        self._log = log
        self.address = "127.0.0.1:0"
        self.start()

    def start(self, *flags):
        """Starts the broker, on the same port as before. These flags apply to this run only."""
        command = [*self._command, *flags, "--listen", self.address]
        self.process = Process("the broker", command, self._log, is_server=True)
        self.address = self._await(r"127\.0\.0\.1:\d+")[0]

    def crash(self):
        """Kills the broker (SIGKILL)."""
        self.process.kill()

    def await_log(self, text, count, seconds):
        """Waits until `text` occurs `count` times in the log, which spans restarts."""
        deadline = time.monotonic() + seconds
        while self._log.read_text(errors="replace").count(text) < count:
            if time.monotonic() > deadline:
                raise Died(f"the broker did not log {text!r}; {self.process.last_output()}")
            time.sleep(0.05)

    def stats(self):
        """Returns the broker's current counters."""
        self.process.signal(signal.SIGUSR1)
        return self._counters()

    def stop(self):
        """Stops the broker. Returns its final counters."""
        self.process.signal(signal.SIGTERM)
        last = self._counters()
        if self.process.ended(10) != 0:
            raise Died(f"the broker did not end cleanly; {self.process.last_output()}")
        return last

    def _counters(self):
        return flatten(json.loads(self._await(r"^stats (\{.*\})$")[1]))

    def _await(self, pattern):
        deadline = time.monotonic() + 60
        while True:
            if found := re.search(pattern, self.process.until(deadline)):
                return found


def flatten(counters):
    """Flattens the nested fetch counters into top-level keys: `fetches_full` and so on."""
    fetches = {f"fetches_{kind}": count for kind, count in counters["fetches"].items()}
    clients = {"clients": [flatten(client) for client in counters["clients"]]} if "clients" in counters else {}
    return {**counters, **fetches, **clients}


class ExternalBroker:
    """An external broker, Apache Kafka itself for example. It has no counters."""

    def __init__(self, address):
        self.address = address

    def stats(self):
        return None

    def stop(self):
        return None
