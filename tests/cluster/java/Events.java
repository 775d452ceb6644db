// Kafka's clients with JSON events of mixed sizes, for `tests/cluster/loads`. Each line of standard input is a command,
// and gets a number in response. The argument is the bootstrap servers. Any exception ends the program.
//
//   batches TOPIC CODEC BATCH_BYTES BYTES  one producer sends batches of that size before compression; the bytes sent
//   connect TOPIC PRODUCERS CONSUMERS      starts that many producers, and a group at the log end; the partitions
//   trickle RATE SECONDS                   the producers take turns, with one event in a batch; the events consumed
//   disconnect                             closes those clients; how many

import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.concurrent.locks.LockSupport;
import java.util.stream.Stream;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.clients.producer.RecordMetadata;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

public final class Events {
    /** Together they are larger than the window of any codec. */
    private static final int EVENTS = 40_000;
    /** So few that a warm-up leaves each producer with state on all of them. */
    private static final int PARTITIONS_OF_PRODUCER = 20;
    private static final String[] ACTIONS = {"view", "search", "add_to_cart", "checkout", "refund", "login"};

    private final String servers;
    private final Random random = new Random(1);
    private final List<byte[]> events = Stream.generate(this::newEvent).limit(EVENTS).toList();
    private final List<KafkaProducer<byte[], byte[]>> producers = new ArrayList<>();
    private final List<Thread> consumers = new ArrayList<>();
    private final Semaphore consumed = new Semaphore(0);
    private volatile boolean isConsuming;
    private int nextEvent;
    private String topic;
    private int partitions;

    private Events(String servers) {
        this.servers = servers;
    }

    public static void main(String[] arguments) throws Exception {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> fail(error));
        Events clients = new Events(arguments[0]);
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            String[] words = line.split("\t");
            System.out.println(switch (words[0]) {
                case "batches" -> clients.batches(words[1], words[2], Integer.parseInt(words[3]), Long.parseLong(words[4]));
                case "connect" -> clients.connect(words[1], Integer.parseInt(words[2]), Integer.parseInt(words[3]));
                case "trickle" -> clients.trickle(Integer.parseInt(words[1]), Integer.parseInt(words[2]));
                case "disconnect" -> clients.disconnect();
                default -> throw new IllegalArgumentException(line);
            });
        }
    }

    private static void fail(Throwable error) {
        error.printStackTrace();
        Runtime.getRuntime().halt(1);
    }

    private static void check(RecordMetadata metadata, Exception error) {
        if (error != null) {
            fail(error);
        }
    }

    /** From 150 bytes to 2 kB. Small ones are the most frequent. */
    private byte[] newEvent() {
        StringBuilder json = new StringBuilder(
            "{\"id\":\"%016x\",\"time\":%d,\"user\":\"user-%d\",\"action\":\"%s\",\"path\":\"/shop/%d/products\",\"items\":["
                .formatted(random.nextLong(), 1_700_000_000_000L + random.nextInt(1_000_000), random.nextInt(50_000),
                    ACTIONS[random.nextInt(ACTIONS.length)], random.nextInt(200)));
        for (int left = (int) Math.pow(32, random.nextDouble() * random.nextDouble()); left > 0; left--) {
            json.append("{\"sku\":\"SKU-%05d\",\"count\":%d,\"cents\":%d,\"currency\":\"EUR\"}%s"
                .formatted(random.nextInt(20_000), 1 + random.nextInt(4), random.nextInt(30_000), left > 1 ? "," : "]}"));
        }
        return json.toString().getBytes(StandardCharsets.UTF_8);
    }

    private byte[] nextEvent() {
        nextEvent = (nextEvent + 1) % EVENTS;
        return events.get(nextEvent);
    }

    private KafkaProducer<byte[], byte[]> producer(String codec, int batchBytes, int lingerMs) {
        Map<String, Object> configs = Map.of("bootstrap.servers", servers, "compression.type", codec,
            "batch.size", batchBytes, "linger.ms", lingerMs, "enable.metrics.push", false);
        return new KafkaProducer<>(configs, new ByteArraySerializer(), new ByteArraySerializer());
    }

    /** A flush ends each batch, since the producer's own limit follows its changing estimate of the compression ratio. */
    private long batches(String to, String codec, int batchBytes, long bytes) {
        long sent = 0;
        try (KafkaProducer<byte[], byte[]> producer = producer(codec, 1_040_000, 60_000)) {
            while (sent < bytes) {
                for (long end = sent + batchBytes; sent < end;) {
                    byte[] event = nextEvent();
                    producer.send(new ProducerRecord<>(to, 0, null, event), Events::check);
                    sent += event.length;
                }
                producer.flush();
            }
        }
        return sent;
    }

    private long connect(String to, int producerCount, int consumerCount) {
        topic = to;
        isConsuming = true;
        while (consumers.size() < consumerCount) {
            Thread consumer = new Thread(this::consume);
            consumer.start();
            consumers.add(consumer);
        }
        while (producers.size() < producerCount) {
            KafkaProducer<byte[], byte[]> producer = producer("none", 16_384, 0);
            partitions = producer.partitionsFor(topic).size();
            producers.add(producer);
        }
        return partitions;
    }

    private void consume() {
        Map<String, Object> configs = Map.of("bootstrap.servers", servers, "group.id", topic, "group.protocol", "consumer",
            "auto.offset.reset", "earliest", "enable.metrics.push", false);
        try (var consumer = new KafkaConsumer<>(configs, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
            consumer.subscribe(List.of(topic));
            while (isConsuming) {
                consumed.release(consumer.poll(Duration.ofMillis(200)).count());
            }
        }
    }

    private long trickle(int rate, int seconds) throws InterruptedException, TimeoutException {
        int count = rate * seconds;
        long began = System.nanoTime();
        for (int sent = 0; sent < count; sent++) {
            LockSupport.parkNanos(began + sent * 1_000_000_000L / rate - System.nanoTime());
            int producer = sent % producers.size();
            int first = producer * partitions / producers.size();
            int partition = (first + random.nextInt(PARTITIONS_OF_PRODUCER)) % partitions;
            producers.get(producer).send(new ProducerRecord<>(topic, partition, null, nextEvent()), Events::check);
        }
        producers.forEach(KafkaProducer::flush);
        if (!consumed.tryAcquire(count, 120, TimeUnit.SECONDS)) {
            throw new TimeoutException("the group has consumed " + consumed.availablePermits() + " of " + count);
        }
        return count;
    }

    private long disconnect() throws InterruptedException {
        int count = producers.size() + consumers.size();
        isConsuming = false;
        producers.forEach(KafkaProducer::close);
        for (Thread consumer : consumers) {
            consumer.join();
        }
        producers.clear();
        consumers.clear();
        consumed.drainPermits();
        return count;
    }
}
