package replay;

import java.util.function.Supplier;
import org.apache.kafka.common.utils.Time;

/** The clock of a scenario. It may step back, which Kafka's {@code MockTime} refuses. */
public final class Clock implements Time {
    private long nowMs;

    public void set(long nowMs) {
        this.nowMs = nowMs;
    }

    @Override
    public long milliseconds() {
        return nowMs;
    }

    @Override
    public long nanoseconds() {
        return nowMs * 1_000_000;
    }

    @Override
    public void sleep(long ms) {
        throw new UnsupportedOperationException("only a scenario moves the clock");
    }

    /** {@code Time} has this method up to Kafka 4.3. */
    public void waitObject(Object monitor, Supplier<Boolean> condition, long deadlineMs) {
        throw new UnsupportedOperationException("only a scenario moves the clock");
    }
}
