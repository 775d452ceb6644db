package beside;

import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import org.apache.kafka.coordinator.group.api.streams.assignor.GroupAssignment;
import org.apache.kafka.coordinator.group.api.streams.assignor.GroupSpec;
import org.apache.kafka.coordinator.group.api.streams.assignor.MemberAssignment;
import org.apache.kafka.coordinator.group.api.streams.assignor.TopologyDescriber;
import org.apache.kafka.coordinator.group.streams.assignor.AssignmentConfigsImpl;
import org.apache.kafka.coordinator.group.streams.assignor.GroupSpecImpl;
import org.apache.kafka.coordinator.group.streams.assignor.MemberMetadataAndStateImpl;
import org.apache.kafka.coordinator.group.streams.assignor.StickyTaskAssignor;
import org.openjdk.jmh.annotations.Benchmark;
import org.openjdk.jmh.annotations.Param;
import org.openjdk.jmh.annotations.Scope;
import org.openjdk.jmh.annotations.Setup;
import org.openjdk.jmh.annotations.State;

/** The sticky task assignor: two members per process, four stateful tasks per member, and one standby replica. */
@State(Scope.Thread)
public class TaskAssignors {
    private static final List<String> SUBTOPOLOGIES = List.of("0", "1", "2", "3");

    /** The member count. */
    @Param("10")
    public int size;

    private final StickyTaskAssignor assignor = new StickyTaskAssignor();
    private TopologyDescriber topology;
    private GroupSpec first, oneLeft;

    @Setup
    public void fill() {
        topology = new TopologyDescriber() {
            @Override
            public List<String> subtopologies() {
                return SUBTOPOLOGIES;
            }

            @Override
            public int maxNumInputPartitions(String subtopology) {
                return size;
            }

            @Override
            public boolean isStateful(String subtopology) {
                return true;
            }
        };
        first = group(size, Map.of());
        oneLeft = group(size - 1, assignor.assign(first, topology).members());
    }

    private static GroupSpec group(int size, Map<String, MemberAssignment> assigned) {
        Map<String, MemberMetadataAndStateImpl> members = new HashMap<>();
        for (int member = 0; member < size; member++) {
            String id = String.format("member-%05d", member);
            MemberAssignment tasks = assigned.getOrDefault(id, new MemberAssignment(Map.of(), Map.of()));
            members.put(id, new MemberMetadataAndStateImpl(Optional.empty(), Optional.empty(), String.format("process-%05d", member / 2),
                Map.of(), tasks.activeTasks(), tasks.standbyTasks(), Map.of(), Map.of(), Map.of()));
        }
        return new GroupSpecImpl(members, new AssignmentConfigsImpl(1, List.of()));
    }

    @Benchmark
    public GroupAssignment first() {
        return assignor.assign(first, topology);
    }

    @Benchmark
    public GroupAssignment oneLeft() {
        return assignor.assign(oneLeft, topology);
    }
}
