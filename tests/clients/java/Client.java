// Executes the driver's commands with Apache Kafka's Java client. The commands are described in ../driver/client.py.

import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.Future;
import java.util.concurrent.atomic.AtomicReference;
import java.util.stream.IntStream;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.consumer.OffsetAndTimestamp;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.clients.producer.RecordMetadata;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

public final class Client {
    private static final Duration POLL = Duration.ofMillis(5);

    private final String broker;
    private KafkaConsumer<String, String> consumer;
    private Set<TopicPartition> assigned = Set.of();
    private KafkaProducer<String, String> producer;
    private String codec = "none";
    private final AtomicReference<Exception> failure = new AtomicReference<>();

    private Client(String broker) {
        this.broker = broker;
        this.consumer = consumer("read_uncommitted");
    }

    private KafkaConsumer<String, String> consumer(String isolation) {
        return new KafkaConsumer<>(Map.of(
            "bootstrap.servers", broker,
            "auto.offset.reset", "earliest",
            "enable.auto.commit", false,
            "fetch.max.wait.ms", 20,
            "isolation.level", isolation,
            "metadata.max.age.ms", 1000),
            new StringDeserializer(), new StringDeserializer());
    }

    private void execute(String[] words) throws Exception {
        switch (words[0]) {
            case "create" -> create(words[1], Integer.parseInt(words[2]));
            case "delete" -> delete(words[1]);
            case "topics" -> topics();
            case "produce" -> produce(words[1], Integer.parseInt(words[2]), Integer.parseInt(words[3]),
                Integer.parseInt(words[4]), words[5]);
            case "stamp" -> deliver(Arrays.stream(words).skip(2)
                .map(time -> new ProducerRecord<String, String>(words[1], 0, Long.valueOf(time), null, time)).toList());
            case "find" -> find(new TopicPartition(words[1], 0), Long.parseLong(words[2]));
            case "compress" -> codec = words[1];
            case "consume" -> consume(words[1], Integer.parseInt(words[2]), Arrays.asList(words).subList(3, words.length));
            case "copy" -> copy(words[1], words[2], words[3], words[4], Integer.parseInt(words[5]));
            case "assign" -> assign(Arrays.copyOfRange(words, 1, words.length));
            case "recreated" -> { } // The consumer learns the new id with its metadata and resets its offsets itself.
            case "poll" -> poll(Integer.parseInt(words[1]), Integer.parseInt(words[2]));
            case "committed" -> {
                consumer.close();
                assigned = Set.of();
                consumer = consumer("read_committed");
            }
            case "open" -> open(words[1]);
            case "send" -> send(words[1], Integer.parseInt(words[2]), Integer.parseInt(words[3]),
                Integer.parseInt(words[4]), words[5]);
            case "offset" -> sendOffset(words[1], new TopicPartition(words[2], 0), Long.parseLong(words[3]));
            case "flush" -> flush();
            case "begin" -> producer.beginTransaction();
            case "commit" -> {
                flush();
                producer.commitTransaction();
            }
            case "abort" -> producer.abortTransaction();
            default -> throw new IllegalArgumentException("unknown command " + words[0]);
        }
    }

    private void create(String topic, int partitions) throws Exception {
        try (Admin admin = Admin.create(Map.of("bootstrap.servers", broker))) {
            admin.createTopics(List.of(new NewTopic(topic, partitions, (short) 1))).all().get();
        }
    }

    private void topics() throws Exception {
        try (Admin admin = Admin.create(Map.of("bootstrap.servers", broker))) {
            admin.listTopics().names().get().forEach(name -> System.out.println("topic " + name));
        }
    }

    private void delete(String topic) throws Exception {
        try (Admin admin = Admin.create(Map.of("bootstrap.servers", broker))) {
            admin.deleteTopics(List.of(topic)).all().get();
        }
    }

    private void produce(String topic, int partitions, int from, int count, String label) throws Exception {
        deliver(IntStream.range(from, from + count)
            .mapToObj(i -> new ProducerRecord<String, String>(topic, i % partitions, null, label + "-" + i)).toList());
    }

    private void deliver(List<ProducerRecord<String, String>> records) throws Exception {
        List<Future<RecordMetadata>> sent = new ArrayList<>(records.size());
        try (KafkaProducer<String, String> producer = new KafkaProducer<>(
                Map.of("bootstrap.servers", broker, "compression.type", codec),
                new StringSerializer(), new StringSerializer())) {
            records.forEach(record -> sent.add(producer.send(record)));
            producer.flush();
        }
        for (Future<RecordMetadata> acknowledged : sent) {
            acknowledged.get();
        }
    }

    private void find(TopicPartition partition, long timestamp) {
        OffsetAndTimestamp found = consumer.offsetsForTimes(Map.of(partition, timestamp)).get(partition);
        System.out.println("found " + (found == null ? -1 : found.offset()));
    }

    private void open(String transactionalId) {
        closeProducer();
        failure.set(null);
        Map<String, Object> configs = new HashMap<>(Map.of(
            "bootstrap.servers", broker,
            "enable.idempotence", true,
            "max.in.flight.requests.per.connection", 5,
            "batch.size", 4096,
            "reconnect.backoff.max.ms", 200));
        if (!transactionalId.equals("-")) {
            configs.put("transactional.id", transactionalId);
        }
        producer = new KafkaProducer<>(configs, new StringSerializer(), new StringSerializer());
        if (!transactionalId.equals("-")) {
            producer.initTransactions();
        }
    }

    private void send(String topic, int partitions, int from, int count, String label) {
        for (int i = from; i < from + count; i++) {
            producer.send(new ProducerRecord<>(topic, i % partitions, null, label + "-" + i),
                (sent, error) -> failure.compareAndSet(null, error));
        }
    }

    private void sendOffset(String group, TopicPartition partition, long offset) {
        Map<String, Object> configs = Map.of("bootstrap.servers", broker, "group.id", group);
        try (var member = new KafkaConsumer<>(configs, new StringDeserializer(), new StringDeserializer())) {
            producer.sendOffsetsToTransaction(Map.of(partition, new OffsetAndMetadata(offset)), member.groupMetadata());
        }
    }

    private void flush() throws Exception {
        producer.flush();
        Exception error = failure.getAndSet(null);
        if (error != null) {
            throw error;
        }
    }

    private void closeProducer() {
        if (producer != null) {
            producer.close(Duration.ofSeconds(10));
            producer = null;
        }
    }

    private void assign(String[] topics) {
        Set<TopicPartition> wanted = new HashSet<>();
        for (String topic : topics) {
            int colon = topic.lastIndexOf(':');
            for (int p = 0; p < Integer.parseInt(topic.substring(colon + 1)); p++) {
                wanted.add(new TopicPartition(topic.substring(0, colon), p));
            }
        }
        Set<TopicPartition> added = new HashSet<>(wanted);
        added.removeAll(assigned);
        consumer.assign(wanted);
        consumer.seekToBeginning(added);
        assigned = wanted;
    }

    private void poll(int polls, int enough) {
        int records = 0;
        for (int i = 0; i < polls && (enough == 0 || records < enough); i++) {
            for (ConsumerRecord<String, String> record : consumer.poll(POLL)) {
                records++;
                print(record);
            }
        }
    }

    private void consume(String group, int count, List<String> topics) {
        Map<String, Object> configs = Map.of(
            "bootstrap.servers", broker,
            "group.id", group,
            "auto.offset.reset", "earliest",
            "fetch.max.wait.ms", 20,
            "isolation.level", "read_committed");
        try (var member = new KafkaConsumer<>(configs, new StringDeserializer(), new StringDeserializer())) {
            member.subscribe(topics);
            for (int records = 0; records < count; ) {
                for (ConsumerRecord<String, String> record : member.poll(Duration.ofMillis(100))) {
                    records++;
                    print(record);
                }
            }
            member.commitSync();
        }
    }

    private void copy(String group, String protocol, String input, String output, int count) throws Exception {
        Map<String, Object> configs = Map.of(
            "bootstrap.servers", broker,
            "group.id", group,
            "group.protocol", protocol,
            "enable.auto.commit", false,
            "auto.offset.reset", "earliest",
            "fetch.max.wait.ms", 20);
        try (var member = new KafkaConsumer<>(configs, new StringDeserializer(), new StringDeserializer())) {
            member.subscribe(List.of(input));
            Map<TopicPartition, OffsetAndMetadata> offsets = new HashMap<>();
            for (int records = 0; records < count; ) {
                for (ConsumerRecord<String, String> record : member.poll(Duration.ofMillis(100))) {
                    records++;
                    producer.send(new ProducerRecord<>(output, record.partition(), null, record.value()),
                        (sent, error) -> failure.compareAndSet(null, error));
                    offsets.put(new TopicPartition(input, record.partition()), new OffsetAndMetadata(record.offset() + 1));
                }
            }
            flush();
            producer.sendOffsetsToTransaction(offsets, member.groupMetadata());
            // A member that has lost its coordinator closes without leaving, and the next one waits for its session.
            member.committed(Set.of(new TopicPartition(output, 0)));
        }
    }

    private static void print(ConsumerRecord<String, String> record) {
        String value = record.value() == null ? record.key() + "=" : record.value();
        System.out.printf("record %s %d %d %s%n", record.topic(), record.partition(), record.offset(), value);
    }

    public static void main(String[] arguments) throws IOException {
        Client client = new Client(arguments[0]);
        BufferedReader commands = new BufferedReader(new InputStreamReader(System.in));
        for (String line = commands.readLine(); line != null && !line.equals("quit"); line = commands.readLine()) {
            try {
                client.execute(line.split(" "));
                System.out.println("done");
            } catch (Exception error) {
                System.out.println("failed " + error);
            }
        }
        client.closeProducer();
        client.consumer.close();
    }
}
