"""Transcripts of Kafka's console tools: commands with their output, normalized so that runs can be compared."""

import re
from collections import namedtuple

# A command, with its input and output. The line prefixes of a transcript:
#   $ TOOL ARGUMENT ...      one of Kafka's tools; the broker's address is added
#   % client COMMAND ...     what the Java client does meanwhile
#   % member COMMAND ...     what a member of the Java client does, in the group that is named like the file
#   < LINE                   what the tool reads, from standard input or from the file that it is given as FILE
# The lines up to the next command are the tool's output. Lines that begin with # are comments.
Step = namedtuple("Step", "mark command input output comment")

# Regexes for output that differs from run to run, and their placeholders.
VARYING = [
    (r"\s+", " "),
    # A transaction's timeout is followed by its start time and its duration.
    (r"(?<= 60000 )1\d{12} \d+\b", "TIME DURATION"),
    (r"\b1\d{12}\b", "TIME"),
    (r"\b[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}\b", "UUID"),
    # A UUID in Kafka's Base64 format: the last of its 22 characters encodes only two bits.
    (r"(?<![\w-])[\w-]{21}[AQgw](?![\w-])", "ID"),
]
# The configs of a topic are printed in arbitrary order. Some values contain commas.
CONFIGS = re.compile(r"(?<= Configs: )\S+")
BETWEEN_CONFIGS = re.compile(r",(?=[a-z.]+=)")
# A line of a stack trace.
TRACE = re.compile(r"\s+(at |\.\.\. \d+ more)")


def read(path):
    steps, comment = [], []
    for line in path.read_text().splitlines():
        mark, _, rest = line.partition(" ")
        if mark == "#":
            comment.append(line)
        elif mark in ("$", "%"):
            steps.append(Step(mark, rest, [], [], comment))
            comment = []
        elif mark == "<":
            steps[-1].input.append(rest)
        elif line:
            steps[-1].output.append(line)
    return steps


def write(path, steps):
    """Writes the steps with their current output."""
    blocks = []
    for mark, command, input, output, comment in steps:
        lines = [*comment, f"{mark} {command}", *(f"< {line}" for line in input), *output]
        # No blank line follows a command without output.
        blocks.append("\n".join(lines) + ("\n" if output else ""))
    path.write_text("\n".join(blocks))


def normalize(lines, address):
    """Normalizes a tool's output: replaces or removes what differs from run to run."""
    result = []
    # The formatters of the internal topics print records without a newline between them.
    text = re.sub(r'\}(?=\{"key"|Processed)', "}\n", "\n".join(lines))
    for line in text.splitlines():
        if TRACE.match(line):
            continue
        line = line.replace(address, "BROKER")
        for varying, name in VARYING:
            line = re.sub(varying, name, line)
        line = CONFIGS.sub(lambda found: ",".join(sorted(BETWEEN_CONFIGS.split(found[0]))), line)
        if line := line.strip():
            result.append(line)
    return result
