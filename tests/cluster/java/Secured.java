// The clients of the scenarios `secured`, `shapes` and `docs`. Each input line is a command and its arguments, separated
// by tabs, and gets one line of output. FILE has the properties of a client. An exception ends the program.
//
//   summary REQUEST RESPONSE         the error codes of a response, and the names in it; both arguments are in hex
//   produce FILE TOPIC COUNT BYTES   writes records
//   copy FILE PROTOCOL COUNT         copies records from `input` to `output` in transactions; the committed offsets' sum
//   read FILE TOPIC COUNT            reads at least that many committed records; their number
//   rate FILE TOPIC                  writes as fast as it may; the bytes per second after the first burst

import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.io.Reader;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Properties;
import java.util.TreeMap;
import java.util.TreeSet;
import java.util.concurrent.Future;
import java.util.regex.Pattern;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.protocol.Errors;
import org.apache.kafka.common.requests.AbstractResponse;
import org.apache.kafka.common.requests.RequestHeader;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

public final class Secured {
    private static final Duration POLL = Duration.ofMillis(200);
    /** The name of a topic, a group, a transactional id, a user or a principal in the text of a response. */
    private static final Pattern NAME =
        Pattern.compile("\\b(?:topic|topicName|name|resourceName|groupId|key|transactionalId|user|principal)='([^']+)'");
    /** The name of a config. The two kinds of broker describe different ones. */
    private static final Pattern CONFIG = Pattern.compile("\\w+(\\.[\\w-]+)+");

    private static Properties properties(String file, Map<String, String> more) throws Exception {
        Properties properties = new Properties();
        try (Reader reader = Files.newBufferedReader(Path.of(file))) {
            properties.load(reader);
        }
        properties.putAll(more);
        return properties;
    }

    private static KafkaProducer<byte[], byte[]> producer(String file, Map<String, String> more) throws Exception {
        return new KafkaProducer<>(properties(file, more), new ByteArraySerializer(), new ByteArraySerializer());
    }

    private static KafkaConsumer<byte[], byte[]> consumer(String file, Map<String, String> more) throws Exception {
        Properties properties = properties(file, more);
        properties.putAll(
            Map.of("auto.offset.reset", "earliest", "enable.auto.commit", "false", "isolation.level", "read_committed"));
        return new KafkaConsumer<>(properties, new ByteArrayDeserializer(), new ByteArrayDeserializer());
    }

    private static String summary(String request, String response) {
        RequestHeader header = RequestHeader.parse(ByteBuffer.wrap(HexFormat.of().parseHex(request)));
        var parsed = AbstractResponse.parseResponse(ByteBuffer.wrap(HexFormat.of().parseHex(response)), header);
        var errors = new TreeMap<>(parsed.errorCounts());
        errors.remove(Errors.NONE);
        var names = NAME.matcher(parsed.data().toString()).results().map(it -> it.group(1));
        return errors + " " + new TreeSet<>(names.filter(CONFIG.asMatchPredicate().negate()).toList());
    }

    private static int produce(String file, String topic, int count, int bytes) throws Exception {
        try (var producer = producer(file, Map.of())) {
            int partitions = producer.partitionsFor(topic).size();
            List<Future<?>> sent = new ArrayList<>();
            for (int number = 0; number < count; number++) {
                sent.add(producer.send(new ProducerRecord<>(topic, number % partitions, null, new byte[bytes])));
            }
            for (Future<?> each : sent) {
                each.get();
            }
            return count;
        }
    }

    private static long copy(String file, String protocol, int count) throws Exception {
        try (var consumer = consumer(file, Map.of("group.id", "copy-" + protocol, "group.protocol", protocol));
                var producer = producer(file, Map.of("transactional.id", "copier"))) {
            producer.initTransactions();
            consumer.subscribe(List.of("input"));
            for (int copied = 0; copied < count; ) {
                var records = consumer.poll(POLL);
                if (!records.isEmpty()) {
                    producer.beginTransaction();
                    records.forEach(it -> producer.send(new ProducerRecord<>("output", it.partition(), null, it.value())));
                    producer.sendOffsetsToTransaction(records.nextOffsets(), consumer.groupMetadata());
                    producer.commitTransaction();
                    copied += records.count();
                }
            }
            var offsets = consumer.committed(consumer.assignment()).values();
            return offsets.stream().filter(Objects::nonNull).mapToLong(it -> it.offset()).sum();
        }
    }

    private static int read(String file, String topic, int count) throws Exception {
        // Closing waits for the last fetch.
        try (var consumer = consumer(file, Map.of("fetch.max.wait.ms", "50"))) {
            consumer.assign(consumer.partitionsFor(topic).stream().map(it -> new TopicPartition(topic, it.partition())).toList());
            int read = 0;
            while (read < count) {
                read += consumer.poll(POLL).count();
            }
            return read;
        }
    }

    private static long rate(String file, String topic) throws Exception {
        var record = new ProducerRecord<byte[], byte[]>(topic, new byte[4_000]);
        try (var producer = producer(file, Map.of("linger.ms", "0"))) {
            for (int burst = 0; burst < 25; burst++) {
                producer.send(record).get();
            }
            long start = System.nanoTime();
            long bytes = 0;
            while (System.nanoTime() - start < Duration.ofSeconds(15).toNanos()) {
                producer.send(record).get();
                bytes += record.value().length;
            }
            return Math.round(bytes * 1e9 / (System.nanoTime() - start));
        }
    }

    private static Object run(String[] words) throws Exception {
        return switch (words[0]) {
            case "summary" -> summary(words[1], words[2]);
            case "produce" -> produce(words[1], words[2], Integer.parseInt(words[3]), Integer.parseInt(words[4]));
            case "copy" -> copy(words[1], words[2], Integer.parseInt(words[3]));
            case "read" -> read(words[1], words[2], Integer.parseInt(words[3]));
            case "rate" -> rate(words[1], words[2]);
            default -> throw new IllegalArgumentException(words[0]);
        };
    }

    public static void main(String[] arguments) throws Exception {
        var input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            System.out.println(run(line.split("\t")));
        }
    }
}
