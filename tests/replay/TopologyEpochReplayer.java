package replay;

import static replay.Json.object;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.net.InetAddress;
import java.util.ArrayList;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeMap;
import java.util.TreeSet;
import java.util.concurrent.CompletableFuture;
import java.util.function.Function;
import java.util.function.Supplier;
import org.apache.kafka.common.errors.ApiException;
import org.apache.kafka.common.message.JoinGroupRequestData;
import org.apache.kafka.common.message.JoinGroupResponseData;
import org.apache.kafka.common.message.StreamsGroupHeartbeatRequestData;
import org.apache.kafka.common.network.ClientInformation;
import org.apache.kafka.common.network.ListenerName;
import org.apache.kafka.common.protocol.ApiKeys;
import org.apache.kafka.common.protocol.Errors;
import org.apache.kafka.common.requests.RequestContext;
import org.apache.kafka.common.requests.RequestHeader;
import org.apache.kafka.common.security.auth.KafkaPrincipal;
import org.apache.kafka.common.security.auth.SecurityProtocol;
import org.apache.kafka.coordinator.common.runtime.CoordinatorRecord;
import org.apache.kafka.coordinator.common.runtime.CoordinatorResult;
import org.apache.kafka.coordinator.group.Group;
import org.apache.kafka.coordinator.group.GroupCoordinatorShard;
import org.apache.kafka.coordinator.group.streams.StreamsGroup;

/** Replays a scenario in the format of {@code topology_epoch/shard.jsonl} on a {@link GroupShard}. */
final class TopologyEpochReplayer {
    private final GroupShard shard;
    private final GroupCoordinatorShard coordinator;
    private final boolean autoCommit;
    private final short joinGroupVersion;

    /** By group id. A step lists only the groups that have changed since these. */
    private Map<String, JsonNode> lastGroups;
    private Map<String, JsonNode> lastCommittedGroups;

    static void replay(Fields scenario) {
        scenario.eachStep("steps", new TopologyEpochReplayer(scenario)::run);
    }

    private TopologyEpochReplayer(Fields scenario) {
        shard = new GroupShard(scenario.bool("plugin_configured"));
        coordinator = shard.coordinator;
        autoCommit = scenario.bool("auto_commit");
        joinGroupVersion = (short) (scenario.string("name").contains("member_id_required") ? 9 : 3);
        scenario.objects("groups").forEach(group -> GroupRecords.load(group, shard));
        shard.loaded();
        lastGroups = groups();
        lastCommittedGroups = committedGroups();
    }

    private void run(String op, Fields step) {
        ObjectNode expect = operation(op, step);
        if (autoCommit) {
            shard.commit();
        }
        Map<String, JsonNode> groups = groups();
        expect.set("changed_groups",
            changes(lastGroups, groups, id -> object("group_id", id, "type", null)));
        lastGroups = groups;
        if (!autoCommit) {
            Map<String, JsonNode> committed = committedGroups();
            expect.set("changed_committed_groups", changes(
                lastCommittedGroups, committed, id -> committedJson(id, null, null)));
            lastCommittedGroups = committed;
        }
        step.put("expect", expect);
    }

    private ObjectNode operation(String op, Fields step) {
        return switch (op) {
            case "mark_uncertain" -> write(() ->
                coordinator.markStoredDescriptionTopologyEpochUncertain(
                    step.string("group_id"), step.bool("mark_when_none")));
            case "mark_uncertain_batch" -> write(
                () -> coordinator.markStoredDescriptionTopologyEpochUncertainBatch(groupIds(step)),
                TreeSet::new);
            case "set_stored" -> write(() -> coordinator.setStoredDescriptionTopologyEpoch(
                step.string("group_id"), step.int32("pushed_epoch")));
            case "set_failed" -> write(() -> coordinator.setFailedDescriptionTopologyEpoch(
                step.string("group_id"), step.int32("pushed_epoch")));
            case "finalize_after_delete" -> write(() ->
                shard.groups.finalizeStoredDescriptionTopologyEpochAfterDelete(
                    step.string("group_id")));
            case "finalize_after_delete_batch" -> write(() ->
                coordinator.finalizeStoredDescriptionTopologyEpochAfterDeleteBatch(groupIds(step)));
            case "expiration_sweep" -> write(coordinator::cleanupGroupMetadata);
            case "delete_groups" -> deleteGroups(step);
            case "classic_join" -> classicJoin(step);
            case "heartbeat" -> heartbeat(step);
            case "groups_with_stored_description" -> read(() -> new TreeSet<>(
                coordinator.streamsGroupsWithStoredTopologyDescription(
                    groupIds(step), shard.committedOffset())));
            case "groups_needing_cleanup" -> read(() -> new TreeSet<>(
                coordinator.listStreamsGroupsNeedingTopologyCleanup(shard.committedOffset())));
            case "should_expire" ->
                read(() -> shard.groups.group(step.string("group_id")).shouldExpire(shard.config));
            case "validate_push" -> withoutResult(() ->
                coordinator.validateStreamsGroupTopologyDescriptionUpdate(
                    step.string("group_id"), step.string("member_id"),
                    step.int32("topology_epoch"), shard.committedOffset()));
            case "commit" -> withoutResult(shard::commit);
            case "rollback" -> withoutResult(shard::rollBack);
            default -> throw new ReplayException("unknown op");
        };
    }

    private ObjectNode deleteGroups(Fields step) {
        RequestContext context = context(ApiKeys.DELETE_GROUPS, ApiKeys.DELETE_GROUPS.latestVersion());
        return write(
            () -> coordinator.deleteGroups(context, step.list("group_ids", String.class)),
            results -> results.stream()
                .map(it -> object("group_id", it.groupId(), "error", Errors.forCode(it.errorCode())))
                .toList());
    }

    private ObjectNode classicJoin(Fields step) {
        var request = new JoinGroupRequestData()
            .setGroupId(step.string("group_id"))
            .setMemberId(step.string("member_id"))
            .setSessionTimeoutMs(GroupRecords.TIMEOUT_MS)
            .setRebalanceTimeoutMs(GroupRecords.TIMEOUT_MS)
            .setProtocolType("consumer");
        request.protocols().add(new JoinGroupRequestData.JoinGroupRequestProtocol().setName("range"));
        var response = new CompletableFuture<JoinGroupResponseData>();
        ObjectNode expect = write(() -> coordinator.classicGroupJoin(
            context(ApiKeys.JOIN_GROUP, joinGroupVersion), request, response,
            step.bool("topology_cleanup_handled")));
        return expect.put("response_error",
            response.isDone() ? Errors.forCode(response.join().errorCode()).name() : null);
    }

    private ObjectNode heartbeat(Fields step) {
        var request = new StreamsGroupHeartbeatRequestData()
            .setGroupId(step.string("group_id"))
            .setMemberId(step.string("member_id"))
            .setMemberEpoch(step.int32("member_epoch"));
        step.nullable("topology_epoch", Integer.class).ifPresent(epoch -> request
            .setTopology(GroupRecords.topology(epoch))
            .setProcessId(GroupRecords.PROCESS_ID)
            .setRebalanceTimeoutMs(GroupRecords.TIMEOUT_MS)
            .setActiveTasks(List.of())
            .setStandbyTasks(List.of())
            .setWarmupTasks(List.of()));
        ApiKeys api = ApiKeys.STREAMS_GROUP_HEARTBEAT;
        ObjectNode expect = write(
            () -> coordinator.streamsGroupHeartbeat(context(api, api.latestVersion()), request),
            result -> object(
                "member_epoch", result.data().memberEpoch(),
                "current_topology_epoch", result.currentTopologyEpoch(),
                "stored_description_topology_epoch", result.storedDescriptionTopologyEpoch(),
                "failed_description_topology_epoch", result.failedDescriptionTopologyEpoch()));
        // The vectors list no records of members or assignments.
        expect.withArrayProperty("records")
            .removeIf(record -> !record.get("type").asText().equals("STREAMS_GROUP_METADATA"));
        return expect;
    }

    private static ObjectNode read(Supplier<Object> operation) {
        try {
            return object("error", Errors.NONE, "result", operation.get());
        } catch (ApiException exception) {
            return object("error", Errors.forException(exception), "result", null);
        }
    }

    private static ObjectNode withoutResult(Runnable operation) {
        return read(() -> {
            operation.run();
            return null;
        });
    }

    private <T> ObjectNode write(Supplier<CoordinatorResult<T, CoordinatorRecord>> operation) {
        return write(operation, response -> response);
    }

    private <T> ObjectNode write(
            Supplier<CoordinatorResult<T, CoordinatorRecord>> operation, Function<T, Object> toJson) {
        CoordinatorResult<T, CoordinatorRecord> result;
        try {
            result = operation.get();
        } catch (ApiException exception) {
            return object(
                "error", Errors.forException(exception),
                "result", null,
                "records", List.of(),
                "atomic", null);
        }
        shard.append(result);
        return object(
            "error", Errors.NONE,
            "result", toJson.apply(result.response()),
            "records", result.records().stream().map(GroupRecords::toJson).toList(),
            "atomic", result.isAtomic());
    }

    private static Set<String> groupIds(Fields step) {
        return new LinkedHashSet<>(step.list("group_ids", String.class));
    }

    private static RequestContext context(ApiKeys api, short version) {
        return new RequestContext(
            new RequestHeader(api, version, "client", /* correlationId */ 0), "connection",
            InetAddress.getLoopbackAddress(), KafkaPrincipal.ANONYMOUS, new ListenerName("PLAINTEXT"),
            SecurityProtocol.PLAINTEXT, ClientInformation.EMPTY, /* fromPrivilegedListener */ false);
    }

    private Map<String, JsonNode> groups() {
        Map<String, JsonNode> groups = new TreeMap<>();
        for (String id : shard.groups.groupIds()) {
            Group group = shard.groups.group(id);
            ObjectNode json =
                object("group_id", id, "type", group.type().toString(), "is_empty", group.isEmpty());
            if (group instanceof StreamsGroup streams) {
                json.setAll(object(
                    "group_epoch", streams.groupEpoch(),
                    "topology_epoch", streams.currentTopologyEpoch(),
                    "stored_description_topology_epoch", streams.storedDescriptionTopologyEpoch(),
                    "failed_description_topology_epoch", streams.failedDescriptionTopologyEpoch()));
            }
            groups.put(id, json);
        }
        return groups;
    }

    /** Only the streams groups. */
    private Map<String, JsonNode> committedGroups() {
        long offset = shard.committedOffset();
        Map<String, JsonNode> groups = new TreeMap<>();
        for (String id : shard.groups.groupIds(offset)) {
            if (shard.groups.group(id, offset) instanceof StreamsGroup group) {
                groups.put(id, committedJson(
                    id, group.storedDescriptionTopologyEpoch(offset), group.isEmpty(offset)));
            }
        }
        return groups;
    }

    private static JsonNode committedJson(String id, Integer storedEpoch, Boolean isEmpty) {
        return object(
            "group_id", id, "stored_description_topology_epoch", storedEpoch, "is_empty", isEmpty);
    }

    /** The new state of each group that has changed, in the order of the ids. */
    private static JsonNode changes(
            Map<String, JsonNode> before, Map<String, JsonNode> after, Function<String, JsonNode> gone) {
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
        return Json.of(changes);
    }
}
