package beside;

import java.nio.ByteBuffer;
import java.util.Map;
import org.apache.kafka.common.record.internal.MemoryRecords;
import org.apache.kafka.common.requests.FetchMetadata;
import org.openjdk.jmh.annotations.Benchmark;
import org.openjdk.jmh.annotations.Param;
import org.openjdk.jmh.annotations.Scope;
import org.openjdk.jmh.annotations.Setup;
import org.openjdk.jmh.annotations.State;

/** Fetches in one session, on a broker that has 100 other sessions. */
@State(Scope.Thread)
public class FetchSessions {
    private static final MemoryRecords RECORDS = MemoryRecords.readableRecords(ByteBuffer.allocate(1_000));

    /** The partition count of the session. */
    @Param("10")
    public int size;

    private FetchHost host;
    private FetchMetadata next;

    @Setup
    public void open() {
        // A broker's default cache config.
        host = new FetchHost(size, 1_000, 8, 120_000);
        var others = new FetchHost(FetchHost.PARTITIONS_PER_TOPIC, 0, 1, 0).allPartitions;
        for (int session = 0; session < 100; session++) {
            host.fetch(FetchMetadata.INITIAL, others);
        }
        next = host.fetch(FetchMetadata.INITIAL, host.allPartitions);
    }

    @Benchmark
    public void idle() {
        next = host.fetch(next, Map.of());
    }

    @Benchmark
    public void oneHasRecords() {
        append(1);
        idle();
    }

    @Benchmark
    public void allHaveRecords() {
        append(size);
        idle();
    }

    /** A full fetch closes the session and creates a new one. */
    @Benchmark
    public void created() {
        next = host.fetch(next.nextCloseExistingAttemptNew(), host.allPartitions);
    }

    private void append(int partitions) {
        for (int partition = 0; partition < partitions; partition++) {
            host.logs[partition].setHighWatermark(host.clock.now).setRecords(RECORDS);
        }
    }
}
