package beside;

import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.stream.IntStream;
import org.apache.kafka.common.TopicIdPartition;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.message.FetchResponseData;
import org.apache.kafka.common.record.internal.MemoryRecords;
import org.apache.kafka.common.requests.FetchMetadata;
import org.apache.kafka.common.requests.FetchRequest;
import org.apache.kafka.common.requests.FetchResponse;
import org.apache.kafka.server.FetchContext;
import org.apache.kafka.server.FetchManager;
import org.apache.kafka.server.FetchSession.FetchSessionCache;
import org.apache.kafka.server.FetchSessionCacheShard;

/** A broker that serves fetches. Its logs are an array, so that reading them is not measured. */
final class FetchHost {
    static final int PARTITIONS_PER_TOPIC = 10;
    private static final short VERSION = 18;

    /** All partitions, as listed in a client's full fetch request. */
    final Map<TopicIdPartition, FetchRequest.PartitionData> allPartitions = new LinkedHashMap<>();
    final FetchResponseData.PartitionData[] logs;
    final Clock clock = new Clock();
    private final Map<Uuid, String> names = new HashMap<>();
    private final FetchManager manager;
    /** The result of the last fetch. */
    FetchResponse response;
    int responseSize;

    FetchHost(int partitions, int sessions, int shards, long evictionMs) {
        manager = new FetchManager(clock, new FetchSessionCache(IntStream.range(0, shards)
            .mapToObj(shard -> new FetchSessionCacheShard(sessions / shards, evictionMs, Integer.MAX_VALUE / shards, shard))
            .toList()));
        logs = new FetchResponseData.PartitionData[partitions];
        for (int partition = 0; partition < partitions; partition++) {
            int topic = partition / PARTITIONS_PER_TOPIC;
            // The lower half of the id is the topic's index, which locates its logs.
            Uuid id = new Uuid((topic + 1) * 0x9e3779b97f4a7c15L, topic);
            String name = names.computeIfAbsent(id, Uuid::toString);
            allPartitions.put(new TopicIdPartition(id, partition % PARTITIONS_PER_TOPIC, name),
                new FetchRequest.PartitionData(id, 0, -1, 1 << 20, Optional.of(1)));
            logs[partition] = new FetchResponseData.PartitionData().setLogStartOffset(0).setRecords(MemoryRecords.EMPTY);
        }
    }

    /** Finds or creates the session of a request. */
    FetchContext begin(FetchMetadata metadata, Map<TopicIdPartition, FetchRequest.PartitionData> changed) {
        clock.now++;
        return manager.newContext(VERSION, metadata, false, changed, List.of(), names);
    }

    /** A fetch from its request to its response. Returns the metadata of the session's next request. */
    FetchMetadata fetch(FetchMetadata metadata, Map<TopicIdPartition, FetchRequest.PartitionData> changed) {
        FetchContext context = begin(metadata, changed);
        LinkedHashMap<TopicIdPartition, FetchResponseData.PartitionData> read = new LinkedHashMap<>();
        context.foreachPartition((partition, request) -> {
            int topic = (int) partition.topicId().getLeastSignificantBits();
            read.put(partition, logs[topic * PARTITIONS_PER_TOPIC + partition.partition()]);
        });
        responseSize = context.getResponseSize(read, VERSION);
        response = context.updateAndGenerateResponseData(read, List.of());
        if (response.sessionId() == FetchMetadata.INVALID_SESSION_ID) {
            throw new IllegalStateException("no session: " + response.error());
        }
        return response.sessionId() == metadata.sessionId()
            ? metadata.nextIncremental()
            : FetchMetadata.newIncremental(response.sessionId());
    }
}
