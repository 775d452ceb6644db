package beside;

import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.metadata.PartitionRecord;
import org.apache.kafka.common.metadata.RegisterBrokerRecord;
import org.apache.kafka.common.metadata.TopicRecord;
import org.apache.kafka.coordinator.common.runtime.CoordinatorMetadataImage;
import org.apache.kafka.coordinator.common.runtime.KRaftCoordinatorMetadataImage;
import org.apache.kafka.coordinator.group.Utils;
import org.apache.kafka.image.MetadataDelta;
import org.apache.kafka.image.MetadataImage;
import org.apache.kafka.image.MetadataProvenance;
import org.openjdk.jmh.annotations.Benchmark;
import org.openjdk.jmh.annotations.Param;
import org.openjdk.jmh.annotations.Scope;
import org.openjdk.jmh.annotations.Setup;
import org.openjdk.jmh.annotations.State;

/** The hash of a topic with three replicas per partition in three racks, and of a group with cached topic hashes. */
@State(Scope.Thread)
public class Hashes {
    private static final List<String> RACKS = List.of("rack-aaa", "rack-bbb", "rack-ccc");

    private static final String NAME = name(0);

    /** The partition count of the topic, and the topic count of the group. */
    @Param("100")
    public int size;

    private CoordinatorMetadataImage image;
    private final Map<String, Long> topicHashes = new HashMap<>();

    @Setup
    public void fill() {
        MetadataDelta delta = new MetadataDelta.Builder().setImage(MetadataImage.EMPTY).build();
        for (int broker = 0; broker < RACKS.size(); broker++) {
            delta.replay(new RegisterBrokerRecord().setBrokerId(broker).setRack(RACKS.get(broker)));
        }
        Uuid id = new Uuid(1, 2);
        delta.replay(new TopicRecord().setTopicId(id).setName(NAME));
        for (int partition = 0; partition < size; partition++) {
            List<Integer> replicas = Arrays.asList(partition % 3, (partition + 1) % 3, (partition + 2) % 3);
            delta.replay(new PartitionRecord().setTopicId(id).setPartitionId(partition).setReplicas(replicas)
                .setIsr(replicas).setLeader(partition % 3));
        }
        image = new KRaftCoordinatorMetadataImage(delta.apply(MetadataProvenance.EMPTY));
        for (int topic = 0; topic < size; topic++) {
            topicHashes.put(name(topic), topic * 0x9e3779b97f4a7c15L);
        }
    }

    private static String name(int topic) {
        return String.format("topic-with-a-name-%07d", topic);
    }

    @Benchmark
    public long topic() {
        return Utils.computeTopicHash(NAME, image);
    }

    @Benchmark
    public long group() {
        return Utils.computeGroupHash(topicHashes);
    }
}
