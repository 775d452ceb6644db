package beside;

/** Generates pseudo-random indexes (xorshift). */
public final class RandomIndexes {
    private long random = 0x9e3779b97f4a7c15L;

    /** Returns an index below {@code size}. */
    public int next(int size) {
        random ^= random << 13;
        random ^= random >>> 7;
        random ^= random << 17;
        return (int) ((random >>> 32) * size >>> 32);
    }
}
