package beside;

import org.apache.kafka.common.utils.Time;

/** A manual clock, so that reading the system clock is not measured. */
final class Clock implements Time {
    long now = 1_000_000;

    @Override
    public long milliseconds() {
        return now;
    }

    @Override
    public long nanoseconds() {
        return now * 1_000_000;
    }

    @Override
    public void sleep(long ms) {
        now += ms;
    }
}
