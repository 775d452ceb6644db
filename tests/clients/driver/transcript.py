"""What Kafka's console tools print, written down command by command, and what two runs of them have in common."""

import re
from collections import namedtuple

# A command, and what it reads and prints. The marks of a transcript:
#   $ TOOL ARGUMENT ...      one of Kafka's tools; the broker's address is added
#   % client COMMAND ...     what the Java client does meanwhile
#   % member COMMAND ...     and a member of a group, by the same client
#   < LINE                   what the tool reads, from standard input or from the file that it is given as FILE
# The lines up to the next command are what the tool prints. Lines that begin with # are for the reader.
Step = namedtuple("Step", "mark command input output comment")

# What differs from run to run, and the name that stands for it.
VARYING = [
    (r"\s+", " "),
    # Behind the timeout of a transaction stands when it began, and how long ago that is.
    (r"(?<= 60000 )1\d{12} \d+\b", "TIME DURATION"),
    (r"\b1\d{12}\b", "TIME"),
    (r"\b[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}\b", "UUID"),
    # The same 16 bytes in Base64: two bits are left for the last of 22 characters.
    (r"(?<![\w-])[\w-]{21}[AQgw](?![\w-])", "ID"),
]
# The configs of a topic come in no order. Some values have commas.
CONFIGS = re.compile(r"(?<= Configs: )\S+")
BETWEEN_CONFIGS = re.compile(r",(?=[a-z.]+=)")
# Where in its code a tool was.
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
    """Writes the steps down with what they print now."""
    blocks = []
    for mark, command, input, output, comment in steps:
        lines = [*comment, f"{mark} {command}", *(f"< {line}" for line in input), *output]
        # Commands that print nothing stand together with the next one.
        blocks.append("\n".join(lines) + ("\n" if output else ""))
    path.write_text("\n".join(blocks))


def normal(lines, address):
    """What a tool has printed, without what differs from run to run."""
    result = []
    # The formatters of the internal topics print one record behind the other.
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
