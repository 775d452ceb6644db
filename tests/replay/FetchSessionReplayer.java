// In Kafka's package, because the content of the cache is package-private.
package org.apache.kafka.server;

import static replay.Json.object;
import static replay.Json.tuple;

import com.fasterxml.jackson.annotation.JsonFormat;
import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ArrayNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.Collections;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.stream.Stream;
import org.apache.kafka.common.TopicIdPartition;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.message.FetchRequestData;
import org.apache.kafka.common.message.FetchResponseData.AbortedTransaction;
import org.apache.kafka.common.message.FetchResponseData.PartitionData;
import org.apache.kafka.common.protocol.Errors;
import org.apache.kafka.common.record.internal.MemoryRecords;
import org.apache.kafka.common.requests.FetchMetadata;
import org.apache.kafka.common.requests.FetchRequest;
import org.apache.kafka.common.requests.FetchResponse;
import replay.Clock;
import replay.Fields;
import replay.Json;
import replay.Reflection;
import replay.ReplayException;

/** Replays a scenario of {@code fetch_sessions} on Kafka's {@link FetchManager}. */
final class FetchSessionReplayer {
    private static final int MAX_ATTEMPTS = 1_000;
    private static final short FIRST_VERSION_WITH_IDS = 13;

    /** In the three tuples, {@code topicId} is an alias. */
    @JsonFormat(shape = JsonFormat.Shape.ARRAY)
    private record Identity(String topicId, String topic, int partition) {}

    @JsonFormat(shape = JsonFormat.Shape.ARRAY)
    private record Parameters(
        String topicId, String topic, int partition, long fetchOffset, long logStartOffset,
        int maxBytes, Integer currentLeaderEpoch, Integer lastFetchedEpoch) {}

    @JsonFormat(shape = JsonFormat.Shape.ARRAY)
    private record Read(
        String topicId, String topic, int partition, Errors error, long highWatermark,
        long lastStableOffset, long logStartOffset, int recordsSize, JsonNode extra) {}

    private record OpenFetch(FetchContext context, short version) {}

    private final Clock clock = new Clock();
    private final List<FetchSessionCacheShard> shards = new ArrayList<>();
    private final FetchSession.FetchSessionCache cache;
    private final FetchManager manager;
    /** Kafka has one meter of evictions for the whole process. */
    private final long earlierEvictions;

    private final Map<String, Uuid> topicIds;
    private final Map<Uuid, String> aliases = new HashMap<>();
    /** By label, in the order of creation. */
    private final Map<String, Integer> sessionIds = new LinkedHashMap<>();
    private final Map<Integer, String> labels = new HashMap<>();
    private final Map<String, OpenFetch> openFetches = new HashMap<>();

    /** The state of a step has only what has changed since these. */
    private JsonNode lastTotals;
    private final Map<String, ArrayNode> lastSessions = new HashMap<>();

    /** Kafka draws session ids at random, so this repeats until they are in {@code id_order}. */
    static void replay(Fields scenario) {
        scenario.string("name");
        String[] order = scenario.nullable("id_order", String[].class).orElse(new String[0]);
        for (int attempt = 0; attempt < MAX_ATTEMPTS; attempt++) {
            FetchSessionReplayer replayer = new FetchSessionReplayer(scenario);
            scenario.eachStep("steps", replayer::run);
            List<Integer> ids = Stream.of(order).map(replayer::sessionId).toList();
            if (ids.equals(ids.stream().sorted().toList())) {
                return;
            }
        }
        throw new ReplayException("the session ids never came in the order of id_order");
    }

    private FetchSessionReplayer(Fields scenario) {
        Fields config = scenario.object("config");
        for (int shard = 0; shard < config.int32("shards"); shard++) {
            shards.add(new FetchSessionCacheShard(
                config.int32("max_entries"), config.int64("eviction_ms"),
                config.int32("session_id_range"), shard));
        }
        // A static, so scenarios cannot run in parallel.
        FetchSession.FetchSessionCache.COUNTER.set(config.int32("next_shard"));
        cache = new FetchSession.FetchSessionCache(shards);
        manager = new FetchManager(clock, cache);
        earlierEvictions = shards.get(0).evictionsMeter().count();
        topicIds = scenario.map("topic_ids", Uuid.class);
        topicIds.forEach((alias, id) -> aliases.put(id, alias));
        lastTotals = totals();
    }

    private void run(String op, Fields step) {
        ObjectNode expect = object();
        switch (op) {
            case "fetch" -> finish(begin(step, expect), step, expect);
            case "begin" -> openFetches.put(step.string("context"), begin(step, expect));
            case "finish" -> finish(takeOpenFetch(step), step, expect);
            case "abandon" -> takeOpenFetch(step);
            case "set_epoch" -> session(sessionId(step))
                .orElseThrow(() -> new ReplayException("the session is not live"))
                .setEpoch(step.int32("session_epoch"));
            default -> throw new ReplayException("unknown op");
        }
        expect.set("state", changedState());
        step.put("expect", expect);
    }

    private OpenFetch takeOpenFetch(Fields step) {
        return Optional.ofNullable(openFetches.remove(step.string("context")))
            .orElseThrow(() -> new ReplayException("the context is not open"));
    }

    private OpenFetch begin(Fields step, ObjectNode expect) {
        clock.set(step.int64("now"));
        FetchRequest request = request(step);
        Map<Uuid, String> names = new HashMap<>();
        step.map("topic_names", String.class).forEach((id, name) -> names.put(topicId(id), name));
        FetchContext context;
        try {
            context = newContext(request, request.metadata(), names);
        } catch (IndexOutOfBoundsException noSuchShard) {
            // The step then records Kafka's response to an id that is in range, and unknown.
            step.put("deviation", "SESSION_ID_OUT_OF_RANGE");
            int unknown = 1;
            while (session(unknown).isPresent()) {
                unknown++;
            }
            int epoch = request.metadata().epoch();
            context = newContext(request, new FetchMetadata(unknown, epoch), names);
        }
        expect.put("context", switch (context.getClass().getSimpleName()) {
            case "FullFetchContext" -> "full";
            case "SessionlessFetchContext" -> "sessionless";
            case "IncrementalFetchContext" -> "incremental";
            case "SessionErrorContext" -> "error";
            default -> context.getClass().getName();
        });
        Errors error = context instanceof FetchContext.SessionErrorContext
            ? Reflection.get(context, "error")
            : Errors.NONE;
        expect.put("error", error.name());
        ArrayNode enumerated = expect.putArray("enumerated");
        context.foreachPartition((key, it) -> enumerated.add(tuple(
            alias(key.topicId(), request.version() >= FIRST_VERSION_WITH_IDS), key.topic(),
            key.partition(), it.fetchOffset, it.logStartOffset, it.maxBytes,
            it.currentLeaderEpoch.orElse(null), it.lastFetchedEpoch.orElse(null))));
        return new OpenFetch(context, request.version());
    }

    private FetchContext newContext(
            FetchRequest request, FetchMetadata session, Map<Uuid, String> names) {
        return manager.newContext(request.version(), session, request.isFromFollower(),
            request.fetchData(names), request.forgottenTopics(names), names);
    }

    /** Encodes and decodes the request, so that it has only what its version carries. */
    private FetchRequest request(Fields step) {
        short version = step.int16("version");
        FetchRequestData data = new FetchRequestData()
            .setSessionId(sessionId(step))
            .setSessionEpoch(step.int32("session_epoch"));
        int replicaId = step.bool("is_follower") ? 1 : -1;
        if (version < 15) {
            data.setReplicaId(replicaId);
        } else {
            data.replicaState().setReplicaId(replicaId);
        }
        for (Parameters it : step.list("partitions", Parameters.class)) {
            var partition = new FetchRequestData.FetchPartition()
                .setPartition(it.partition())
                .setFetchOffset(it.fetchOffset())
                .setLogStartOffset(it.logStartOffset())
                .setPartitionMaxBytes(it.maxBytes())
                .setCurrentLeaderEpoch(Objects.requireNonNullElse(it.currentLeaderEpoch(), -1))
                .setLastFetchedEpoch(Objects.requireNonNullElse(it.lastFetchedEpoch(), -1));
            data.topics().add(new FetchRequestData.FetchTopic()
                .setTopicId(topicId(it.topicId()))
                .setTopic(Objects.requireNonNullElse(it.topic(), ""))
                .setPartitions(List.of(partition)));
        }
        for (Identity it : step.list("forgotten", Identity.class)) {
            data.forgottenTopicsData().add(new FetchRequestData.ForgottenTopic()
                .setTopicId(topicId(it.topicId()))
                .setTopic(Objects.requireNonNullElse(it.topic(), ""))
                .setPartitions(List.of(it.partition())));
        }
        return FetchRequest.parse(new FetchRequest(data, version).serialize(), version);
    }

    private void finish(OpenFetch fetch, Fields step, ObjectNode expect) {
        clock.set(step.int64("now"));
        boolean usesIds = fetch.version() >= FIRST_VERSION_WITH_IDS;
        var data = new LinkedHashMap<TopicIdPartition, PartitionData>();
        // By what a response carries: the topic's id or its name, and the partition.
        Map<JsonNode, Read> reads = new HashMap<>();
        for (Read it : step.list("reads", Read.class)) {
            var key = new TopicIdPartition(topicId(it.topicId()), it.partition(), it.topic());
            data.put(key, partitionData(it));
            reads.put(tuple(usesIds ? it.topicId() : it.topic(), it.partition()), it);
        }
        expect.put("response_size", fetch.context().getResponseSize(data, fetch.version()));
        int throttleTimeMs = step.int32("throttle_time_ms");
        FetchResponse response = throttleTimeMs > 0
            ? fetch.context().getThrottledResponse(throttleTimeMs, List.of())
            : fetch.context().updateAndGenerateResponseData(data, List.of());

        ArrayNode partitions = tuple();
        for (var topic : response.data().responses()) {
            String key = usesIds ? aliases.get(topic.topicId()) : topic.topic();
            for (PartitionData partition : topic.partitions()) {
                Read read = reads.get(tuple(key, partition.partitionIndex()));
                // A vector only names the read, so Kafka must have passed it on unchanged.
                if (read == null || !partition.equals(partitionData(read))) {
                    throw new ReplayException("the response has what was not read: " + partition);
                }
                partitions.add(tuple(read.topicId(), read.topic(), read.partition()));
            }
        }
        expect.set("response", object(
            "error", response.error(),
            "session", response.sessionId() == 0 ? 0 : label(response.sessionId()),
            "throttle_time_ms", response.throttleTimeMs(),
            "partitions", partitions));
    }

    private static PartitionData partitionData(Read read) {
        Fields extra = new Fields(read.extra().isNull() ? object() : read.extra());
        PartitionData data = new PartitionData()
            .setPartitionIndex(read.partition())
            .setErrorCode(read.error().code())
            .setHighWatermark(read.highWatermark())
            .setLastStableOffset(read.lastStableOffset())
            .setLogStartOffset(read.logStartOffset())
            .setRecords(MemoryRecords.readableRecords(ByteBuffer.allocate(read.recordsSize())))
            .setPreferredReadReplica(extra.find("preferred_read_replica", Integer.class).orElse(-1))
            .setAbortedTransactions(extra.find("aborted_transactions", Integer.class)
                .map(count -> Collections.nCopies(count, new AbortedTransaction()))
                .orElse(null));
        if (extra.has("diverging_epoch")) {
            Fields epoch = extra.object("diverging_epoch");
            data.divergingEpoch()
                .setEpoch(epoch.int32("epoch"))
                .setEndOffset(epoch.int64("end_offset"));
        }
        if (extra.has("current_leader")) {
            Fields leader = extra.object("current_leader");
            data.currentLeader()
                .setLeaderId(leader.int32("leader_id"))
                .setLeaderEpoch(leader.int32("leader_epoch"));
        }
        extra.checkAllRead();
        return data;
    }

    private ObjectNode totals() {
        return object(
            "sessions", shards.stream().mapToInt(it -> it.size()).sum(),
            "partitions", shards.stream().mapToLong(it -> it.totalPartitions()).sum(),
            "evictions", shards.get(0).evictionsMeter().count() - earlierEvictions,
            "live", liveLabels());
    }

    private List<String> liveLabels() {
        return sessionIds.keySet().stream().filter(it -> session(sessionId(it)).isPresent()).toList();
    }

    /** Null if nothing has changed. */
    private JsonNode changedState() {
        ObjectNode totals = totals();
        ObjectNode state = totals.deepCopy();
        ArrayNode created = state.putArray("created");
        ArrayNode changed = state.putArray("changed");
        for (String label : liveLabels()) {
            FetchSession session = session(sessionId(label)).orElseThrow();
            ArrayNode partitions = tuple();
            session.partitionMap().forEach(it -> partitions.add(tuple(
                alias(it.topicId(), session.usesTopicIds()), it.topic(), it.partition(),
                Reflection.get(it, "highWatermark"), Reflection.get(it, "localLogStartOffset"))));
            ArrayNode row = tuple(
                label, session.epoch(), session.cachedSize(), session.lastUsedMs(), partitions);
            ArrayNode last = lastSessions.put(label, row.deepCopy());
            if (last == null) {
                int shard = shards.indexOf(cache.getCacheShard(session.id()));
                created.add(tuple(label, shard, session.privileged(), session.usesTopicIds()));
            }
            if (!row.equals(last)) {
                // The last column, with the partitions, is null if they are as before.
                if (last != null && row.get(4).equals(last.get(4))) {
                    row.setNull(4);
                }
                changed.add(row);
            }
        }
        boolean isUnchanged = totals.equals(lastTotals) && changed.isEmpty();
        lastTotals = totals;
        return isUnchanged ? null : state;
    }

    private Optional<FetchSession> session(int id) {
        return cache.getCacheShard(id).get(id);
    }

    private int sessionId(Fields step) {
        JsonNode session = step.get("session", JsonNode.class);
        return session.isTextual() ? sessionId(session.asText()) : Json.read(session, Integer.class);
    }

    private int sessionId(String label) {
        return Optional.ofNullable(sessionIds.get(label))
            .orElseThrow(() -> new ReplayException("unknown session " + label));
    }

    private String label(int sessionId) {
        String label = labels.computeIfAbsent(sessionId, id -> "S" + (sessionIds.size() + 1));
        sessionIds.put(label, sessionId);
        return label;
    }

    private Uuid topicId(String alias) {
        return Optional.ofNullable(alias == null ? Uuid.ZERO_UUID : topicIds.get(alias))
            .orElseThrow(() -> new ReplayException("unknown topic id " + alias));
    }

    private String alias(Uuid topicId, boolean usesTopicIds) {
        return !usesTopicIds && topicId.equals(Uuid.ZERO_UUID) ? null : aliases.get(topicId);
    }
}
