package beside;

import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.List;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.metadata.FeatureLevelRecord;
import org.apache.kafka.common.metadata.PartitionChangeRecord;
import org.apache.kafka.common.metadata.PartitionRecord;
import org.apache.kafka.common.metadata.TopicRecord;
import org.apache.kafka.common.protocol.ApiMessage;
import org.apache.kafka.common.protocol.ByteBufferAccessor;
import org.apache.kafka.common.protocol.ObjectSerializationCache;
import org.apache.kafka.image.LocalReplicaChanges;
import org.apache.kafka.image.MetadataDelta;
import org.apache.kafka.image.MetadataImage;
import org.apache.kafka.image.MetadataProvenance;
import org.apache.kafka.metadata.MetadataRecordSerde;
import org.apache.kafka.server.common.ApiMessageAndVersion;
import org.openjdk.jmh.annotations.Benchmark;
import org.openjdk.jmh.annotations.Param;
import org.openjdk.jmh.annotations.Scope;
import org.openjdk.jmh.annotations.Setup;
import org.openjdk.jmh.annotations.State;

/** Builds an image of 100,000 partitions from record values. Unlike the crate, it reads no batches or checksums. */
@State(Scope.Thread)
public class MetadataImages {
    private static final int PARTITIONS = 100_000;
    private static final MetadataRecordSerde SERDE = MetadataRecordSerde.INSTANCE;

    /** The partition count of each topic. */
    @Param("100")
    public int size;

    private final List<byte[]> records = new ArrayList<>();
    private final List<byte[]> changes = new ArrayList<>();
    private MetadataImage image;
    private int next;

    @Setup
    public void fill() {
        int topics = PARTITIONS / size;
        List<Uuid> directories = List.of(new Uuid(0, 100), new Uuid(0, 101), new Uuid(0, 102));
        records.add(value(new FeatureLevelRecord().setName("metadata.version").setFeatureLevel((short) 33)));
        for (int topic = 0; topic < topics; topic++) {
            records.add(value(new TopicRecord().setTopicId(id(topic)).setName(String.format("topic-%07d", topic))));
            for (int partition = 0; partition < size; partition++) {
                List<Integer> replicas = List.of(partition % 3, (partition + 1) % 3, (partition + 2) % 3);
                records.add(value(new PartitionRecord().setTopicId(id(topic)).setPartitionId(partition)
                    .setReplicas(replicas).setIsr(replicas).setLeader(partition % 3).setDirectories(directories)));
            }
        }
        for (int n = 0; n < 1_024; n++) {
            changes.add(value(new PartitionChangeRecord().setTopicId(id(n * 31 % topics))
                .setPartitionId(n * 7_919 % size).setLeader(1)));
        }
        image = snapshot();
    }

    private static Uuid id(int topic) {
        return new Uuid((topic + 1) * 0x9e3779b97f4a7c15L, topic);
    }

    private static byte[] value(ApiMessage message) {
        ApiMessageAndVersion record = new ApiMessageAndVersion(message, message.highestSupportedVersion());
        ObjectSerializationCache cache = new ObjectSerializationCache();
        ByteBuffer buffer = ByteBuffer.allocate(SERDE.recordSize(record, cache));
        SERDE.write(record, cache, new ByteBufferAccessor(buffer));
        return buffer.array();
    }

    private static ApiMessage read(byte[] value) {
        return SERDE.read(new ByteBufferAccessor(ByteBuffer.wrap(value)), value.length).message();
    }

    @Benchmark
    public MetadataImage snapshot() {
        MetadataDelta delta = new MetadataDelta.Builder().setImage(MetadataImage.EMPTY).build();
        for (byte[] value : records) {
            delta.replay(read(value));
        }
        delta.finishSnapshot();
        return delta.apply(MetadataProvenance.EMPTY);
    }

    @Benchmark
    public LocalReplicaChanges oneChange() {
        MetadataDelta delta = new MetadataDelta.Builder().setImage(image).build();
        next = (next + 1) % changes.size();
        delta.replay(read(changes.get(next)));
        image = delta.apply(MetadataProvenance.EMPTY);
        return delta.topicsDelta().localChanges(1);
    }
}
