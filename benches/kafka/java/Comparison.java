package beside;

import java.io.IOException;
import java.io.PrintStream;
import java.lang.management.ManagementFactory;
import java.lang.management.OperatingSystemMXBean;
import java.math.BigDecimal;
import java.math.MathContext;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Locale;
import java.util.concurrent.TimeUnit;
import java.util.function.ToDoubleFunction;
import java.util.regex.Pattern;
import org.openjdk.jmh.annotations.Mode;
import org.openjdk.jmh.runner.Runner;
import org.openjdk.jmh.runner.RunnerException;
import org.openjdk.jmh.runner.options.OptionsBuilder;
import org.openjdk.jmh.runner.options.TimeValue;
import org.openjdk.jmh.runner.options.VerboseMode;

/** Benchmarks Kafka's classes and the crate alternately, and prints tables of the medians. Each round goes to stderr. */
public final class Comparison {
    /** An operation, with its JMH benchmark and the crate's bench and case. # stands for the size. */
    private record Operation(String name, String kafka, String bench, String crate, int... sizes) {}

    /** Ends the name of an operation whose ratio would only reflect the chosen size. */
    private static final String CONSTANT_COST = ", O(1)";

    /** The batches of a producer in the crate's checkpoint. Kafka's snapshot has one. */
    private static final int CHECKPOINT_BATCHES = 5;

    private record Table(String title, Operation... operations) {}

    /** Times in nanoseconds. */
    private record Round(double kafka, double crate) {
        double overCrate() {
            return kafka / crate;
        }
    }

    private static final List<Table> TABLES = List.of(
        new Table("`fetch`",
            new Operation("fetch, nothing new in # partitions",
                "FetchSessions.idle", "fetch", "cache/visited 0%/#", 10, 1_000, 10_000),
            new Operation("fetch, records in one of # partitions",
                "FetchSessions.oneHasRecords", "fetch", "cache/changed 10%/#", 10),
            new Operation("fetch, records in all of # partitions",
                "FetchSessions.allHaveRecords", "fetch", "cache/visited 100%/#", 10, 1_000, 10_000),
            new Operation("fetch that creates a session of # partitions",
                "FetchSessions.created", "fetch", "cache/created/#", 1_000),
            new Operation("fetch that evicts one of # sessions",
                "FetchCache.evicted", "fetch", "cache/created with eviction/#", 10_000),
            new Operation("request of one of # sessions accepted",
                "FetchCache.accepted", "fetch", "cache/incremental fetch accepted/#", 10_000),
            new Operation("fetcher's request, # partitions",
                "Fetcher.build", "fetch", "fetcher/repeated/#/0%", 1_000)),
        new Table("a whole produce",
            new Operation("batch, records: #",
                "Produces.uncompressed", "produce", "produce/uncompressed/#", 1, 100, 1_000),
            new Operation("batch, records: #, in a transaction",
                "Produces.transactional", "produce", "produce/transactional/#", 100),
            new Operation("batch, records: #, with keys and three headers",
                "Produces.headers", "produce", "produce/headers/#", 100),
            new Operation("batch, records: #, of 10,000 bytes",
                "Produces.large", "produce", "produce/large/#", 10),
            new Operation("batch, records: #, of 0 to 400 bytes",
                "Produces.mixed", "produce", "produce/mixed/#", 500),
            new Operation("batch, records: #, LZ4",
                "Produces.lz4", "produce", "produce/lz4/#", 1, 100, 1_000),
            new Operation("batch, records: #, Zstandard",
                "Produces.zstd", "produce", "produce/zstd/#", 1, 100, 1_000)),
        new Table("`ProducerStates`",
            new Operation("batch in order, # producers",
                "ProducerStates.inOrder", "producer", "append/in order/#", 1_000, 1_000_000),
            new Operation("batch sent again, # producers",
                "ProducerStates.duplicate", "producer", "append/duplicate/#", 1_000_000),
            new Operation("# producers from a snapshot",
                "ProducerStates.fromSnapshot", "producer", "snapshot/from bytes/#", 100_000),
            new Operation("# producers to a checkpoint",
                "ProducerSnapshots.write", "producer", "checkpoint/to bytes/#", 100_000, 1_000_000),
            new Operation("# producers from a checkpoint",
                "ProducerSnapshots.load", "producer", "checkpoint/from bytes/#", 100_000, 1_000_000)),
        new Table("`kraft`",
            new Operation("add a voter to a set of #",
                "Voters.add", "kraft", "voters/add/#", 3),
            new Operation("# voters to the bytes of a record",
                "Voters.toBytes", "kraft", "voters/to bytes/#", 3),
            new Operation("# voters from the bytes of a record",
                "Voters.fromBytes", "kraft", "voters/from bytes/#", 3)),
        new Table("`topic_hash`",
            new Operation("hash of a topic of # partitions",
                "Hashes.topic", "group", "topic/cold rack cache/3 brokers/#", 100),
            new Operation("hash of a group of # unchanged topics, O(1)",
                "Hashes.group", "group", "group/hash/#", 1_000)),
        new Table("`topology`",
            new Operation("heartbeat in topology backoff, # streams groups",
                "TopologyWindows.inAWindow", "topology", "topology heartbeat/in backoff/#", 1_000_000)),
        new Table("`group`",
            new Operation("heartbeat of a consumer, # groups",
                "ConsumerGroups.heartbeat", "group", "consumer/heartbeat/#", 1_000),
            new Operation("heartbeat in a streams group of # members, O(1)",
                "StreamsGroups.heartbeat", "group", "streams/heartbeat/#", 10, 500),
            new Operation("heartbeat in a share group of # members, O(1)",
                "ShareGroups.heartbeat", "group", "share/heartbeat/#", 10, 100),
            new Operation("heartbeat of a classic member, # groups",
                "ClassicGroups.heartbeat", "group", "classic/heartbeat/#", 1_000),
            new Operation("rebalance of 100 classic members, # groups",
                "ClassicGroups.rebalance", "group", "classic/rebalance of 100/#", 1_000),
            new Operation("commit of a consumer, partitions: #",
                "CommittedOffsets.commit", "group", "consumer/commit of #/1000", 1, 10, 100),
            new Operation("expiration check of # offsets, none expired, O(1)",
                "OffsetSweeps.sweep", "group", "offset expiration/nothing expired/#", 400_000),
            new Operation("uniform assignor, # members with the same topics",
                "Assignors.same", "group", "uniform/same topics/#", 100, 10_000),
            new Operation("uniform assignor, # members with mixed topics",
                "Assignors.mixed", "group", "uniform/mixed topics/#", 100),
            new Operation("sticky task assignor, first assignment of # members",
                "TaskAssignors.first", "group", "sticky/first assignment/#", 10, 500),
            new Operation("sticky task assignor, one of # members has left",
                "TaskAssignors.oneLeft", "group", "sticky/one member left/#", 10, 500)),
        new Table("other modules",
            new Operation("stored log: find an offset, records in a batch: #",
                "StoredLogs.findOffset", "log", "log/find offset/#", 1, 100),
            new Operation("stored log: find a timestamp, records in a batch: #",
                "StoredLogs.findTimestamp", "log", "log/find timestamp/#", 1, 100),
            new Operation("stored log: compact 100,000 records, records in a batch: #",
                "StoredLogs.clean", "log", "log/clean/#", 1, 100),
            new Operation("metadata snapshot of 100,000 partitions, # in a topic",
                "MetadataImages.snapshot", "metadata", "loader/snapshot/#", 100, 10_000),
            new Operation("metadata change of one partition, # in a topic",
                "MetadataImages.oneChange", "metadata", "loader/one change/#", 100, 10_000),
            new Operation("decision among # ACLs",
                "Acls.decision", "access", "acls/decision/#", 10_000),
            new Operation("replication: fetch that moves the high watermark, # partitions",
                "Partitions.movesHighWatermark", "partition", "leader/high watermark/#", 10_000),
            new Operation("replication: fetch of # idle partitions, O(1)",
                "Partitions.idleFetch", "partition", "leader/idle fetch/#", 10_000),
            new Operation("replication: lag check of # idle partitions, O(1)",
                "Partitions.lagCheck", "partition", "leader/lag check/#", 10_000),
            new Operation("usage recorded under a quota, # clients",
                "ClientQuotas.record", "quota", "quota/bytes/#", 1_000),
            new Operation("share partition: acquire and accept # records",
                "SharePartitions.accept", "share_partition", "share partition/accept/#", 500),
            new Operation("share partition: acquire # records, reject one",
                "SharePartitions.rejectOne", "share_partition", "share partition/reject one/#", 500),
            new Operation("share partition: acquire and accept one record of a batch of #",
                "SharePartitions.oneRecord", "share_partition", "share partition/one record/#", 500),
            new Operation("for scale: one dependent cache miss in # MiB",
                "CacheMisses.load", "producer", "memory/dependent cache miss/#", 160)));

    /** The line that a bench prints for a case. */
    private static final Pattern MEDIAN = Pattern.compile("median (.+): ([0-9.]+) ns");

    private final boolean isQuick;
    private final int roundCount;

    private Comparison(boolean isQuick, boolean isOnce) {
        this.isQuick = isQuick;
        this.roundCount = isQuick || isOnce ? 1 : 5;
    }

    public static void main(String[] arguments) throws Exception {
        List<String> words = new ArrayList<>(Arrays.asList(arguments));
        Comparison comparison = new Comparison(words.remove("--quick"), words.remove("--once"));
        String filter = String.join(" ", words);
        PrintStream out = new PrintStream(System.out, true, StandardCharsets.UTF_8);
        boolean hasRows = false;
        for (Table table : TABLES) {
            List<String> rows = comparison.rows(table, filter);
            if (!rows.isEmpty()) {
                out.println("| " + table.title + " | Kafka | crate | Kafka / crate |");
                out.println("| --- | --- | --- | --- |");
                rows.forEach(out::println);
                out.println();
                hasRows = true;
            }
        }
        if (!hasRows) {
            System.err.println("No operation has \"" + filter + "\" in its name.");
            System.exit(2);
        }
        OperatingSystemMXBean system = ManagementFactory.getOperatingSystemMXBean();
        if (comparison.isQuick || system.getSystemLoadAverage() > system.getAvailableProcessors()) {
            System.err.println("The run was short or the machine was busy, so Kafka's times may be far too high.");
        }
    }

    /** Measures the operations whose names contain the filter. */
    private List<String> rows(Table table, String filter) throws Exception {
        List<String> rows = new ArrayList<>();
        for (Operation operation : table.operations) {
            for (int size : operation.sizes) {
                String name = operation.name.replace("#", String.format(Locale.ROOT, "%,d", size));
                if (!name.contains(filter)) {
                    continue;
                }
                List<Round> rounds = measure(name, operation, size);
                rows.add(row(name, rounds));
                if (name.endsWith("checkpoint")) {
                    rows.add(row("the same for each stored batch",
                        rounds.stream().map(it -> new Round(it.kafka / size, it.crate / size / CHECKPOINT_BATCHES)).toList()));
                }
            }
        }
        return rows;
    }

    private List<Round> measure(String name, Operation operation, int size) throws Exception {
        List<Round> rounds = new ArrayList<>();
        while (rounds.size() < roundCount) {
            Round round = new Round(kafka(operation, size), crate(operation, size));
            rounds.add(round);
            System.err.printf(Locale.ROOT, "%s, round %d of %d: Kafka %.1f ns, crate %.1f ns, ratio %.2f%n",
                name, rounds.size(), roundCount, round.kafka, round.crate, round.overCrate());
        }
        return rounds;
    }

    private static String row(String name, List<Round> rounds) {
        String ratio = name.endsWith(CONSTANT_COST) ? "O(1)" : digits(median(rounds, Round::overCrate)) + "×";
        return String.format("| %s | %s | %s | %s |", name.replace(CONSTANT_COST, ""),
            time(median(rounds, Round::kafka)), time(median(rounds, Round::crate)), ratio);
    }

    /** Returns the median of several JMH iterations after a warm-up, in a forked JVM. */
    private double kafka(Operation operation, int size) throws RunnerException {
        String heap = size < 1_000_000 ? "1g" : "4g";
        return new Runner(new OptionsBuilder()
            .include("\\." + Pattern.quote(operation.kafka) + "$")
            .param("size", Integer.toString(size))
            .mode(Mode.AverageTime)
            .timeUnit(TimeUnit.NANOSECONDS)
            .forks(1)
            .warmupIterations(isQuick ? 1 : 20)
            .warmupTime(TimeValue.milliseconds(100))
            .measurementIterations(isQuick ? 3 : 9)
            .measurementTime(TimeValue.milliseconds(100))
            // The GC options of Kafka's start script.
            .jvmArgs("-Xms" + heap, "-Xmx" + heap, "-XX:+AlwaysPreTouch", "-XX:+UseG1GC", "-XX:MaxGCPauseMillis=20",
                "-XX:InitiatingHeapOccupancyPercent=35",
                // JMH and the codecs would print a warning for each fork.
                "--sun-misc-unsafe-memory-access=allow", "--enable-native-access=ALL-UNNAMED")
            .shouldFailOnError(true)
            .verbosity(VerboseMode.SILENT)
            .build()).runSingle().getPrimaryResult().getStatistics().getPercentile(50);
    }

    /** Runs the bench, and returns its time for the case. `--list` skips the Criterion measurements. */
    private static double crate(Operation operation, int size) throws IOException, InterruptedException {
        String name = operation.crate.replace("#", Integer.toString(size));
        // With `wire`, the build takes several times as long.
        String features = switch (operation.bench) {
            case "partition" -> "wire";
            case "produce" -> "codecs";
            default -> "";
        };
        Process bench = new ProcessBuilder("cargo", "bench", "--quiet", "--features", features, "--bench",
            operation.bench, "--", "--list", "--exact", name)
            .redirectError(ProcessBuilder.Redirect.INHERIT)
            .start();
        String output = new String(bench.getInputStream().readAllBytes(), StandardCharsets.UTF_8);
        if (bench.waitFor() != 0) {
            throw new IllegalStateException("the bench " + operation.bench + " failed");
        }
        return MEDIAN.matcher(output).results().filter(line -> line.group(1).equals(name))
            .mapToDouble(line -> Double.parseDouble(line.group(2))).findFirst()
            .orElseThrow(() -> new IllegalStateException("the bench " + operation.bench + " has no case " + name));
    }

    private static double median(List<Round> rounds, ToDoubleFunction<Round> of) {
        return rounds.stream().mapToDouble(of).sorted().skip(rounds.size() / 2).findFirst().orElseThrow();
    }

    private static String time(double ns) {
        // From 995 on, a number rounds to 1.0 of the next unit.
        return ns < 995 ? digits(ns) + " ns" : ns < 995e3 ? digits(ns / 1e3) + " µs" : digits(ns / 1e6) + " ms";
    }

    /** Formats with two significant digits. */
    private static String digits(double number) {
        BigDecimal rounded = BigDecimal.valueOf(number).round(new MathContext(2));
        int decimals = Math.max(0, rounded.scale() + 2 - rounded.precision());
        return String.format(Locale.ROOT, "%,." + decimals + "f", rounded);
    }
}
