"""What `--list` prints. A scenario's name begins with one of these keys, and may go on with a client or a broker."""

import addresses
import broker_layer
import check
import command_line
import compatibility
import concurrent_sends
import consumer_situations
import diskless
import exactly_once
import expired_producers
import groups
import hosts
import in_process
import killed
import large_batches
import late_requests
import limits
import linked
import operator_tools
import own_tests
import pattern
import queued_transactions
import refusals
import refused_transactions
import released
import restart
import rolling
import scenarios
import share
import situations
import stale_offsets
import standalone
import static_members
import steady_sends
import stored_groups
import streams
import streams_groups
import tools
import transform
import word_count
from listing import Descriptions

DESCRIPTIONS: Descriptions = {
    "life": scenarios.life,
    "compatibility": compatibility.compatibility,
    "large-batches": large_batches.large_batches,
    "command-line": command_line.command_line,
    "limits-ids": limits.transactional_ids,
    "limits-timeout": limits.transaction_timeout,
    "limits-surroundings": limits.surroundings,
    "addresses": addresses.run_scenarios,
    "check": check.run_scenarios,
    "together": scenarios.together,
    "answer": scenarios.faults,
    "group": groups.classic,
    "next-generation": groups.consumer_protocol,
    "rolling": rolling.rolling,
    "pattern": pattern.pattern,
    "regexes": pattern.on_the_broker,
    "static-members": static_members.restarts,
    "own-tests": own_tests.franz_go,
    "share": share.java_clients,
    "share-quiet": share.quiet_topic,
    "share-franz-go": share.franz_go,
    "tools": tools.tools,
    "streams": streams.streams,
    "streams-group": streams_groups.group,
    "streams-barrier": streams_groups.barrier,
    "killed": killed.killed,
    "idempotent": exactly_once.idempotent,
    "transactions": exactly_once.transactions,
    "host-memory": hosts.exactly_once,
    "host-objects": "See `host-memory`.",
    "late-copies": late_requests.copies,
    "late-commits": late_requests.commits_without_fault,
    "late-pool": late_requests.pool,
    "linked": linked.run_scenarios,
    "expired-producer": expired_producers.run_scenarios,
    "concurrent-sends": concurrent_sends.run_scenarios,
    "steady-sends": steady_sends.run_scenarios,
    "queued-transactions": queued_transactions.run_scenarios,
    "host-stored-groups": stored_groups.kills,
    "host-stored-groups-load": stored_groups.sync_during_load,
    "host-broker-layer": broker_layer.copies,
    "host-broker-layer-descriptors": broker_layer.idle_connections,
    "check-broker-layer": "The same as `check`, on one broker of `examples/broker_layer` and on two.",
    "transform": transform.transform,
    "host-exactly-once": "The same as `transform`, on `examples/exactly_once`, through the proxy of `host-memory`.",
    "host-exactly-once-restart": restart.restart,
    "host-exactly-once-released": released.serves_all,
    "diskless-directory": "The same as `transform`, on `crates/diskless`, through the proxy of `host-memory`.",
    "diskless-retention": operator_tools.retention,
    "diskless-compaction": word_count.compaction,
    "diskless-empty-markers": stale_offsets.empty_markers,
    "diskless-empty-last-batch": stale_offsets.last_batch,
    "diskless-s3": diskless.takeovers,
    "refusals-node": refusals.of_single_node,
    "refusals-cluster": refusals.of_cluster,
    "refusals-diskless": refusals.of_diskless,
    "refused-transaction": refused_transactions.run_scenarios,
    "test-broker-faults": in_process.faults,
    "test-broker-login": in_process.login,
    "standalone-kcat": "The same as `compatibility`, for kcat.",
    "standalone-times": standalone.times,
    "standalone-topics": standalone.topics,
    "standalone-transactions": operator_tools.transactions,
    "standalone-recreation": stale_offsets.recreation,
    "standalone-streams": standalone.word_count,
    "standalone-own-tests": "The same as `own-tests`.",
    "situation-restart": situations.restart,
    "situation-backlog": situations.backlog,
    "situation-unwritable": situations.unwritable,
    "situation-large": situations.too_large,
    "situation-recreation": situations.recreation,
    "situation-given-up": situations.given_up,
    "situation-compacted": consumer_situations.compacted,
    "situation-epoch-0": consumer_situations.epoch_zero,
    "situation-old-epoch": consumer_situations.old_epoch,
    "situation-expired": consumer_situations.expired,
}


def is_selected(key: str, prefixes: list[str]) -> bool:
    """Whether `--only` with these prefixes selects a scenario that the key describes."""
    return any(key.startswith(prefix) or key == key_of(prefix) for prefix in prefixes)


def key_of(name: str) -> str | None:
    """The key that describes the scenario of this name."""
    return max(filter(name.startswith, DESCRIPTIONS), key=len, default=None)
