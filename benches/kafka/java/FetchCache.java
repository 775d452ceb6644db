package beside;

import java.util.Map;
import org.apache.kafka.common.requests.FetchMetadata;
import org.apache.kafka.server.FetchContext;
import org.openjdk.jmh.annotations.Benchmark;
import org.openjdk.jmh.annotations.Param;
import org.openjdk.jmh.annotations.Scope;
import org.openjdk.jmh.annotations.Setup;
import org.openjdk.jmh.annotations.State;

/** A full cache of sessions of ten partitions each. */
@State(Scope.Thread)
public class FetchCache {
    /** The session count. */
    @Param("1000")
    public int size;

    private final RandomIndexes indexes = new RandomIndexes();
    private FetchHost host;
    private FetchMetadata[] next;

    @Setup
    public void fill() {
        // Whenever a session is created, the least recently used session is old enough to be evicted.
        host = new FetchHost(FetchHost.PARTITIONS_PER_TOPIC, size, 1, size - 2);
        next = new FetchMetadata[size];
        for (int session = 0; session < size; session++) {
            next[session] = host.fetch(FetchMetadata.INITIAL, host.allPartitions);
        }
    }

    /** An incremental fetch in a random session. */
    @Benchmark
    public FetchContext accepted() {
        int session = indexes.next(size);
        FetchMetadata metadata = next[session];
        next[session] = metadata.nextIncremental();
        return host.begin(metadata, Map.of());
    }

    /** A new session evicts the least recently used session. */
    @Benchmark
    public FetchMetadata evicted() {
        return host.fetch(FetchMetadata.INITIAL, host.allPartitions);
    }
}
