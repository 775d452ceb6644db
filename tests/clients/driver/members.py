"""Members of consumer groups. Each is a process, separate from the client that creates topics and produces.

A member responds like a client of `client.py`, and executes other commands:

    subscribe TOPIC ...                          what it consumes from now on
    poll POLLS ENOUGH                            as in `client.py`
    match PATTERN ...                            consumes the topics that match; Java, which takes one pattern, and
                                                 confluent-kafka only
    grow TOPIC PARTITIONS                        gives the topic more partitions; Java and confluent-kafka only
    assignment                                   prints `assigned TOPIC PARTITION` for each partition that it has
    state                                        prints `found STATE` for its group; Java and confluent-kafka only
    epoch                                        prints `found EPOCH` for its consumer group; Java only
    commit OFFSET                                commits it for each partition that it has, and prints those as
                                                 `assignment` does; Java and confluent-kafka only
    committed TOPIC PARTITIONS                   prints `found PARTITION OFFSET` for each that has one; Java only
    fetches                                      prints `found COUNT` for its Fetch requests; Java, and
                                                 confluent-kafka with `statistics.interval.ms`
    quit                                         leaves the group and ends
"""

import time
from collections import defaultdict

from client import Client, difference
from kinds import sibling

# The polls per round. It bounds how long a member goes without polling.
ROUND = 20
# A rebalance takes a few heartbeat intervals, each of three seconds with the clients' defaults.
TIMEOUT_SECONDS = 60


class Member(Client):
    def __init__(self, kind, command, group, protocol, address, log, configs):
        """`configs` are client configs, which only the Java client and confluent-kafka accept."""
        super().__init__(kind, [*sibling(command, "member"), group, protocol], address, log, *configs)

    def assignment(self):
        """The partitions that the member reports as assigned."""
        lines = self.do("assignment")
        return {(topic, int(partition)) for topic, partition in lines}


class Group:
    """The members of one group, polled concurrently, and what they have consumed."""

    def __init__(self, start, protocol):
        self._start = start
        # The `group.protocol` of the members that join from now on.
        self.protocol = protocol
        self.members = []
        self.joined = 0
        # The consumed records, and at the same index the number of the member that consumed each.
        self.records = []
        self.readers = []
        # A callback that runs during each round of polls.
        self.on_poll = None

    def join(self, *topics, command="subscribe"):
        """Starts a member and subscribes it."""
        member = self._start(self.protocol)
        self.joined += 1
        member.number = self.joined
        self.members.append(member)
        member.do(command, *topics)
        return member

    def leave(self, member):
        self.members.remove(member)
        member.quit()

    def poll(self):
        for member in self.members:
            member.begin("poll", ROUND, 0)
        if self.on_poll:
            self.on_poll()
        for member in self.members:
            records = member.finish()
            self.records += records
            self.readers += [member.number] * len(records)

    def until(self, holds):
        """Polls until `holds()` is true or the timeout elapses. Returns its last result."""
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while time.monotonic() < deadline:
            if holds():
                return True
            self.poll()
        return holds()

    def is_balanced(self, *topics):
        """Whether every partition has one owner, and the members' partition counts differ by at most one."""
        wanted = {(topic, p) for topic, partitions in topics for p in range(partitions)}
        assigned = [member.assignment() for member in self.members]
        counts = [len(partitions) for partitions in assigned]
        return sum(counts) == len(wanted) and set().union(*assigned) == wanted and max(counts) - min(counts) <= 1

    def is_stable(self) -> bool:
        """Whether the broker says so. In a consumer group, each member then has the group's epoch."""
        return self.members[0].do("state") == [("STABLE",)]

    def all_read(self):
        """Whether every member has consumed something."""
        return set(self.readers) >= {member.number for member in self.members}

    def describe(self):
        """Formats each member's partition count per topic, for a report."""
        counts = [defaultdict(int) for _ in self.members]
        for count, member in zip(counts, self.members, strict=True):
            for topic, _ in member.assignment():
                count[topic] += 1
        return ", ".join(str(dict(count)) for count in counts)

    def consumes(self, *batches):
        """Polls until all records of the batches are consumed, and a little longer. Returns the `difference`."""
        self.until(lambda: len(self.records) >= sum(batch.count for batch in batches))
        for _ in range(5):
            self.poll()
        found = difference(self.records, *batches)
        self.records.clear()
        self.readers.clear()
        return found
