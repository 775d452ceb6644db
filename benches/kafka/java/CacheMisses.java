package beside;

import java.util.Arrays;
import org.openjdk.jmh.annotations.Benchmark;
import org.openjdk.jmh.annotations.Param;
import org.openjdk.jmh.annotations.Scope;
import org.openjdk.jmh.annotations.Setup;
import org.openjdk.jmh.annotations.State;

/** One load from memory whose address depends on the previous load. No class of Kafka's takes part. */
@State(Scope.Thread)
public class CacheMisses {
    private static final int LINE_BYTES = 64;
    private static final int STRIDE = LINE_BYTES / Integer.BYTES;

    /** In MiB. */
    @Param("1")
    public int size;

    private int[] next;
    private int index;

    @Setup
    public void shuffle() {
        int lines = (size << 20) / LINE_BYTES;
        next = new int[lines * STRIDE];
        Arrays.setAll(next, position -> position);
        RandomIndexes random = new RandomIndexes();
        // Sattolo's shuffle, which makes one cycle through all lines.
        for (int line = lines - 1; line > 0; line--) {
            int other = random.next(line) * STRIDE;
            int swapped = next[other];
            next[other] = next[line * STRIDE];
            next[line * STRIDE] = swapped;
        }
    }

    @Benchmark
    public int load() {
        index = next[index];
        return index;
    }
}
