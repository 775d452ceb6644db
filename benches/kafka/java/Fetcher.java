package beside;

import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import org.apache.kafka.clients.FetchSessionHandler;
import org.apache.kafka.common.TopicIdPartition;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.message.FetchResponseData;
import org.apache.kafka.common.protocol.Errors;
import org.apache.kafka.common.requests.FetchRequest;
import org.apache.kafka.common.requests.FetchResponse;
import org.apache.kafka.common.utils.internals.LogContext;
import org.openjdk.jmh.annotations.Benchmark;
import org.openjdk.jmh.annotations.Param;
import org.openjdk.jmh.annotations.Scope;
import org.openjdk.jmh.annotations.Setup;
import org.openjdk.jmh.annotations.State;

/** Builds the fetch requests of a consumer whose partitions never change. */
@State(Scope.Thread)
public class Fetcher {
    private static final short VERSION = 18;

    /** The partition count. */
    @Param("10")
    public int size;

    private final FetchSessionHandler handler = new FetchSessionHandler(new LogContext(), 1);
    private final Map<TopicPartition, FetchRequest.PartitionData> requested = new LinkedHashMap<>();

    @Setup
    public void open() {
        LinkedHashMap<TopicIdPartition, FetchResponseData.PartitionData> returned = new LinkedHashMap<>();
        for (int partition = 0; partition < size; partition++) {
            int topic = partition / 10;
            TopicIdPartition name =
                new TopicIdPartition(new Uuid((topic + 1) * 0x9e3779b97f4a7c15L, topic), partition % 10, "topic-" + topic);
            requested.put(name.topicPartition(),
                new FetchRequest.PartitionData(name.topicId(), 0, 0, 200, Optional.empty()));
            returned.put(name, FetchResponse.partitionResponse(name, Errors.NONE));
        }
        build();
        if (!handler.handleResponse(FetchResponse.of(Errors.NONE, 0, 1, returned, List.of()), VERSION)) {
            throw new IllegalStateException("no session");
        }
    }

    @Benchmark
    public FetchSessionHandler.FetchRequestData build() {
        FetchSessionHandler.Builder request = handler.newBuilder();
        requested.forEach(request::add);
        return request.build();
    }
}
