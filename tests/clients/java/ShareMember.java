// A member of a share group, using Apache Kafka's Java client. For each input line but `quit` it polls once, acknowledges
// what it got, and prints `record TOPIC PARTITION OFFSET VALUE:DELIVERIES:OUTCOME` for each record, then `done`. The outcome
// is the acknowledgement that the broker has confirmed, or `unconfirmed`.

import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.serialization.StringDeserializer;

public final class ShareMember {
    /** A value that ends in 0 is released at its first delivery, and one that ends in 1 is rejected. */
    private static AcknowledgeType acknowledgement(ConsumerRecord<String, String> record) {
        if (record.value().endsWith("0") && record.deliveryCount().orElseThrow() == 1) {
            return AcknowledgeType.RELEASE;
        }
        return record.value().endsWith("1") ? AcknowledgeType.REJECT : AcknowledgeType.ACCEPT;
    }

    private static void poll(KafkaShareConsumer<String, String> consumer) {
        ConsumerRecords<String, String> records = consumer.poll(Duration.ofMillis(100));
        records.forEach(record -> consumer.acknowledge(record, acknowledgement(record)));
        Set<Integer> confirmed = new HashSet<>();
        consumer.commitSync().forEach((partition, error) -> {
            if (error.isEmpty()) {
                confirmed.add(partition.partition());
            }
        });
        for (ConsumerRecord<String, String> record : records) {
            Object outcome = confirmed.contains(record.partition()) ? acknowledgement(record) : "unconfirmed";
            System.out.printf("record %s %d %d %s:%d:%s%n", record.topic(), record.partition(), record.offset(),
                record.value(), record.deliveryCount().orElseThrow(), outcome);
        }
    }

    /** The arguments are the broker, the group and the topic. */
    public static void main(String[] arguments) throws IOException {
        Map<String, Object> configs =
            Map.of("bootstrap.servers", arguments[0], "group.id", arguments[1], "share.acknowledgement.mode", "explicit");
        BufferedReader commands = new BufferedReader(new InputStreamReader(System.in));
        try (var consumer = new KafkaShareConsumer<>(configs, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(arguments[2]));
            for (String line = commands.readLine(); line != null && !line.equals("quit"); line = commands.readLine()) {
                try {
                    poll(consumer);
                    System.out.println("done");
                } catch (RuntimeException error) {
                    System.out.println("failed " + error);
                }
            }
        }
    }
}
