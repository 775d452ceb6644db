package replay;

import com.fasterxml.jackson.databind.JsonNode;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeSet;
import java.util.function.Function;

/** A field in which a step lists only the groups whose state has changed since the step before. */
final class GroupChanges {
    private final Function<String, JsonNode> gone;
    private Map<String, JsonNode> before = Map.of();

    /** @param gone gives what the field shows for the id of a group that has no state any more */
    GroupChanges(Function<String, JsonNode> gone) {
        this.gone = gone;
    }

    /** Takes the state of each group, and returns the changes in the order of the ids. */
    JsonNode next(Map<String, JsonNode> after) {
        Set<String> ids = new TreeSet<>(before.keySet());
        ids.addAll(after.keySet());
        List<JsonNode> changes = new ArrayList<>();
        for (String id : ids) {
            if (!after.containsKey(id)) {
                changes.add(gone.apply(id));
            } else if (!after.get(id).equals(before.get(id))) {
                changes.add(after.get(id));
            }
        }
        before = after;
        return Json.of(changes);
    }
}
