package replay;

import static replay.Json.object;

import java.util.List;
import org.apache.kafka.common.utils.internals.LogContext;
import org.apache.kafka.raft.VoterSet;
import org.apache.kafka.raft.internals.LogHistory;
import org.apache.kafka.raft.internals.TreeMapLogHistory;
import org.apache.kafka.raft.internals.VoterSetHistory;

/** Replays a scenario of {@code kraft_voter_history} on one of Kafka's two histories. */
final class VoterHistoryReplayer {
    private VoterHistoryReplayer() {}

    static void replay(Fields scenario) {
        scenario.string("name");
        switch (scenario.string("kind")) {
            case "log_history" -> {
                LogHistory<Long> history = new TreeMapLogHistory<>();
                scenario.eachStep("ops",
                    (op, step) -> Voters.recordOutcome(step, () -> run(history, op, step)));
            }
            case "voter_set_history" -> {
                List<VoterSet> sets = scenario.list("voter_sets", Voters.Node[].class).stream()
                    .map(nodes -> Voters.toVoterSet(List.of(nodes)))
                    .toList();
                VoterSetHistory history = Reflection.construct(
                    VoterSetHistory.class, sets.get(scenario.int32("static_voter_set")),
                    new LogContext());
                scenario.eachStep("ops",
                    (op, step) -> Voters.recordOutcome(step, () -> run(history, sets, op, step)));
            }
            default -> throw new ReplayException("unknown kind");
        }
    }

    private static Object run(LogHistory<Long> history, String op, Fields step) {
        switch (op) {
            case "value_at_or_before" -> {
                return history.valueAtOrBefore(step.int64("offset")).orElse(null);
            }
            case "last_entry" -> {
                return history.lastEntry()
                    .map(it -> object("offset", it.offset(), "value", it.value()))
                    .orElse(null);
            }
            case "add_at" -> history.addAt(step.int64("offset"), step.int64("value"));
            case "truncate_new_entries" -> history.truncateNewEntries(step.int64("end_offset"));
            case "truncate_old_entries" -> history.truncateOldEntries(step.int64("start_offset"));
            case "clear" -> history.clear();
            default -> throw new ReplayException("unknown op");
        }
        return null;
    }

    /** A value is an index into {@code sets}. */
    private static Object run(VoterSetHistory history, List<VoterSet> sets, String op, Fields step) {
        switch (op) {
            case "value_at_or_before" -> {
                return history.valueAtOrBefore(step.int64("offset")).map(sets::indexOf).orElse(null);
            }
            case "last_entry" -> {
                return history.lastEntry()
                    .map(it -> object("offset", it.offset(), "value", sets.indexOf(it.value())))
                    .orElse(null);
            }
            case "last_value" -> {
                return sets.indexOf(history.lastValue());
            }
            case "last_voter_set_offset" -> {
                return history.lastVoterSetOffset();
            }
            case "add_at" -> history.addAt(step.int64("offset"), sets.get(step.int32("value")));
            case "truncate_new_entries" -> history.truncateNewEntries(step.int64("end_offset"));
            case "truncate_old_entries" -> history.truncateOldEntries(step.int64("start_offset"));
            case "clear" -> history.clear();
            default -> throw new ReplayException("unknown op");
        }
        return null;
    }
}
