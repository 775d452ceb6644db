"""Runs kafka-dump-log, and parses what it reports about the batches and the control records."""

import json
import re
from dataclasses import dataclass

import java

TOOL = "org.apache.kafka.tools.DumpLogSegments"


@dataclass(frozen=True)
class Dump:
    batches: int
    invalid: int
    # In log order: the elected leaders, and the ids of each voter set.
    leaders: list
    voter_sets: list
    # Whether the output has a snapshot header and a snapshot footer.
    has_header_and_footer: bool


def dump(*files):
    printed = java.tool(TOOL, "--print-data-log", "--files", ",".join(map(str, files)))
    valid = re.findall(r"isvalid: (\w+)", printed)
    leaders = [json.loads(record)["leaderId"] for record in re.findall(r"LeaderChange:? (\{.*\})", printed)]
    voter_sets = [
        sorted(voter["voterId"] for voter in json.loads(record)["voters"])
        for record in re.findall(r"KRaftVoters:? (\{.*\})", printed)
    ]
    has_header_and_footer = "SnapshotHeader" in printed and "SnapshotFooter" in printed
    return Dump(len(valid), valid.count("false"), leaders, voter_sets, has_header_and_footer)
