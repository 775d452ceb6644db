package beside;

import org.apache.kafka.coordinator.group.streams.StreamsGroupTopologyDescriptionBackoff;
import org.openjdk.jmh.annotations.Benchmark;
import org.openjdk.jmh.annotations.Param;
import org.openjdk.jmh.annotations.Scope;
import org.openjdk.jmh.annotations.Setup;
import org.openjdk.jmh.annotations.State;

/** Heartbeats of random streams groups, each within the backoff window of its topology description. */
@State(Scope.Thread)
public class TopologyWindows {
    private static final int EPOCH = 5;

    @Param("1000")
    public int size;

    private final StreamsGroupTopologyDescriptionBackoff windows = new StreamsGroupTopologyDescriptionBackoff(new Clock());
    private final RandomIndexes indexes = new RandomIndexes();
    private String[] ids;

    @Setup
    public void fill() {
        ids = new String[size];
        for (int group = 0; group < size; group++) {
            ids[group] = String.format("application-%09d", group);
            // A request never has the stored string itself, whose bytes the map would not have to compare.
            windows.armIfNotActive(new String(ids[group].toCharArray()), EPOCH);
        }
    }

    @Benchmark
    public boolean inAWindow() {
        return windows.armIfNotActive(ids[indexes.next(size)], EPOCH);
    }
}
