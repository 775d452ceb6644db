"""The table of situations, clients and brokers: which cells run, whether each passes, and its Markdown."""

from argparse import Namespace
from collections.abc import Callable, Collection, Iterable
from functools import partial
from itertools import product
from pathlib import Path

import outcomes
import situation_brokers
from applications import IDEMPOTENT, NO_ACKS, VARIANTS, Variant
from consumer_situations import COMPACTED, CONSUMER_SITUATIONS, EPOCH_ZERO
from kinds import AIOKAFKA, CONFLUENT, FRANZ_GO, JAVA, KAFKA_GO, KAFKA_PYTHON, KAFKAJS, KCAT, SARAMA, WORK, Kind
from launcher import Launcher
from outcomes import RECORDING, Flaw, Outcome
from report import Report
from situation_brokers import DISKLESS, EXAMPLE, KAFKA
from situations import BACKLOG, FAULTS, GIVEN_UP, LARGE_FIRST, LARGE_LATER, RESTART, UNWRITABLE, Situation

PREFIX = "situation-"
SITUATIONS = [*FAULTS, *CONSUMER_SITUATIONS]
# `diskless` runs these on MinIO. That has one directory, so they run in the process of its other scenarios.
ON_S3 = BACKLOG, UNWRITABLE
TITLES = {KAFKA: "Apache Kafka 4.4.0", DISKLESS: "`diskless`", EXAMPLE: "The example broker"}
# The last outcomes of each scenario.
RESULTS = WORK / "table"

# The cells that run without `--only`, and so in CI. They are quick, and chance decides little in them.
BY_DEFAULT = {
    (RESTART.name, DISKLESS): [*map(Variant, (JAVA, CONFLUENT, FRANZ_GO, KAFKA_PYTHON)), Variant(AIOKAFKA, IDEMPOTENT)],
    (BACKLOG.name, DISKLESS): [Variant(CONFLUENT), Variant(CONFLUENT, NO_ACKS), Variant(FRANZ_GO)],
    (LARGE_LATER.name, EXAMPLE): [it for it in LARGE_LATER.variants if it.kind in (JAVA, SARAMA, KAFKAJS)],
    (GIVEN_UP.name, EXAMPLE): [Variant(CONFLUENT, IDEMPOTENT)],
    (COMPACTED.name, DISKLESS): [Variant(KAFKA_GO)],
    (EPOCH_ZERO.name, DISKLESS): [Variant(JAVA), Variant(FRANZ_GO)],
}

# The flaws that timing decides in single cells, with the highest counts that pass. README.md explains each.
EXPLAINED = {
    # One send can wait for metadata for its whole minute.
    (UNWRITABLE.name, DISKLESS, Variant(JAVA)): {Flaw.FAILED: 1},
    (UNWRITABLE.name, EXAMPLE, Variant(JAVA)): {Flaw.FAILED: 1},
    # The records of the batch that is split.
    (LARGE_FIRST.name, DISKLESS, Variant(JAVA)): {Flaw.REORDERED: 20},
    # No broker orders two connections. A batch of kafka-go has up to 100 records.
    (UNWRITABLE.name, DISKLESS, Variant(KAFKA_GO)): {Flaw.REORDERED: 100},
    (BACKLOG.name, DISKLESS, Variant(KAFKA_GO)): {Flaw.REORDERED: 100},
}


def scenario_name(situation: Situation, broker: str) -> str:
    return f"{PREFIX}{situation.name}-{broker}"


def cell_name(situation: Situation, variant: Variant) -> str:
    return f"{situation.name}: {variant.name}"


def results_of(situation: Situation, broker: str) -> Path:
    return RESULTS / f"{scenario_name(situation, broker)}.json"


def brokers_of(situation: Situation) -> list[str]:
    """`diskless` forms no cluster."""
    return [KAFKA, EXAMPLE] if situation is GIVEN_UP else [KAFKA, DISKLESS, EXAMPLE]


def run_situations(
    run_scenario: Callable[..., None],
    situations: Iterable[Situation],
    kinds: Collection[Kind],
    options: Namespace,
    program: Path | None,
) -> None:
    """Runs a scenario for each situation and broker. kcat reads what is stored."""
    if options.against or KCAT not in kinds:
        return
    is_whole = bool(options.only) and options.turn is None
    for situation in situations:
        for broker in brokers_of(situation):
            selected = situation.variants if is_whole else BY_DEFAULT.get((situation.name, broker), [])
            if (broker == KAFKA) == options.kafka and (variants := [it for it in selected if it.kind in kinds]):
                name, start = scenario_name(situation, broker), _start(situation, broker, program)
                run_scenario(name, _run, situation, broker, variants, options.record, start=start)


def _start(situation: Situation, broker: str, program: Path | None) -> Callable[[Path], object]:
    if situation in ON_S3 and broker == DISKLESS:
        return situation_brokers.DisklessOnS3
    return partial(situation_brokers.Replicas if situation is GIVEN_UP else situation_brokers.node, broker, program)


def _run(
    report: Report,
    started: object,
    launcher: Launcher,
    situation: Situation,
    broker: str,
    variants: list[Variant],
    record: bool,
) -> None:
    seen = dict(zip(variants, situation.steps(started, launcher, variants), strict=True))
    cells = {cell_name(situation, variant): outcome for variant, outcome in seen.items()}
    RESULTS.mkdir(exist_ok=True)
    outcomes.save(RECORDING if record and broker == KAFKA else results_of(situation, broker), cells)
    recorded = outcomes.load(RECORDING)
    for variant, outcome in seen.items():
        worse = _worse(situation, broker, variant, outcome, recorded)
        kafka = recorded.get(cell_name(situation, variant))
        what = f"{cell_name(situation, variant)} on {broker} ({outcome}) is no worse than with Kafka ({kafka})"
        report.check(what, not worse, "; ".join([", ".join(worse), *outcome.errors]))


def _worse(
    situation: Situation, broker: str, variant: Variant, outcome: Outcome, recorded: dict[str, Outcome]
) -> list[str]:
    kafka = recorded.get(cell_name(situation, variant))
    if not kafka:
        return ["nothing is recorded of Kafka"]
    explained = EXPLAINED.get((situation.name, broker, variant), {})
    limits = (situation.limits | explained).items()
    excess = [f"over {most} {flaw.value}" for flaw, most in limits if outcome.flaws.get(flaw, 0) > most]
    return outcome.worse_than(kafka, [*situation.by_chance(variant), *explained]) + excess


def markdown() -> str:
    """Two tables for each broker, from the recording and the last results, and a list of the cells that are worse."""
    recorded, lines, notes = outcomes.load(RECORDING), [], []

    def cell(situation: Situation, broker: str, variant: Variant) -> str:
        name = cell_name(situation, variant)
        outcome = (recorded if broker == KAFKA else outcomes.load(results_of(situation, broker))).get(name)
        if outcome is None:
            return "**not run**" if variant in situation.variants else ""
        if worse := _worse(situation, broker, variant, outcome, recorded):
            notes.append(f"- {TITLES[broker]}, {name}: {', '.join(worse)}.")
        return f"**{outcome}**" if worse else str(outcome)

    for situations, (broker, title) in product((FAULTS, CONSUMER_SITUATIONS), TITLES.items()):
        columns = [it for it in situations if broker in brokers_of(it)]
        variants = [variant for variant in VARIANTS if any(variant in it.variants for it in columns)]
        rows = [[title, *(it.name for it in columns)], ["---"] * (len(columns) + 1)]
        rows += [[variant.name, *(cell(it, broker, variant) for it in columns)] for variant in variants]
        lines += [*(f"| {' | '.join(row)} |" for row in rows), ""]
    verdict = ["These cells are worse than with Kafka:", "", *notes] if notes else ["No cell is worse than with Kafka."]
    return "\n".join([*lines, *verdict])
