package replay;

/** A scenario cannot be replayed. No replayer takes this for an error that Kafka has returned. */
public final class ReplayException extends RuntimeException {
    private static final long serialVersionUID = 1;

    public ReplayException(String message) {
        super(message);
    }

    /** Puts the place before the message. Of any other exception, it names the origin too. */
    ReplayException(String place, Throwable cause) {
        super(place + ": " + describe(cause), cause);
    }

    static String describe(Throwable thrown) {
        if (thrown instanceof ReplayException) {
            return thrown.getMessage();
        }
        StackTraceElement[] trace = thrown.getStackTrace();
        return trace.length == 0 ? thrown.toString() : thrown + " at " + trace[0];
    }
}
