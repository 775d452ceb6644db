// Words BROKER DIRECTORY PROTOCOL GUARANTEE... [CONFIG=VALUE...]: counts words with Kafka Streams, in one application for
// each processing guarantee. Each update of a count is a record WORD=COUNT of its own. The line `forget-WORD` deletes a
// count, and its update is a tombstone. Prints `topology LINE` for each line of the topology's description,
// `restored PARTITION START END RECORDS` after reading these offsets of a changelog, and `running GUARANTEE` after each
// rebalance. A line on standard input closes the applications.

import java.io.IOException;
import java.nio.file.Path;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.concurrent.ConcurrentHashMap;
import java.util.stream.Collectors;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.Topology;
import org.apache.kafka.streams.errors.StreamsUncaughtExceptionHandler.StreamThreadExceptionResponse;
import org.apache.kafka.streams.kstream.Materialized;
import org.apache.kafka.streams.processor.StateRestoreListener;
import org.slf4j.LoggerFactory;

public final class Words {
    private static final String FORGET = "forget-";

    private static final class Restores implements StateRestoreListener {
        private final Map<TopicPartition, String> offsets = new ConcurrentHashMap<>();

        @Override
        public void onRestoreStart(TopicPartition partition, String store, long start, long end) {
            offsets.put(partition, start + " " + end);
        }

        @Override
        public void onBatchRestored(TopicPartition partition, String store, long end, long records) { }

        @Override
        public void onRestoreEnd(TopicPartition partition, String store, long records) {
            System.out.println("restored " + partition + " " + offsets.get(partition) + " " + records);
        }
    }

    private static KafkaStreams count(
            String broker, Path directory, String protocol, String guarantee, List<String> moreConfigs) {
        StreamsBuilder builder = new StreamsBuilder();
        builder.<String, String>stream("lines")
            .flatMapValues(line -> line.startsWith(FORGET) ? List.of(line) : List.of(line.split("-")))
            .groupBy((none, word) -> word.replace(FORGET, ""))
            .aggregate(() -> 0L, (key, word, count) -> word.startsWith(FORGET) ? null : count + 1,
                Materialized.with(Serdes.String(), Serdes.Long()))
            .toStream()
            .mapValues((word, count) -> count == null ? null : word + "=" + count)
            .to("counts-" + guarantee);
        Properties configs = new Properties();
        configs.put("bootstrap.servers", broker);
        configs.put("application.id", "words-" + guarantee);
        configs.put("processing.guarantee", guarantee);
        configs.put("state.dir", directory.toString());
        configs.put("default.key.serde", Serdes.String().getClass());
        configs.put("default.value.serde", Serdes.String().getClass());
        configs.put("statestore.cache.max.bytes", 0);
        configs.put("commit.interval.ms", 200);
        configs.put("group.protocol", protocol);
        if (protocol.equals("classic")) {
            // The group removes a killed instance after this timeout. In a streams group it is a broker config.
            configs.put("session.timeout.ms", 6000);
            configs.put("heartbeat.interval.ms", 500);
        } else {
            // The broker passes this endpoint to the other members; nothing connects to it.
            configs.put("application.server", "127.0.0.1:" + (1 + ProcessHandle.current().pid() % 65535));
        }
        moreConfigs.stream().map(config -> config.split("=", 2)).forEach(config -> configs.put(config[0], config[1]));
        Topology topology = builder.build();
        KafkaStreams streams = new KafkaStreams(topology, configs);
        topology.describe().toString().lines().forEach(line -> System.out.println("topology " + line));
        streams.setGlobalStateRestoreListener(new Restores());
        streams.setStateListener((now, before) -> {
            if (now == KafkaStreams.State.RUNNING) {
                System.out.println("running " + guarantee);
            }
        });
        streams.setUncaughtExceptionHandler(error -> {
            LoggerFactory.getLogger(Words.class).error("exception in a client", error);
            return StreamThreadExceptionResponse.REPLACE_THREAD;
        });
        return streams;
    }

    public static void main(String[] arguments) throws IOException {
        Map<Boolean, List<String>> isConfig =
            Arrays.stream(arguments).skip(3).collect(Collectors.partitioningBy(argument -> argument.contains("=")));
        List<KafkaStreams> applications = isConfig.get(false).stream()
            .map(guarantee -> count(arguments[0], Path.of(arguments[1]), arguments[2], guarantee, isConfig.get(true)))
            .toList();
        applications.forEach(KafkaStreams::start);
        System.in.read();
        applications.forEach(KafkaStreams::close);
    }
}
