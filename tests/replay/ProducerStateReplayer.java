package replay;

import static replay.Json.object;
import static replay.Json.tuple;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ArrayNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.io.File;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.TreeMap;
import java.util.function.Consumer;
import java.util.stream.Stream;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.ApiException;
import org.apache.kafka.common.protocol.Errors;
import org.apache.kafka.common.record.internal.DefaultRecordBatch;
import org.apache.kafka.common.record.internal.MemoryRecords;
import org.apache.kafka.common.utils.Utils;
import org.apache.kafka.storage.internals.log.AppendOrigin;
import org.apache.kafka.storage.internals.log.BatchMetadata;
import org.apache.kafka.storage.internals.log.CompletedTxn;
import org.apache.kafka.storage.internals.log.ProducerAppendInfo;
import org.apache.kafka.storage.internals.log.ProducerStateEntry;
import org.apache.kafka.storage.internals.log.ProducerStateManager;
import org.apache.kafka.storage.internals.log.ProducerStateManagerConfig;
import org.apache.kafka.storage.internals.log.SnapshotFile;
import org.apache.kafka.storage.internals.log.TxnMetadata;
import org.apache.kafka.storage.internals.log.UnifiedLog;
import org.apache.kafka.storage.internals.log.VerificationGuard;
import org.apache.kafka.storage.internals.log.VerificationStateEntry;

/**
 * Replays a scenario of {@code producer_state} on Kafka's {@link ProducerStateManager}.
 *
 * <p>The rules of an append are in {@link UnifiedLog}, which has no segments here: it gets only its
 * lock and the manager. If a later rule reads another of its fields, set that in {@link #restart}.
 */
final class ProducerStateReplayer {
    private static final TopicPartition PARTITION = new TopicPartition("topic", 0);

    private final Clock clock = new Clock();
    private final Path directory;
    private final int maxTransactionTimeoutMs;
    private final ProducerStateManagerConfig config;
    private ProducerStateManager manager;
    private UnifiedLog log;

    /** By their numbers in the scenario. */
    private final List<VerificationGuard> guards =
        new ArrayList<>(List.of(VerificationGuard.SENTINEL));
    /** The state of a step has only what has changed since this. */
    private ObjectNode lastState;

    static void replay(Fields scenario) throws IOException {
        scenario.string("name");
        switch (scenario.string("kind")) {
            case "scenario" -> replaySteps(scenario);
            case "increment" -> scenario.put("result",
                DefaultRecordBatch.incrementSequence(scenario.int32("sequence"), scenario.int32("by")));
            case "decrement" -> scenario.put("result",
                DefaultRecordBatch.decrementSequence(scenario.int32("sequence"), scenario.int32("by")));
            case "follows" -> scenario.put("result", Reflection.call(
                Reflection.allocate(ProducerAppendInfo.class), "inSequence",
                scenario.int32("last"), scenario.int32("next")));
            default -> throw new ReplayException("unknown kind");
        }
    }

    private static void replaySteps(Fields scenario) throws IOException {
        Path directory = Files.createTempDirectory("producer_state");
        try {
            var replayer = new ProducerStateReplayer(scenario.object("config"), directory);
            scenario.eachStep("steps", replayer::run);
        } finally {
            Utils.delete(directory.toFile());
        }
    }

    private ProducerStateReplayer(Fields configs, Path directory) throws IOException {
        this.directory = directory;
        maxTransactionTimeoutMs = configs.int32("max_transaction_timeout_ms");
        config = new ProducerStateManagerConfig(
            configs.int32("producer_id_expiration_ms"),
            configs.bool("transaction_verification_enabled"));
        restart();
        lastState = state();
    }

    private void restart() throws IOException {
        manager = new ProducerStateManager(
            PARTITION, directory.toFile(), maxTransactionTimeoutMs, config, clock);
        log = Reflection.allocate(UnifiedLog.class);
        Reflection.set(log, "lock", new Object());
        Reflection.set(log, "producerStateManager", manager);
    }

    private void run(String op, Fields step) throws IOException {
        ObjectNode expect = object();
        switch (op) {
            case "append" -> append(step, ProducerBatches.ofAppend(step), expect);
            case "marker" -> {
                append(step, ProducerBatches.ofMarker(step), expect);
                if (expect.has("completed")) {
                    expect.set("completed", expect.get("completed").get(0));
                }
            }
            case "replay" -> {
                MemoryRecords records = ProducerBatches.ofReplay(step);
                long upTo = step.int64("up_to");
                recordError(expect, () -> {
                    Reflection.call(UnifiedLog.class, "loadProducersFromRecords", manager, records);
                    manager.updateMapEndOffset(upTo);
                });
            }
            case "start_verification" -> recordError(expect, () ->
                expect.put("guard", verify(step, "maybeStartTransactionVerification")));
            case "maybe_create_verification" ->
                expect.put("guard", verify(step, "maybeCreateVerificationGuard"));
            case "clear_verification" ->
                manager.clearVerificationStateEntry(step.int64("producer_id"));
            case "verification_guard" ->
                expect.put("guard", number(log.verificationGuard(step.int64("producer_id"))));
            case "verify_guard" -> expect.put("result",
                log.verificationGuard(step.int64("producer_id")).verify(guard(step.int32("guard"))));
            case "has_ongoing_transaction" -> expect.put("result",
                log.hasOngoingTransaction(step.int64("producer_id"), step.int16("producer_epoch")));
            case "high_watermark" -> manager.onHighWatermarkUpdated(step.int64("offset"));
            case "last_stable_offset" -> {
                // Kafka computes this in a log with segments, so the step has no result of Kafka's.
                step.int64("high_watermark");
                step.int64("log_start_offset");
            }
            case "expire" -> manager.removeExpiredProducers(step.int64("now"));
            case "late_transaction" ->
                expect.put("result", manager.hasLateTransaction(step.int64("now")));
            case "set_config" -> {
                step.find("producer_id_expiration_ms", Integer.class)
                    .ifPresent(config::setProducerIdExpirationMs);
                step.find("transaction_verification_enabled", Boolean.class)
                    .ifPresent(config::setTransactionVerificationEnabled);
            }
            default -> runOnFiles(op, step, expect);
        }
        if (!expect.isEmpty()) {
            step.put("expect", expect);
        }
        ObjectNode patch = changedState();
        if (!patch.isEmpty()) {
            step.put("state", patch);
        }
    }

    /** Truncation, snapshots, and what else changes the log's offsets or its directory. */
    private void runOnFiles(String op, Fields step, ObjectNode expect) throws IOException {
        Consumer<File> recordName = file -> expect.put("file", file.getName());
        switch (op) {
            case "update_map_end_offset" -> manager.updateMapEndOffset(step.int64("offset"));
            case "log_start_offset_incremented" ->
                manager.onLogStartOffsetIncremented(step.int64("offset"));
            case "truncate_and_reload" -> manager.truncateAndReload(
                step.int64("log_start_offset"), step.int64("log_end_offset"), step.int64("now"));
            case "truncate_fully_and_start_at" ->
                manager.truncateFullyAndStartAt(step.int64("offset"));
            case "truncate_fully_and_reload_snapshots" -> manager.truncateFullyAndReloadSnapshots();
            case "take_snapshot" -> takeSnapshot(expect);
            case "delete_snapshots_before" -> manager.deleteSnapshotsBefore(step.int64("offset"));
            case "mark_snapshot_for_deletion" -> manager
                .removeAndMarkSnapshotForDeletion(step.int64("offset"))
                .map(SnapshotFile::file)
                .ifPresent(recordName);
            case "remove_stray_snapshots" ->
                manager.removeStraySnapshots(step.list("segment_base_offsets", Long.class));
            case "fetch_snapshot" -> manager.fetchSnapshot(step.int64("offset")).ifPresent(recordName);
            case "write_file" -> Files.write(file(step), HexFormat.of().parseHex(step.string("hex")));
            case "delete_file" -> Files.deleteIfExists(file(step));
            case "restart" -> {
                restart();
                expect.put("error", Errors.NONE.name());
            }
            default -> throw new ReplayException("unknown op");
        }
    }

    /** The log judges the batches. What follows is what it does once it has stored them. */
    private void append(Fields step, ProducerBatches batches, ObjectNode expect) {
        AppendOrigin origin = step.get("origin", AppendOrigin.class);
        VerificationGuard guard = guard(step.find("guard", Integer.class).orElse(0));
        short version = step.find("transaction_version", Short.class).orElse((short) -1);
        recordError(expect, () -> {
            Object analysis = Reflection.call(log, "analyzeAndValidateProducerState",
                batches.start(), batches.records(), origin, guard, version);
            Optional<BatchMetadata> duplicate = Reflection.get(analysis, "maybeDuplicate");
            if (duplicate.isPresent()) {
                expect.set("duplicate", duplicateJson(duplicate.get()));
                return;
            }
            Map<Long, ProducerAppendInfo> updated = Reflection.get(analysis, "updatedProducers");
            List<CompletedTxn> completed = Reflection.get(analysis, "completedTxns");
            updated.values().forEach(manager::update);
            for (CompletedTxn transaction : completed) {
                expect.withArrayProperty("completed").add(object(
                    "producer_id", transaction.producerId(),
                    "first_offset", transaction.firstOffset(),
                    "last_offset", transaction.lastOffset(),
                    "is_aborted", transaction.isAborted(),
                    "last_stable_offset", manager.lastStableOffset(transaction)));
                manager.completeTxn(transaction);
            }
            manager.updateMapEndOffset(batches.nextOffset());
        });
    }

    private static void recordError(ObjectNode expect, Runnable call) {
        expect.put("error", Errors.NONE.name());
        try {
            call.run();
        } catch (ApiException exception) {
            expect.put("error", Errors.forException(exception).name());
        } catch (IllegalArgumentException exception) {
            expect.put("error", "ILLEGAL_ARGUMENT");
        }
    }

    /** Calls one of the log's two methods that return a guard, and returns the guard's number. */
    private int verify(Fields step, String method) {
        clock.set(step.int64("now"));
        return number(Reflection.call(log, method, step.int64("producer_id"), step.int32("sequence"),
            step.int16("producer_epoch"), step.bool("supports_epoch_bump")));
    }

    private int number(VerificationGuard guard) {
        if (!guards.contains(guard)) {
            guards.add(guard);
        }
        return guards.indexOf(guard);
    }

    /** A number that was never given out stands for a guard that equals no other. */
    private VerificationGuard guard(int number) {
        return number < guards.size() ? guards.get(number) : new VerificationGuard();
    }

    private void takeSnapshot(ObjectNode expect) throws IOException {
        Optional<File> taken = manager.takeSnapshot(/* sync */ false);
        if (taken.isEmpty()) {
            return;
        }
        // That file has the order of a hash map. The vectors have the producers in ascending order.
        Path sorted = Files.createTempFile(directory, "sorted", null);
        ProducerStateManager.writeSnapshot(
            sorted.toFile(), new TreeMap<>(manager.activeProducers()), /* sync */ false);
        expect.setAll(object(
            "offset", new SnapshotFile(taken.get()).offset,
            "file", taken.get().getName(),
            "hex", Json.hex(Files.readAllBytes(sorted))));
        Files.delete(sorted);
    }

    /** A scenario must not write or delete anything outside its directory. */
    private Path file(Fields step) {
        Path file = directory.resolve(step.string("name")).normalize();
        if (!directory.equals(file.getParent())) {
            throw new ReplayException("name must be that of a file, without a folder");
        }
        return file;
    }

    private ObjectNode changedState() {
        ObjectNode state = state();
        ObjectNode patch = patch(lastState, state);
        for (String byProducer : List.of("producers", "verification")) {
            if (patch.has(byProducer)) {
                patch.set(byProducer, patch(lastState.get(byProducer), state.get(byProducer)));
            }
        }
        lastState = state;
        return patch;
    }

    /** The fields that have a new value, and null for those that are gone. */
    private static ObjectNode patch(JsonNode before, JsonNode after) {
        ObjectNode patch = object();
        for (var field : after.properties()) {
            if (!field.getValue().equals(before.get(field.getKey()))) {
                patch.set(field.getKey(), field.getValue());
            }
        }
        for (var field : before.properties()) {
            if (!after.has(field.getKey())) {
                patch.putNull(field.getKey());
            }
        }
        return patch;
    }

    private ObjectNode state() {
        Map<Long, TxnMetadata> ongoing = Reflection.get(manager, "ongoingTxns");
        Map<Long, TxnMetadata> unreplicated = Reflection.get(manager, "unreplicatedTxns");
        Map<Long, SnapshotFile> snapshots = Reflection.get(manager, "snapshots");
        Map<Long, VerificationStateEntry> pending = Reflection.get(manager, "verificationStates");

        Map<Long, JsonNode> producers = new TreeMap<>();
        manager.activeProducers().forEach((id, entry) -> producers.put(id, producerJson(entry)));
        Map<Long, JsonNode> verification = new TreeMap<>();
        pending.forEach((id, entry) -> verification.put(id, object(
            "guard", number(entry.verificationGuard()),
            "lowest_sequence", entry.lowestSequence(),
            "epoch", entry.epoch(),
            "supports_epoch_bump", entry.supportsEpochBump(),
            "timestamp", entry.timestamp())));
        return object(
            "producers", producers,
            "ongoing_txns", ongoing.values().stream()
                .map(it -> tuple(it.firstOffset.messageOffset, it.producerId,
                    it.firstOffset.segmentBaseOffset, it.firstOffset.relativePositionInSegment))
                .toList(),
            "unreplicated_txns", unreplicated.values().stream()
                .map(it -> tuple(it.firstOffset.messageOffset, it.producerId, it.lastOffset))
                .toList(),
            "first_unstable_offset",
                manager.firstUnstableOffset().map(it -> it.messageOffset).orElse(null),
            "first_undecided_offset", manager.firstUndecidedOffset(),
            "map_end_offset", manager.mapEndOffset(),
            "is_empty", manager.isEmpty(),
            "verification", verification,
            "snapshots", snapshots.keySet(),
            "files", Stream.of(directory.toFile().list()).sorted().toList());
    }

    private static JsonNode producerJson(ProducerStateEntry entry) {
        ArrayNode batches = tuple();
        entry.batchMetadata().forEach(it -> batches.add(
            tuple(it.firstSeq(), it.lastSeq(), it.firstOffset(), it.lastOffset(), it.timestamp())));
        return object(
            "epoch", entry.producerEpoch(),
            "coordinator_epoch", entry.coordinatorEpoch(),
            "last_timestamp", entry.lastTimestamp(),
            "current_txn_first_offset", entry.currentTxnFirstOffset(),
            "batches", batches);
    }

    private static JsonNode duplicateJson(BatchMetadata batch) {
        return object(
            "first_seq", batch.firstSeq(),
            "last_seq", batch.lastSeq(),
            "first_offset", batch.firstOffset(),
            "last_offset", batch.lastOffset(),
            "timestamp", batch.timestamp());
    }
}
