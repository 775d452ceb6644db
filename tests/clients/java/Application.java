// An application with the default settings of Apache Kafka's Java client. The commands are described in ../driver/applications.py.

import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.locks.LockSupport;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

public final class Application {
    private static final Duration SECOND = Duration.ofSeconds(1);

    private final String broker;
    private final KafkaProducer<String, byte[]> producer;

    private Application(String broker, String mode) {
        this.broker = broker;
        Map<String, Object> configs = switch (mode) {
            case "hasty" -> Map.of("bootstrap.servers", broker, "delivery.timeout.ms", 3000, "request.timeout.ms", 2900);
            case "plain" -> Map.of("bootstrap.servers", broker, "enable.idempotence", false);
            case "gzip", "snappy", "lz4", "zstd" -> Map.of("bootstrap.servers", broker, "compression.type", mode);
            default -> Map.of("bootstrap.servers", broker);
        };
        this.producer = new KafkaProducer<>(configs, new StringSerializer(), new ByteArraySerializer());
    }

    public static void main(String[] arguments) throws IOException {
        Application application = new Application(arguments[0], arguments[1]);
        System.out.println("done");
        BufferedReader commands = new BufferedReader(new InputStreamReader(System.in));
        for (String line = commands.readLine(); line != null; line = commands.readLine()) {
            String[] words = line.split(" ");
            switch (words[0]) {
                case "send" -> {
                    int from = Integer.parseInt(words[2]);
                    for (int number = from; number < from + Integer.parseInt(words[3]); number++) {
                        application.send(words[1], number, Integer.parseInt(words[4]), Integer.parseInt(words[5]));
                    }
                }
                case "subscribe" -> {
                    Thread consumer = new Thread(() -> application.consume(words[1]));
                    consumer.setDaemon(true);
                    consumer.start();
                }
                default -> throw new IllegalArgumentException("unknown command " + line);
            }
            System.out.println("done");
        }
    }

    private void send(String topic, int number, int size, int keys) {
        String key = Integer.toString(number % keys);
        byte[] value = ByteBuffer.allocate(size).putInt(number).array();
        try {
            producer.send(new ProducerRecord<>(topic, key, value), (metadata, error) -> report(number, error));
        } catch (KafkaException error) {
            report(number, error);
        }
    }

    private static void report(int number, Exception error) {
        System.out.println(error == null ? "delivered " + number : "failed " + number + " " + oneLine(error));
    }

    private void consume(String topic) {
        Map<String, Object> configs =
            Map.of("bootstrap.servers", broker, "group.id", topic, "auto.offset.reset", "earliest");
        try (var consumer = new KafkaConsumer<>(configs, new StringDeserializer(), new ByteArrayDeserializer())) {
            consumer.subscribe(List.of(topic));
            while (true) {
                try {
                    for (var record : consumer.poll(SECOND)) {
                        byte[] value = record.value();
                        System.out.println("read " + (value == null ? record.key() : ByteBuffer.wrap(value).getInt()));
                    }
                } catch (KafkaException error) {
                    System.out.println("error " + oneLine(error));
                    LockSupport.parkNanos(SECOND.toNanos());
                }
            }
        }
    }

    private static String oneLine(Exception error) {
        return error.toString().replace('\n', ' ');
    }
}
