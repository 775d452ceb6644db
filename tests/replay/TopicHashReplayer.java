package replay;

import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import org.apache.kafka.common.protocol.Errors;
import org.apache.kafka.coordinator.common.runtime.CoordinatorMetadataImage;
import org.apache.kafka.coordinator.common.runtime.KRaftCoordinatorMetadataImage;
import org.apache.kafka.coordinator.group.Utils;
import org.apache.kafka.coordinator.group.modern.ModernGroup;
import org.apache.kafka.coordinator.group.modern.SubscriptionCount;
import org.apache.kafka.image.MetadataImage;

/** Replays a scenario of {@code topic_hash}. Its {@code expect} has inputs beside the results. */
final class TopicHashReplayer {
    private final MetadataImage metadata;
    private final CoordinatorMetadataImage image;

    private TopicHashReplayer(Cluster cluster) {
        metadata = cluster.image();
        image = new KRaftCoordinatorMetadataImage(metadata);
    }

    static void replay(Fields scenario) {
        scenario.string("name");
        var replayer = new TopicHashReplayer(new Cluster(
            scenario.list("brokers", Cluster.Broker.class),
            scenario.list("topics", Cluster.Topic.class)));
        Fields expect = scenario.object("expect");
        expect.objects("topics").forEach(replayer::hashTopic);
        expect.objects("groups").forEach(replayer::hashGroup);
    }

    private void hashTopic(Fields topic) {
        String name = topic.string("name");
        topic.put("exists", image.topicMetadata(name).isPresent());
        topic.put("partition_racks", image.topicMetadata(name).map(this::racks).orElse(null));
        Errors error = Errors.NONE;
        String hash = null;
        try {
            hash = Long.toString(Utils.computeTopicHash(name, image));
        } catch (UnsupportedOperationException gapInPartitionIds) {
            error = Errors.forException(gapInPartitionIds);
        }
        topic.put("error", error);
        topic.put("topic_hash", hash);
    }

    /** The racks of each partition, or null where the topic has no partition with that id. */
    private List<List<String>> racks(CoordinatorMetadataImage.TopicMetadata topic) {
        var partitions = metadata.topics().getTopic(topic.id()).partitions();
        List<List<String>> racks = new ArrayList<>();
        for (int partition = 0; partition < topic.partitionCount(); partition++) {
            racks.add(partitions.containsKey(partition) ? topic.partitionRacks(partition) : null);
        }
        return racks;
    }

    private void hashGroup(Fields group) {
        Map<String, SubscriptionCount> subscribed = new HashMap<>();
        for (String name : group.list("subscribed_topic_names", String.class)) {
            subscribed.put(name, new SubscriptionCount(/* by name */ 1, /* by regex */ 0));
        }
        Map<String, Long> cache = group.map("topic_hash_cache_before", Long.class);
        long hash = ModernGroup.computeMetadataHash(subscribed, cache, image);
        Map<String, String> cacheAfter = new TreeMap<>();
        cache.forEach((name, topicHash) -> cacheAfter.put(name, topicHash.toString()));
        group.put("metadata_hash", Long.toString(hash));
        group.put("topic_hash_cache_after", cacheAfter);
    }
}
