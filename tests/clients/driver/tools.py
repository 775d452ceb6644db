"""Kafka's console tools: each must print the same output as it does against Apache Kafka."""

import time
from difflib import unified_diff

import transcript
from client import Failed
from kinds import HERE, JAVA
from report import Report

TRANSCRIPTS = HERE / "tools"
TOOL_SECONDS = 60

# The main classes of the scripts in Kafka's distribution.
CLASSES = {
    "kafka-configs": "ConfigCommand",
    "kafka-console-consumer": "consumer.ConsoleConsumer",
    "kafka-console-producer": "ConsoleProducer",
    "kafka-consumer-groups": "consumer.group.ConsumerGroupCommand",
    "kafka-delete-records": "DeleteRecordsCommand",
    "kafka-get-offsets": "GetOffsetShell",
    "kafka-groups": "GroupsCommand",
    "kafka-log-dirs": "LogDirsCommand",
    "kafka-reassign-partitions": "reassign.ReassignPartitionsCommand",
    "kafka-share-groups": "consumer.group.ShareGroupCommand",
    "kafka-streams-groups": "streams.StreamsGroupCommand",
    "kafka-topics": "TopicCommand",
    "kafka-transactions": "TransactionsCommand",
}


class Tools:
    """Runs the tools, all in one JVM."""

    def __init__(self, launcher):
        self._address, self._file = launcher.address, launcher.log("input")
        self._process = launcher.java("Tools")

    def run(self, command, input=()):
        """Runs a tool. Returns its output, followed by its exit code unless that is 0."""
        self.begin(command, input)
        return self.finish()

    def begin(self, command, input=()):
        name, *arguments = command.split()
        if "FILE" in arguments:
            self._file.write_text("\n".join(input))
            arguments[arguments.index("FILE")] = str(self._file)
        tool = f"org.apache.kafka.tools.{CLASSES[name]}"
        self._process.send_line("\t".join([tool, "--bootstrap-server", self._address, *arguments]))
        self._process.send_line("\t".join(input))

    def finish(self):
        printed = []
        deadline = time.monotonic() + TOOL_SECONDS
        while (line := self._process.until(deadline)).startswith("| "):
            printed.append(line[2:])
        ending = [] if line == "exit 0" else [line]
        return transcript.normalize(printed, self._address) + ending


def tools(report, broker, launcher, is_recording):
    """Kafka's console tools for topics, configs, records, offsets, groups and transactions, and the formatters of the
    internal topics. Each prints what `tools/*.txt` has, which is what it prints with Apache Kafka. With `--record`, it
    rewrites those transcripts.
    """
    run = Tools(launcher).run
    client = launcher(JAVA)
    for path in sorted(TRANSCRIPTS.glob("*.txt")):
        group = launcher.group(JAVA, path.stem)
        steps = transcript.read(path)
        for number, step in enumerate(steps):
            if step.mark == "%":
                execute(step.command.split(), client, group)
                continue
            printed = run(step.command, step.input)
            if is_recording:
                steps[number] = step._replace(output=printed)
            else:
                compare(report, f"{path.stem}: {step.command}", step.output, printed)
        for member in list(group.members):
            group.leave(member)
        if is_recording:
            transcript.write(path, steps)
    client.quit()


def compare(report: Report, what: str, recorded: list[str], printed: list[str]) -> None:
    changes = list(unified_diff(recorded, printed, lineterm="", n=0))[2:]
    changes = [line for line in changes if not line.startswith("@@")]
    report.check(what, not changes, "\n     ".join(["", *changes]))


def execute(words, client, group):
    """Executes a `%` step with the client or the group member."""
    match words:
        case ["client", *command]:
            client.do(*command)
        case ["member", "join", protocol, *topics]:
            group.protocol = protocol
            group.join(*topics)
        case ["member", "leave"]:
            group.leave(group.members[0])
        case ["member", *command]:
            group.members[0].do(*command)
        case _:
            raise Failed(f"no such step: {' '.join(words)}")
