package replay;

import com.fasterxml.jackson.core.JsonPointer;
import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ArrayNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Set;

/**
 * Shows that the check of a folder can fail. It plants one fault at a time in a scenario that has
 * passed: another value in each compared field, an unknown field in each object, and an unknown
 * operation. Each field of each operation gets its fault once, where it first occurs.
 */
final class SelfCheck {
    private static final String UNKNOWN = "unknown";

    private final Folder folder;
    private final Set<String> planted = new HashSet<>();
    private final List<String> missed = new ArrayList<>();

    SelfCheck(Folder folder) {
        this.folder = folder;
    }

    int planted() {
        return planted.size();
    }

    /** The faults that the check has not reported. */
    List<String> missed() {
        return missed;
    }

    void plantFaults(JsonNode scenario) {
        JsonNode compared = folder.compared(scenario);
        Set<JsonPointer> results = new HashSet<>(Folder.select(folder.results(), compared));
        new Walk(compared, results).visit(compared, JsonPointer.empty(), "", false);
    }

    private final class Walk {
        private final JsonNode scenario;
        private final Set<JsonPointer> results;

        Walk(JsonNode scenario, Set<JsonPointer> results) {
            this.scenario = scenario;
            this.results = results;
        }

        /** {@code field} is the path as {@link Folder} writes it, with the columns of tuples. */
        void visit(JsonNode value, JsonPointer at, String field, boolean isInResult) {
            boolean isResult = isInResult || results.contains(at);
            // Jackson calls a scalar empty too.
            if (isResult && value.isEmpty()) {
                plant(field, at, changed(value), Difference.place(scenario, at) + ": recorded");
            }
            if (value.isObject()) {
                plant(field + "/" + UNKNOWN, at.appendProperty(UNKNOWN), Json.tuple(), "");
                for (var inner : value.properties()) {
                    String name = inner.getKey();
                    visit(inner.getValue(), at.appendProperty(name), field + "/" + name, isResult);
                }
            } else {
                for (int index = 0; index < value.size(); index++) {
                    JsonNode element = value.get(index);
                    JsonPointer place = at.appendIndex(index);
                    if (element.has("op")) {
                        plant("op", place.appendProperty("op"), Json.of(UNKNOWN), "unknown op");
                    }
                    String word = element.isValueNode() ? "" + index : element.path("op").asText("*");
                    visit(element, place, field + "/" + word, isResult);
                }
            }
        }

        /** Sets a value in a copy of the scenario, whose report must then contain this text. */
        private void plant(String fault, JsonPointer at, JsonNode value, String report) {
            if (!planted.add(fault)) {
                return;
            }
            JsonNode faulty = scenario.deepCopy();
            if (faulty.at(at.head()) instanceof ArrayNode list) {
                list.set(at.last().getMatchingIndex(), value);
            } else {
                ((ObjectNode) faulty.at(at.head())).set(at.last().getMatchingProperty(), value);
            }
            if (folder.check(faulty).filter(it -> it.contains(report)).isEmpty()) {
                missed.add("%s: %s = %s".formatted(
                    Replay.nameOf(scenario), Difference.place(scenario, at), value));
            }
        }
    }

    private static JsonNode changed(JsonNode value) {
        return Json.of(switch (value.getNodeType()) {
            case BOOLEAN -> !value.booleanValue();
            case NUMBER -> value.longValue() ^ 1;
            case STRING -> value.textValue() + "0";
            case NULL -> 0;
            default -> null;
        });
    }
}
