package beside;

import org.apache.kafka.coordinator.common.runtime.CoordinatorMetadataImage;
import org.openjdk.jmh.annotations.Benchmark;
import org.openjdk.jmh.annotations.Param;
import org.openjdk.jmh.annotations.Scope;
import org.openjdk.jmh.annotations.Setup;
import org.openjdk.jmh.annotations.State;

/** An offset expiration check that finds nothing expired. Each group has offsets for 20 partitions. */
@State(Scope.Thread)
public class OffsetSweeps {
    private static final int OFFSETS_A_GROUP = 20;

    /** The number of committed offsets. */
    @Param("400000")
    public int size;

    private final GroupHost host = new GroupHost();

    @Setup
    public void fill() {
        host.loaded(CoordinatorMetadataImage.EMPTY);
        for (int group = 0; group < size / OFFSETS_A_GROUP; group++) {
            host.write(host.groups.commitOffset(
                new GroupHost.Client(9), CommittedOffsets.commit(String.format("group-%07d", group), OFFSETS_A_GROUP)));
        }
    }

    @Benchmark
    public void sweep() {
        host.write(host.groups.cleanupGroupMetadata());
    }
}
