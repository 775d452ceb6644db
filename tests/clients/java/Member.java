// A member of a consumer group, using Apache Kafka's Java client. The commands are described in ../driver/members.py.

import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.regex.Pattern;
import java.util.stream.Collectors;
import java.util.stream.IntStream;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.ConsumerGroupDescription;
import org.apache.kafka.clients.admin.NewPartitions;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.consumer.SubscriptionPattern;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;

public final class Member {
    private static final Duration POLL = Duration.ofMillis(5);

    private final String group;
    private final String broker;
    private final boolean isClassic;
    private final KafkaConsumer<String, String> consumer;

    private Member(String group, String protocol, String broker, List<String> configs) {
        this.group = group;
        this.broker = broker;
        this.isClassic = protocol.equals("classic");
        Map<String, Object> all = new HashMap<>(Map.of(
            "bootstrap.servers", broker,
            "group.id", group,
            "group.protocol", protocol,
            "auto.offset.reset", "earliest"));
        for (String config : configs) {
            String[] pair = config.split("=", 2);
            all.put(pair[0], pair[1]);
        }
        this.consumer = new KafkaConsumer<>(all, new StringDeserializer(), new StringDeserializer());
    }

    private void execute(String[] words) throws Exception {
        switch (words[0]) {
            case "subscribe" -> consumer.subscribe(Arrays.asList(words).subList(1, words.length));
            case "match" -> match(words[1]);
            case "poll" -> poll(Integer.parseInt(words[1]), Integer.parseInt(words[2]));
            case "assignment" -> {
                for (TopicPartition partition : consumer.assignment()) {
                    System.out.printf("assigned %s %d%n", partition.topic(), partition.partition());
                }
            }
            case "grow" -> grow(words[1], Integer.parseInt(words[2]));
            case "commit" -> commit(Long.parseLong(words[1]));
            case "committed" -> printCommitted(words[1], Integer.parseInt(words[2]));
            case "fetches" -> printFetchCount();
            case "state" -> System.out.println("found " + describe().groupState().name());
            case "epoch" -> System.out.println("found " + describe().groupEpoch().orElseThrow());
            default -> throw new IllegalArgumentException("unknown command " + words[0]);
        }
    }

    /** Only the consumer protocol (KIP-848) matches patterns on the broker. */
    private void match(String pattern) {
        if (isClassic) {
            consumer.subscribe(Pattern.compile(pattern));
        } else {
            consumer.subscribe(new SubscriptionPattern(pattern));
        }
    }

    private void poll(int polls, int enough) {
        int records = 0;
        for (int i = 0; i < polls && (enough == 0 || records < enough); i++) {
            for (ConsumerRecord<String, String> record : consumer.poll(POLL)) {
                records++;
                System.out.printf(
                    "record %s %d %d %s%n", record.topic(), record.partition(), record.offset(), record.value());
            }
        }
    }

    private void commit(long offset) {
        Map<TopicPartition, OffsetAndMetadata> offsets = new HashMap<>();
        consumer.assignment().forEach(partition -> offsets.put(partition, new OffsetAndMetadata(offset)));
        consumer.commitSync(offsets);
        offsets.keySet().forEach(it -> System.out.printf("assigned %s %d%n", it.topic(), it.partition()));
    }

    private void printCommitted(String topic, int count) {
        var partitions = IntStream.range(0, count).mapToObj(index -> new TopicPartition(topic, index));
        consumer.committed(partitions.collect(Collectors.toSet())).forEach((partition, committed) -> {
            if (committed != null) {
                System.out.printf("found %d %d%n", partition.partition(), committed.offset());
            }
        });
    }

    private void grow(String topic, int partitions) throws Exception {
        try (Admin admin = Admin.create(Map.of("bootstrap.servers", broker))) {
            admin.createPartitions(Map.of(topic, NewPartitions.increaseTo(partitions))).all().get();
        }
    }

    private void printFetchCount() {
        consumer.metrics().forEach((name, metric) -> {
            if (name.name().equals("fetch-total")) {
                System.out.println("found " + ((Number) metric.metricValue()).longValue());
            }
        });
    }

    private ConsumerGroupDescription describe() throws Exception {
        try (Admin admin = Admin.create(Map.of("bootstrap.servers", broker))) {
            return admin.describeConsumerGroups(List.of(group)).all().get().get(group);
        }
    }

    public static void main(String[] arguments) throws IOException {
        List<String> configs = Arrays.asList(arguments).subList(3, arguments.length);
        Member member = new Member(arguments[0], arguments[1], arguments[2], configs);
        BufferedReader commands = new BufferedReader(new InputStreamReader(System.in));
        for (String line = commands.readLine(); line != null && !line.equals("quit"); line = commands.readLine()) {
            try {
                member.execute(line.split(" "));
                System.out.println("done");
            } catch (Exception error) {
                System.out.println("failed " + error);
            }
        }
        member.consumer.close();
    }
}
