// Unmodified Kafka clients, any number of them in one process. Each line of standard input is a command, and gets one
// line in response: `ok` with KEY=VALUE pairs, or `error` with a reason. The arguments are the bootstrap servers, and
// optionally a file with properties for all clients.
//
//   produce NAME TOPIC [KEY=VALUE...]        an idempotent producer of the numbers 0, 1, ...
//   mixed NAME TOPIC PERIOD LONG             the same, with every PERIODth record padded to between 10 B and 900 kB
//   follow NAME TOPIC FILE [KEY=VALUE...]    a consumer of all partitions without a group, which writes as `read` does
//   copy NAME FROM TO [KEY=VALUE...]         an exactly-once loop, which aborts and repeats every tenth transaction
//   consume NAME TOPIC [KEY=VALUE...]        a member of the group NAME, which commits what it has read
//   share NAME GROUP TOPIC FILE              a member of a share group, which accepts and writes as `read` does
//   streams NAME FROM TO DIR [KEY=VALUE...]  Kafka Streams in a streams group, exactly once
//   begin NAME TOPIC COUNT                   a transaction with the numbers below COUNT, which `stop` commits
//   status NAME | stop NAME
//   servers HOST:PORT,...                    the bootstrap servers of later clients
//   read TOPIC FILE                          writes PARTITION KEY VALUE of each committed record
//
// Every exception is logged as an error, where the driver finds it.

import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.io.PrintWriter;
import java.io.Reader;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.Random;
import java.util.concurrent.ConcurrentSkipListMap;
import java.util.function.LongFunction;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.Metric;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.errors.StreamsUncaughtExceptionHandler.StreamThreadExceptionResponse;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

public final class Load {
    private static final Duration POLL = Duration.ofMillis(200);
    private static final Logger LOG = LoggerFactory.getLogger(Load.class);
    private static final int KEYS = 16;
    private static final int SMALLEST = 10;
    private static final int LARGEST = 900_000;
    private static final Properties COMMON = new Properties();
    private static volatile String servers;

    private interface Work {
        void run(Task task) throws Exception;
    }

    /** A client on a thread of its own. */
    private static final class Task {
        private final Map<String, Object> status = new ConcurrentSkipListMap<>();
        private final Thread thread;
        private volatile boolean running = true;

        Task(Work work) {
            thread = new Thread(() -> {
                try {
                    work.run(this);
                } catch (Exception error) {
                    LOG.error("exception in a client", error);
                    status.put("died", error.getClass().getSimpleName());
                }
            });
            thread.setDaemon(true);
        }

        void add(String counter, long amount) {
            status.merge(counter, amount, (old, more) -> (Long) old + (Long) more);
        }

        /** Repeats a step until the task is stopped, also after an exception. */
        void repeat(Runnable step) throws InterruptedException {
            while (running) {
                try {
                    step.run();
                } catch (KafkaException error) {
                    LOG.error("exception in a client", error);
                    Thread.sleep(POLL.toMillis());
                }
            }
        }

        void idle() throws InterruptedException {
            while (running) {
                Thread.sleep(50);
            }
        }

        String status() {
            return status.entrySet().stream().map(Object::toString).collect(Collectors.joining(" "));
        }
    }

    private static Properties config(List<String> given, String... defaults) {
        Properties config = new Properties();
        config.putAll(COMMON);
        config.put("bootstrap.servers", servers);
        for (List<String> pairs : List.of(List.of(defaults), given)) {
            pairs.stream().map(pair -> pair.split("=", 2)).forEach(pair -> config.put(pair[0], pair[1]));
        }
        return config;
    }

    private static KafkaProducer<String, String> producer(List<String> given) {
        Properties config = config(given, "delivery.timeout.ms=600000", "request.timeout.ms=10000", "linger.ms=20");
        return new KafkaProducer<>(config, new StringSerializer(), new StringSerializer());
    }

    private static KafkaConsumer<String, String> consumer(String group, List<String> given) {
        Properties config = config(given, "enable.auto.commit=false", "auto.offset.reset=earliest",
            "isolation.level=read_committed", "allow.auto.create.topics=false", "request.timeout.ms=10000");
        if (group != null) {
            config.put("group.id", group);
        }
        return new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer());
    }

    private static ProducerRecord<String, String> numbered(String topic, long number) {
        return new ProducerRecord<>(topic, "key-" + number % KEYS, Long.toString(number));
    }

    /**
     * The first records, which reach every partition that is written, are sent one at a time. Kafka accepts any sequence
     * from an unknown producer. So if a change of the leader drops a first batch while the second is in flight, Kafka's
     * brokers and the example's store the second, and refuse the first forever (KAFKA-15591).
     */
    private static void send(Task task, KafkaProducer<String, String> producer,
        LongFunction<ProducerRecord<String, String>> records) throws InterruptedException {
        Metric throttle = producer.metrics().values().stream()
            .filter(it -> it.metricName().name().equals("produce-throttle-time-max")).findAny().orElseThrow();
        for (long number = 0; task.running; number++) {
            producer.send(records.apply(number), (written, error) -> {
                if (error == null) {
                    task.add("done", 1);
                } else {
                    LOG.error("exception in a client", error);
                }
            });
            task.add("sent", 1);
            task.status.put("throttle", throttle.metricValue());
            if (number < KEYS) {
                producer.flush();
            }
            Thread.sleep(10);
        }
    }

    private static void produce(Task task, String topic, List<String> given) throws InterruptedException {
        try (KafkaProducer<String, String> producer = producer(given)) {
            send(task, producer, number -> numbered(topic, number));
        }
    }

    /** Begins with three of the largest records in the first partitions, so that a new replica is segments behind. */
    private static void mixed(Task task, String topic, int period, int longPartitions) throws InterruptedException {
        try (KafkaProducer<String, String> producer = producer(List.of("buffer.memory=" + (48 << 20)))) {
            int partitions = producer.partitionsFor(topic).size();
            Random random = new Random(0);
            send(task, producer, number -> {
                boolean isInitial = number < 3L * partitions;
                int partition = isInitial ? (int) (number % partitions) : random.nextInt(partitions);
                boolean isLargest = isInitial && partition < longPartitions;
                double exponent = isLargest ? 1 : number % period == 0 ? random.nextDouble() : 0;
                int size = (int) (SMALLEST * Math.pow((double) LARGEST / SMALLEST, exponent));
                String value = Long.toString(number);
                return new ProducerRecord<>(topic, partition, "key-" + partition,
                    value + " ".repeat(Math.max(0, size - value.length())));
            });
        }
    }

    private static List<TopicPartition> assignAll(KafkaConsumer<String, String> consumer, String topic) {
        List<TopicPartition> partitions =
            consumer.partitionsFor(topic).stream().map(it -> new TopicPartition(topic, it.partition())).toList();
        consumer.assign(partitions);
        return partitions;
    }

    private static String line(ConsumerRecord<String, String> record) {
        return record.partition() + " " + record.key() + " " + record.value().strip();
    }

    private static void follow(Task task, String topic, String file, List<String> given) throws Exception {
        List<String> config = Stream.concat(Stream.of("isolation.level=read_uncommitted"), given.stream()).toList();
        try (KafkaConsumer<String, String> consumer = consumer(null, config);
            PrintWriter out = new PrintWriter(file, StandardCharsets.UTF_8)) {
            assignAll(consumer, topic);
            task.repeat(() -> {
                ConsumerRecords<String, String> records = consumer.poll(POLL);
                records.forEach(it -> out.println(line(it)));
                task.add("done", records.count());
            });
        }
    }

    private static void copy(Task task, String name, String from, String to, List<String> given) {
        List<String> transactional = Stream.concat(Stream.of("transactional.id=" + name), given.stream()).toList();
        while (task.running) {
            try (KafkaConsumer<String, String> consumer = consumer(name, given);
                KafkaProducer<String, String> producer = producer(transactional)) {
                producer.initTransactions();
                consumer.subscribe(List.of(from));
                for (long number = 1; task.running; number++) {
                    ConsumerRecords<String, String> records = consumer.poll(POLL);
                    if (records.isEmpty()) {
                        continue;
                    }
                    producer.beginTransaction();
                    records.forEach(it -> producer.send(new ProducerRecord<>(to, it.key(), it.value())));
                    producer.sendOffsetsToTransaction(records.nextOffsets(), consumer.groupMetadata());
                    if (number % 10 == 0) {
                        producer.flush();
                        producer.abortTransaction();
                        records.partitions().forEach(it -> consumer.seek(it, records.records(it).get(0).offset()));
                    } else {
                        producer.commitTransaction();
                        task.add("done", records.count());
                    }
                }
            } catch (KafkaException | IllegalStateException error) {
                // The next producer ends the open transaction, and the next consumer starts at the committed offsets.
                LOG.error("exception in a client", error);
            }
        }
    }

    private static void consume(Task task, String name, String topic, List<String> given) {
        try (KafkaConsumer<String, String> consumer = consumer(name, given)) {
            consumer.subscribe(List.of(topic));
            while (task.running) {
                try {
                    ConsumerRecords<String, String> records = consumer.poll(POLL);
                    if (!records.isEmpty()) {
                        consumer.commitSync();
                        task.add("done", records.count());
                    }
                } catch (KafkaException error) {
                    LOG.error("exception in a client", error);
                }
                task.status.put("member", consumer.groupMetadata().memberId());
                task.status.put("epoch", consumer.groupMetadata().generationId());
                consumer.metrics().forEach((metric, value) -> {
                    if (metric.name().equals("preferred-read-replica")) {
                        task.status.put("replica", value.metricValue());
                    }
                });
            }
        }
    }

    /** An acknowledgement fails if its leader has moved. The records are then delivered again, and do not count. */
    private static void share(Task task, String group, String topic, String file) throws Exception {
        Properties config = config(List.of(), "group.id=" + group);
        try (KafkaShareConsumer<String, String> consumer =
            new KafkaShareConsumer<>(config, new StringDeserializer(), new StringDeserializer());
            PrintWriter out = new PrintWriter(file, StandardCharsets.UTF_8)) {
            consumer.subscribe(List.of(topic));
            task.repeat(() -> {
                ConsumerRecords<String, String> records = consumer.poll(POLL);
                // The driver reads the file meanwhile, so each line is one write.
                for (ConsumerRecord<String, String> record : records) {
                    out.println(line(record));
                    out.flush();
                }
                consumer.commitSync().forEach((partition, error) -> {
                    if (error.isEmpty()) {
                        task.add("done", records.records(partition.topicPartition()).size());
                    }
                });
            });
        }
    }

    private static void streams(Task task, String name, List<String> words, List<String> given)
        throws InterruptedException {
        StreamsBuilder builder = new StreamsBuilder();
        builder.stream(words.get(0)).peek((key, value) -> task.add("done", 1)).to(words.get(1));
        String serde = Serdes.String().getClass().getName();
        Properties config = config(given, "application.id=" + name, "group.protocol=streams",
            "processing.guarantee=exactly_once_v2", "commit.interval.ms=500", "state.dir=" + words.get(2),
            "transaction.timeout.ms=60000", "default.key.serde=" + serde, "default.value.serde=" + serde);
        try (KafkaStreams streams = new KafkaStreams(builder.build(), config)) {
            streams.setUncaughtExceptionHandler(error -> {
                LOG.error("exception in a client", error);
                return StreamThreadExceptionResponse.REPLACE_THREAD;
            });
            streams.start();
            while (task.running) {
                int tasks = streams.metadataForLocalThreads().stream().mapToInt(it -> it.activeTasks().size()).sum();
                task.status.put("tasks", tasks);
                Thread.sleep(POLL.toMillis());
            }
        }
    }

    private static void transaction(Task task, String name, String topic, long count) throws Exception {
        List<String> config = List.of("transactional.id=" + name, "transaction.timeout.ms=900000");
        try (KafkaProducer<String, String> producer = producer(config)) {
            producer.initTransactions();
            producer.beginTransaction();
            for (long number = 0; number < count; number++) {
                producer.send(numbered(topic, number));
            }
            producer.flush();
            task.add("done", count);
            task.idle();
            producer.commitTransaction();
        }
    }

    private static void read(String topic, String file) throws Exception {
        // Closing waits for the last fetch.
        try (KafkaConsumer<String, String> consumer = consumer(null, List.of("fetch.max.wait.ms=50"));
            PrintWriter out = new PrintWriter(file, StandardCharsets.UTF_8)) {
            List<TopicPartition> partitions = assignAll(consumer, topic);
            Map<TopicPartition, Long> ends = consumer.endOffsets(partitions);
            while (partitions.stream().anyMatch(it -> consumer.position(it) < ends.get(it))) {
                consumer.poll(POLL).forEach(it -> out.println(line(it)));
            }
        }
    }

    private static String execute(Map<String, Task> tasks, String command, String name, List<String> words)
        throws Exception {
        List<String> rest = words.stream().filter(word -> word.contains("=")).toList();
        Work work;
        switch (command) {
            case "produce" -> work = task -> produce(task, words.get(0), rest);
            case "mixed" -> work =
                task -> mixed(task, words.get(0), Integer.parseInt(words.get(1)), Integer.parseInt(words.get(2)));
            case "follow" -> work = task -> follow(task, words.get(0), words.get(1), rest);
            case "copy" -> work = task -> copy(task, name, words.get(0), words.get(1), rest);
            case "consume" -> work = task -> consume(task, name, words.get(0), rest);
            case "share" -> work = task -> share(task, words.get(0), words.get(1), words.get(2));
            case "streams" -> work = task -> streams(task, name, words, rest);
            case "begin" -> work = task -> transaction(task, name, words.get(0), Long.parseLong(words.get(1)));
            case "status" -> {
                return tasks.get(name).status();
            }
            case "stop" -> {
                Task task = tasks.remove(name);
                task.running = false;
                task.thread.join();
                return task.status();
            }
            case "servers" -> {
                servers = name;
                return "";
            }
            case "read" -> {
                read(name, words.get(0));
                return "";
            }
            default -> throw new IllegalArgumentException(command);
        }
        Task task = new Task(work);
        tasks.put(name, task);
        task.thread.start();
        return "";
    }

    public static void main(String[] arguments) throws Exception {
        servers = arguments[0];
        if (arguments.length > 1) {
            try (Reader reader = Files.newBufferedReader(Path.of(arguments[1]))) {
                COMMON.load(reader);
            }
        }
        Map<String, Task> tasks = new HashMap<>();
        BufferedReader commands = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line = commands.readLine(); line != null; line = commands.readLine()) {
            List<String> words = Arrays.asList(line.split("\t"));
            try {
                System.out.println("ok " + execute(tasks, words.get(0), words.get(1), words.subList(2, words.size())));
            } catch (Exception error) {
                LOG.error("exception in a client", error);
                System.out.println("error " + error.toString().replace('\n', ' '));
            }
        }
    }
}
