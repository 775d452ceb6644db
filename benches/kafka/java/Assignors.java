package beside;

import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.stream.IntStream;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.coordinator.group.api.assignor.GroupAssignment;
import org.apache.kafka.coordinator.group.api.assignor.GroupSpec;
import org.apache.kafka.coordinator.group.api.assignor.SubscribedTopicDescriber;
import org.apache.kafka.coordinator.group.api.assignor.SubscriptionType;
import org.apache.kafka.coordinator.group.assignor.UniformAssignor;
import org.apache.kafka.coordinator.group.modern.Assignment;
import org.apache.kafka.coordinator.group.modern.GroupSpecImpl;
import org.apache.kafka.coordinator.group.modern.MemberSubscriptionAndAssignmentImpl;
import org.openjdk.jmh.annotations.Benchmark;
import org.openjdk.jmh.annotations.Param;
import org.openjdk.jmh.annotations.Scope;
import org.openjdk.jmh.annotations.Setup;
import org.openjdk.jmh.annotations.State;

/** The uniform assignor, when a member joins a group whose other members own all partitions. */
@State(Scope.Thread)
public class Assignors {
    /** The member count. Each member has 5 partitions in groups of up to 100, and 10 in larger groups. */
    @Param("100")
    public int size;

    private final UniformAssignor assignor = new UniformAssignor();
    private SubscribedTopicDescriber cluster;
    private GroupSpec same, mixed;

    @Setup
    public void fill() {
        int topics = size <= 100 ? 10 : 100;
        int partitions = size * (size <= 100 ? 5 : 10) / topics;
        cluster = new SubscribedTopicDescriber() {
            @Override
            public int numPartitions(Uuid topic) {
                return partitions;
            }

            @Override
            public Set<String> racksForPartition(Uuid topic, int partition) {
                return Set.of();
            }
        };
        List<Uuid> all = IntStream.range(0, topics).mapToObj(topic -> new Uuid(0, topic + 1)).toList();
        Set<Uuid> most = new HashSet<>(all.subList(1, topics));
        same = group(SubscriptionType.HOMOGENEOUS, new HashSet<>(all), new HashSet<>(all));
        mixed = group(SubscriptionType.HETEROGENEOUS, new HashSet<>(all), most);
    }

    /** A group whose members alternate between two subscriptions. The last member has just joined. */
    private GroupSpec group(SubscriptionType type, Set<Uuid> even, Set<Uuid> odd) {
        Map<String, MemberSubscriptionAndAssignmentImpl> members = new HashMap<>();
        for (int member = 0; member < size - 1; member++) {
            members.put(id(member), member(member % 2 == 0 ? even : odd, Assignment.EMPTY));
        }
        GroupAssignment before = assignor.assign(new GroupSpecImpl(members, type, Map.of()), cluster);
        Map<Uuid, Map<Integer, String>> owners = new HashMap<>();
        before.members().forEach((id, member) -> {
            members.put(id, member(members.get(id).subscribedTopicIds(), new Assignment(member.partitions())));
            member.partitions().forEach((topic, partitions) -> {
                Map<Integer, String> owned = owners.computeIfAbsent(topic, unused -> new HashMap<>());
                partitions.forEach(partition -> owned.put(partition, id));
            });
        });
        members.put(id(size - 1), member(size % 2 == 0 ? odd : even, Assignment.EMPTY));
        return new GroupSpecImpl(members, type, owners);
    }

    private static String id(int member) {
        return String.format("member-%05d", member);
    }

    private static MemberSubscriptionAndAssignmentImpl member(Set<Uuid> topics, Assignment assignment) {
        return new MemberSubscriptionAndAssignmentImpl(Optional.empty(), Optional.empty(), topics, assignment);
    }

    @Benchmark
    public GroupAssignment same() {
        return assignor.assign(same, cluster);
    }

    @Benchmark
    public GroupAssignment mixed() {
        return assignor.assign(mixed, cluster);
    }
}
