package beside;

import java.net.InetAddress;
import java.util.Optional;
import org.apache.kafka.common.metrics.Metrics;
import org.apache.kafka.common.metrics.Quota;
import org.apache.kafka.common.security.auth.KafkaPrincipal;
import org.apache.kafka.network.Session;
import org.apache.kafka.server.config.ClientQuotaManagerConfig;
import org.apache.kafka.server.quota.ClientQuotaManager;
import org.apache.kafka.server.quota.QuotaType;
import org.openjdk.jmh.annotations.Benchmark;
import org.openjdk.jmh.annotations.Param;
import org.openjdk.jmh.annotations.Scope;
import org.openjdk.jmh.annotations.Setup;
import org.openjdk.jmh.annotations.State;
import org.openjdk.jmh.annotations.TearDown;

/**
 * The produced bytes of random clients, each of which has the quota of the default client id. Each
 * client sends about 16 requests in a second, and all its samples are in use.
 */
@State(Scope.Thread)
public class ClientQuotas {
    @Param("1000")
    public int size;

    private final Clock clock = new Clock();
    private final RandomIndexes indexes = new RandomIndexes();
    private final Session session = new Session(KafkaPrincipal.ANONYMOUS, InetAddress.getLoopbackAddress());
    private ClientQuotaManager quotas;
    private String[] ids;
    private long micros = clock.now * 1_000;
    private long stepMicros;

    @Setup
    public void fill() {
        quotas = new ClientQuotaManager(new ClientQuotaManagerConfig(), new Metrics(clock), QuotaType.PRODUCE, clock, "");
        quotas.updateQuota(Optional.empty(), Optional.of(ClientQuotaManager.DEFAULT_USER_CLIENT_ID),
            Optional.of(Quota.upperBound(1e9)));
        ids = new String[size];
        for (int client = 0; client < size; client++) {
            ids[client] = String.format("producer-%09d", client);
        }
        stepMicros = 62_500 / size;
        for (int request = 0; request < size * 16 * 13; request++) {
            record();
        }
        if (quotas.maybeRecordAndGetThrottleTimeMs(session, "greedy", 1e11, clock.now) == 0) {
            throw new IllegalStateException("the quota does not apply");
        }
    }

    @TearDown
    public void stop() {
        quotas.shutdown();
    }

    @Benchmark
    public int record() {
        micros += stepMicros;
        clock.now = micros / 1_000;
        return quotas.maybeRecordAndGetThrottleTimeMs(session, ids[indexes.next(size)], 1_000, clock.now);
    }
}
