"""Installs the clients, runs the scenarios, and reports the results."""

import argparse
import multiprocessing
import os
import shutil
import sys
import textwrap
from collections.abc import Callable, Collection
from contextlib import redirect_stdout
from functools import partial
from pathlib import Path

import addresses
import broker_layer
import catalog
import check
import command_line
import compatibility
import concurrent_sends
import diskless
import exactly_once
import expected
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
import stale_offsets
import standalone
import static_members
import steady_sends
import stored_groups
import streams
import streams_groups
import table
import tools
import transform
import word_count
from broker import Broker, ExternalBroker
from client import Failed
from client_report import ClientReport
from kafka import KafkaNode
from kinds import ALL_KINDS, CONFLUENT, FRANZ_GO, JAVA, KAFKA_GO, KAFKA_PYTHON, KCAT, KINDS, OLD_KINDS, WORK, Kind
from launcher import Launcher
from listing import add_list_option, print_list
from logs import check_logs, forget_logs
from process import Died, kill_all
from programs import Missing, build, limit
from turns import TURNS, Turns, add_turn_option

# The timeout of a run with one turn, including installation. A run of all turns has it for each.
TURN_SECONDS = 2400
LOGS, DATA = WORK / "logs", WORK / "data"
# Flags of the example broker: drop Produce responses, and assign groups without delay.
LOSSES = "--drop-responses=0.05"
SHORT_INTERVALS = "--heartbeat=500", "--rebalance-delay=0"
# The name prefixes of the scenarios that `--turn` never leaves out.
IN_EACH_TURN = (
    "idempotent",
    "transactions",
    "diskless-s3",
    "refusals-node",
    "refusals-diskless",
    refused_transactions.PREFIX,
    expired_producers.PREFIX,
    queued_transactions.PREFIX,
    *linked.IN_CI,
    table.PREFIX,
)


def main():
    options = arguments()
    if options.list:
        return print_list(catalog.DESCRIPTIONS, partial(catalog.is_selected, prefixes=options.only.split(",")))
    seconds = TURN_SECONDS * (TURNS if options.turn is None else 1)
    limit(seconds)
    report = ClientReport()
    shutil.rmtree(LOGS, ignore_errors=True)
    LOGS.mkdir(parents=True, exist_ok=True)
    is_example = not (options.against or options.kafka)
    program = (options.program or build("broker")) if is_example else None
    commands = installed(report, options.clients)
    kinds = [kind for kind in commands if kind in KINDS]
    turns = Turns(options.turn)

    def example(log, *flags):
        """Starts the broker of a scenario: the example broker, unless the options select another."""
        if options.against:
            return ExternalBroker(options.against)
        if options.kafka:
            return KafkaNode(WORK / "kafka", log, *flags)
        return Broker(program, log, *flags)

    offered: set[str] = set()

    def run_scenario(name, steps, *parameters, flags=(), start=example, by_default=True):
        """Runs the steps against a new broker. An exception counts as one failure of the scenario."""
        assert catalog.key_of(name), f"`--list` lacks {name}"
        offered.add(name)
        # The turn is dealt first, so that `--only` moves no scenario to another one.
        is_dealt = not name.startswith((*IN_EACH_TURN, check.PREFIX))
        is_due = (not is_dealt or turns.takes_next()) if by_default else bool(options.only)
        if not is_due or not name.startswith(tuple(options.only.split(","))):
            return
        report.begin(name)
        try:
            broker = start(LOGS / f"{name}.broker.log", *flags)
            steps(report, broker, Launcher(name, commands, broker.address, LOGS), *parameters)
            if stats := broker.stop():
                report.add_stats(stats)
        except Missing as error:
            missing(report, name, error)
        except (Died, Failed) as error:
            report.fail(name, error)
        finally:
            check_logs(report, expected.of_clients(name))
            kill_all()
            forget_logs()

    def memory() -> None:
        in_memory(run_scenario, commands, options.record, program)
        if not options.against:
            concurrent_sends.run_scenarios(run_scenario, commands, example, options.kafka)
        situations = [it for it in table.SITUATIONS if it not in table.ON_S3]
        table.run_situations(run_scenario, situations, commands, options, program)
        if is_example:
            check.run_scenarios(run_scenario, program, options.turn, has_kafka=JAVA in commands)
            steady_sends.run_scenarios(run_scenario, commands)

    def files() -> None:
        with_files(run_scenario, kinds, options, program)
        table.run_situations(run_scenario, table.ON_S3, commands, options, program)

    # Kafka's node has one directory, and an external broker one set of topics.
    if is_example:
        side_by_side(report, memory, files, seconds)
    else:
        memory()
        files()
    if options.against:
        print_left_out(offered, commands, options)
    report.close(options.outcomes)
    return 1 if report.failed else 0


def print_left_out(offered: Collection[str], commands: dict[Kind, list[str]], options: argparse.Namespace) -> None:
    """Names the scenarios that these clients have with the example broker, and not with `--against`."""
    left_out = []

    def note(name: str, *_: object, by_default: bool = True, **__: object) -> None:
        if by_default and name not in offered:
            left_out.append(name)

    # No scenario starts, so the program need not exist.
    program, with_example = Path("broker"), argparse.Namespace(**vars(options) | {"against": None})
    in_memory(note, commands, options.record, program)
    with_files(note, [kind for kind in commands if kind in KINDS], with_example, program)
    table.run_situations(note, table.SITUATIONS, commands, with_example, program)
    print("\nleft out, since they start, restart or configure a broker of their own:")
    print(textwrap.fill(", ".join(left_out), 120, break_on_hyphens=False))
    print(f"For retries, restarts and failed writes: cargo run -p kafka-coordination-check -- {options.against}")


def side_by_side(report, first, second, seconds):
    """Runs `second` in a child process, since scenarios spend most of their time waiting. Prints its output last."""
    output, (receiver, sender) = LOGS / "output.txt", multiprocessing.Pipe(duplex=False)

    def run_child():
        limit(seconds)
        report.reset()
        with output.open("w") as file, redirect_stdout(file):
            second()
        sender.send(report)

    child = multiprocessing.get_context("fork").Process(target=run_child, daemon=True)
    child.start()
    sender.close()
    first()
    try:
        report.merge(receiver.recv())
    except EOFError:
        report.fail("the scenarios with files", "their process has ended early")
    print(output.read_text(), end="", flush=True)


def in_memory(run_scenario, commands, record, program):
    """The scenarios that share no files with others. Most of their brokers have no data directory."""
    is_example = program is not None
    kinds = [kind for kind in commands if kind in KINDS]
    for kind in kinds:
        run_scenario(f"life-{kind.name}", scenarios.life, kind)
    for kind in (JAVA, CONFLUENT, *OLD_KINDS):
        if kind in commands:
            run_scenario(f"compatibility-{kind.name}", compatibility.compatibility, kind, flags=SHORT_INTERVALS)
    if KCAT in commands and is_example:
        run_scenario("large-batches", large_batches.large_batches, commands[KCAT], flags=large_batches.FLAGS)
    if len(kinds) > 1:
        run_scenario("together", scenarios.together, kinds)
    for kind in kinds:
        run_scenario(f"group-{kind.name}", groups.classic, kind)
        if kind.name in groups.CONSUMER_PROTOCOL_CLIENTS:
            run_scenario(f"next-generation-{kind.name}", groups.consumer_protocol, kind, flags=SHORT_INTERVALS[:1])
            run_scenario(f"rolling-{kind.name}", rolling.rolling, kind, flags=SHORT_INTERVALS)
    if CONFLUENT in kinds:
        run_scenario("pattern", pattern.pattern, CONFLUENT, flags=SHORT_INTERVALS)
    if FRANZ_GO in kinds:
        run_scenario("own-tests", own_tests.franz_go, flags=SHORT_INTERVALS[1:])
        run_scenario("share-franz-go", share.franz_go, flags=share.SHORT_INTERVALS)
    if JAVA in kinds:
        run_scenario("tools", tools.tools, record, flags=SHORT_INTERVALS)
        # Kafka fails it, so there it runs only if it is named.
        run_scenario("share-quiet", share.quiet_topic, flags=share.SHORT_INTERVALS, by_default=is_example)
    if kinds and is_example:
        for code in (71, 70):
            run_scenario(f"answer-{code}", scenarios.faults, kinds, code, flags=[f"--answer-{code}-once"])
    if is_example and (producers := [kind for kind in kinds if kind in (JAVA, CONFLUENT)]):
        node = partial(refusals.ProxiedBroker, program)
        run_scenario("refusals-node", refusals.of_single_node, producers, flags=["--memory-bytes=64M"], start=node)
        # Java's jars have the controller and the tools.
        if JAVA in kinds:
            run_scenario("refusals-cluster", refusals.of_cluster, producers, start=partial(refusals.Cluster, program))
    if is_example:
        for example in standalone.EXAMPLES:
            on_standalone(run_scenario, commands, example)
    if is_example and {JAVA, CONFLUENT, KAFKA_PYTHON, KAFKA_GO} <= commands.keys():
        diskless_node = partial(standalone.Example, "diskless")
        run_scenario("diskless-empty-markers", stale_offsets.empty_markers, start=diskless_node)
    if is_example and KAFKA_GO in commands:
        run_scenario(
            "diskless-empty-last-batch", stale_offsets.last_batch, start=partial(standalone.Example, "diskless")
        )
    if is_example and JAVA in kinds:
        run_scenario("test-broker-faults", in_process.faults, start=in_process.TestBroker)
        login = in_process.USER, in_process.PASSWORD
        run_scenario("test-broker-login", in_process.login, flags=login, start=in_process.TestBroker)
    if is_example:
        at_limits(run_scenario)
    if JAVA in kinds and CONFLUENT in kinds:
        # Kafka fails its last step, so there it runs only if it is named.
        run_scenario("static-members", static_members.restarts, flags=SHORT_INTERVALS, by_default=is_example)
    if is_example:
        addresses.run_scenarios(run_scenario, kinds, program)
        late_requests.run_scenarios(run_scenario, commands, program)
        refused_transactions.run_scenarios(run_scenario, commands, program)
        expired_producers.run_scenarios(run_scenario, commands)


def at_limits(run_scenario: Callable[..., None]) -> None:
    """These need no client."""
    start = {example: partial(standalone.Example, example) for example in standalone.EXAMPLES}
    option = "--memory-bytes"
    run_scenario("limits-ids-broker", limits.transactional_ids, option, flags=[f"{option}=1M"])
    option, on_diskless = "--transaction-memory-mib", partial(run_scenario, start=start["diskless"])
    on_diskless("limits-ids-diskless", limits.transactional_ids, option, flags=[f"{option}=1"])
    on_diskless("limits-timeout-diskless", limits.transaction_timeout)
    for example in standalone.EXAMPLES:
        run_scenario(f"limits-surroundings-{example}", limits.surroundings, start=start[example])


def on_standalone(run_scenario: Callable[..., None], kinds: Collection[Kind], example: str) -> None:
    """Clients on an example that is built on `wire::standalone`, with its defaults and without a proxy."""

    def run(what: str, steps: Callable[..., None], *parameters: object, by_default: bool = True) -> None:
        start = partial(standalone.Example, example)
        run_scenario(f"standalone-{what}-{example}", steps, *parameters, start=start, by_default=by_default)

    if KCAT in kinds:
        run("kcat", compatibility.compatibility, KCAT)
    if consumers := [kind for kind in kinds if kind in (JAVA, CONFLUENT)]:
        run("times", standalone.times, consumers)
    if JAVA in kinds:
        run("topics", standalone.topics)
        run("transactions", operator_tools.transactions)
        run("recreation", stale_offsets.recreation)
        run("streams", standalone.word_count, by_default=False)
    if FRANZ_GO in kinds:
        run("own-tests", own_tests.franz_go, by_default=False)


def with_files(run_scenario, kinds, options, program):
    """The scenarios that use DATA or other files in WORK, and those of the small example brokers."""
    is_example = program is not None
    if kinds and not options.against:
        run_scenario("transactions", exactly_once.transactions, kinds, flags=(*storage_flags(), LOSSES))
        if JAVA in kinds:
            run_scenario("killed", killed.killed, kinds, flags=(*storage_flags(), *SHORT_INTERVALS))
            run_scenario("share", share.java_clients, flags=(*storage_flags(), *share.SHORT_INTERVALS))
            run_scenario("streams", streams.streams, flags=(*storage_flags(), *SHORT_INTERVALS))
            run_scenario(
                "streams-group", streams_groups.group, flags=(*storage_flags(), *streams_groups.SHORT_INTERVALS)
            )
    if JAVA in kinds and is_example:
        run_scenario(
            "streams-barrier", streams_groups.barrier, DATA, flags=(*storage_flags(), *streams_groups.SHORT_INTERVALS)
        )
    if is_example:
        run_scenario("command-line", command_line.command_line, program, flags=(*storage_flags(), "--topic=demo:3"))
    if kinds and is_example:
        run_scenario("idempotent", exactly_once.idempotent, kinds, options.records, flags=(*storage_flags(), LOSSES))
    # These small example brokers rely on topic auto-creation, which franz-go does not request.
    host_clients = [kind for kind in kinds if kind != FRANZ_GO]
    for name, directory in (("memory", ()), ("objects", (hosts.directory(WORK),))):
        if host_clients and is_example:

            def host(log, name=name, directory=directory):
                return hosts.Host(build(name), log, *directory)

            store = Path(*directory) if directory else None
            run_scenario(f"host-{name}", hosts.exactly_once, host_clients, store, start=host)
    if transformers := [kind for kind in kinds if kind in (JAVA, CONFLUENT)]:
        run_scenario("transform", transform.transform, transformers, flags=SHORT_INTERVALS)
        if is_example:

            def one_file(log):
                return hosts.Host(standalone.program("exactly-once"), log)

            run_scenario("host-exactly-once", transform.transform, transformers, start=one_file)
            for kind in transformers:
                data = Path(hosts.directory(WORK, "exactly-once"))

                def durable(log: Path, data: Path = data) -> hosts.Host:
                    return hosts.Host(standalone.program("exactly-once"), log, f"--data-dir={data}")

                run_scenario(f"host-exactly-once-restart-{kind.name}", restart.restart, kind, data, start=durable)
            run_scenario("host-exactly-once-released", released.serves_all, transformers[-1], start=released.start)

            def on_directory(log: Path, *flags: str) -> diskless.Brokers:
                return diskless.Brokers(build("diskless", "s3"), log, *diskless.QUICK_PUTS, *flags, on_s3=False)

            def on_s3(log: Path, proxy: hosts.LossyProxy | None = None) -> diskless.Brokers:
                return diskless.Brokers(build("diskless", "s3"), log, *diskless.QUICK_PUTS, on_s3=True, proxy=proxy)

            def holding(log: Path) -> diskless.Brokers:
                return on_s3(log, refusals.HoldingProxy())

            run_scenario("diskless-directory", transform.transform, transformers, start=on_directory)
            if JAVA in kinds:
                run_scenario("diskless-retention", operator_tools.retention, start=on_directory)
                run_scenario("diskless-compaction", word_count.compaction, start=on_directory)
            run_scenario("diskless-s3", diskless.takeovers, transformers, start=on_s3)
            run_scenario("refusals-diskless", refusals.of_diskless, transformers, start=holding)
    if is_example and JAVA in kinds and CONFLUENT in kinds:
        run_scenario("host-stored-groups", stored_groups.kills, start=stored_groups.Example)
    if is_example and JAVA in kinds:
        proxied = partial(late_requests.DelayingProxy, stored_groups.Example)
        run_scenario("host-stored-groups-load", stored_groups.sync_during_load, start=proxied)
    if is_example and (consumers := [kind for kind in kinds if kind in pattern.LARGE_OR_QUOTED]):
        starts = {"diskless": partial(standalone.Example, "diskless"), "broker-layer": partial(broker_layer.Brokers, 1)}
        for name, start in starts.items():
            run_scenario(f"regexes-{name}", pattern.on_the_broker, consumers, start=start)
    if is_example:
        broker_layer.run_scenarios(run_scenario, kinds)
        queued_transactions.run_scenarios(run_scenario, kinds)
        linked.run_scenarios(run_scenario, kinds, is_selected=bool(options.only))


def arguments():
    parser = argparse.ArgumentParser(prog="tests/clients/run", description=__doc__)
    names = [kind.name for kind in ALL_KINDS]
    parser.add_argument("clients", nargs="*", default=names, metavar="CLIENT", help=f"of {', '.join(names)} (all)")
    parser.add_argument("--kafka", action="store_true", help="one node of Apache Kafka instead of the example broker")
    parser.add_argument("--against", metavar="HOST:PORT", help="a broker that runs already, without its counters")
    parser.add_argument("--only", default="", metavar="NAME[,NAME]", help="scenarios with these name prefixes (all)")
    parser.add_argument(
        "--records", type=int, default=100_000, metavar="N", help="of each partition in `idempotent` (100000)"
    )
    parser.add_argument("--program", metavar="PATH", help="a broker that is built already")
    parser.add_argument("--record", action="store_true", help="record Kafka's results in `tools` and the situations")
    parser.add_argument("--outcomes", metavar="FILE", help="where to write the result of each check, as JSON")
    add_list_option(parser)
    add_turn_option(parser)
    options = parser.parse_args()
    if unknown := set(options.clients) - set(names):
        parser.error(f"no such client: {', '.join(sorted(unknown))}")
    # The situations need it to read what is stored.
    if options.only.startswith(table.PREFIX.rstrip("-")):
        options.clients.append(KCAT.name)
    return options


def storage_flags():
    """Empties the data directory. Returns the flags that make a broker store small segments in it."""
    shutil.rmtree(DATA, ignore_errors=True)
    return f"--data-dir={DATA}", "--segment-bytes=262144"


def installed(report, names):
    """Installs the clients and returns their commands. A failed installation is skipped, or with CI=true fails."""
    commands = {}
    for kind in ALL_KINDS:
        if kind.name in names:
            try:
                commands[kind] = kind.install()
                print(f"installed {kind.name}", flush=True)
            except Missing as error:
                missing(report, kind.name, error)
    return commands


def missing(report: ClientReport, what: str, error: Missing) -> None:
    (report.fail if os.environ.get("CI") == "true" else report.skip)(what, error)


sys.exit(main())
