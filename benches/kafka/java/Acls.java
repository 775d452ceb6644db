package beside;

import java.net.InetAddress;
import java.net.UnknownHostException;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.acl.AclOperation;
import org.apache.kafka.common.acl.AclPermissionType;
import org.apache.kafka.common.metrics.Metrics;
import org.apache.kafka.common.metrics.internals.PluginMetricsImpl;
import org.apache.kafka.common.network.ClientInformation;
import org.apache.kafka.common.network.ListenerName;
import org.apache.kafka.common.protocol.ApiKeys;
import org.apache.kafka.common.requests.RequestContext;
import org.apache.kafka.common.requests.RequestHeader;
import org.apache.kafka.common.resource.PatternType;
import org.apache.kafka.common.resource.ResourcePattern;
import org.apache.kafka.common.resource.ResourceType;
import org.apache.kafka.common.security.auth.KafkaPrincipal;
import org.apache.kafka.common.security.auth.SecurityProtocol;
import org.apache.kafka.metadata.authorizer.StandardAcl;
import org.apache.kafka.metadata.authorizer.StandardAuthorizer;
import org.apache.kafka.server.authorizer.Action;
import org.apache.kafka.server.authorizer.AuthorizationResult;
import org.openjdk.jmh.annotations.Benchmark;
import org.openjdk.jmh.annotations.Param;
import org.openjdk.jmh.annotations.Scope;
import org.openjdk.jmh.annotations.Setup;
import org.openjdk.jmh.annotations.State;

/** Whether a client may read a topic. Each topic has ACLs of ten principals, and each principal has one prefix. */
@State(Scope.Thread)
public class Acls {
    private static final int PRINCIPALS = 100;
    private static final int ACLS_PER_TOPIC = 10;
    private static final int REQUESTS = 1_024;

    private record Request(RequestContext context, List<Action> actions) {}

    /** The number of ACLs. */
    @Param("10000")
    public int size;

    private final StandardAuthorizer authorizer = new StandardAuthorizer();
    private final List<Request> requests = new ArrayList<>();
    private int next;

    @Setup
    public void fill() throws UnknownHostException {
        Map<Uuid, StandardAcl> acls = new HashMap<>();
        for (int acl = 0; acl < size - PRINCIPALS; acl++) {
            acls.put(new Uuid(1, acl), allow(principal(acl), AclOperation.READ, PatternType.LITERAL, topic(acl)));
        }
        for (int team = 0; team < PRINCIPALS; team++) {
            acls.put(new Uuid(2, team), allow(principal(team * ACLS_PER_TOPIC), AclOperation.DESCRIBE,
                PatternType.PREFIXED, String.format("team-%03d.", team)));
        }
        authorizer.configure(Map.of(StandardAuthorizer.SUPER_USERS_CONFIG, "User:broker"));
        authorizer.withPluginMetrics(new PluginMetricsImpl(new Metrics(), Map.of()));
        authorizer.loadSnapshot(acls);
        authorizer.completeInitialLoad();

        RequestHeader header = new RequestHeader(ApiKeys.FETCH, ApiKeys.FETCH.latestVersion(), "client", 0);
        InetAddress address = InetAddress.getByAddress(new byte[] {10, 0, 0, 1});
        for (int request = 0; request < REQUESTS; request++) {
            int acl = request * 7_919 % (size - PRINCIPALS);
            RequestContext context = new RequestContext(header, "connection", address, principal(acl),
                new ListenerName("CLIENTS"), SecurityProtocol.SASL_SSL, ClientInformation.EMPTY, false);
            ResourcePattern resource = new ResourcePattern(ResourceType.TOPIC, topic(acl), PatternType.LITERAL);
            requests.add(new Request(context, List.of(new Action(AclOperation.READ, resource, 1, true, true))));
        }
    }

    private static KafkaPrincipal principal(int acl) {
        int index = (acl / ACLS_PER_TOPIC + acl % ACLS_PER_TOPIC) % PRINCIPALS;
        return new KafkaPrincipal(KafkaPrincipal.USER_TYPE, String.format("service-%03d", index));
    }

    private static String topic(int acl) {
        int topic = acl / ACLS_PER_TOPIC;
        return String.format("team-%03d.topic-%06d", topic % PRINCIPALS, topic);
    }

    private static StandardAcl allow(KafkaPrincipal principal, AclOperation operation, PatternType type, String name) {
        return new StandardAcl(ResourceType.TOPIC, name, type, principal.toString(), "*", operation,
            AclPermissionType.ALLOW);
    }

    @Benchmark
    public void decision() {
        Request request = requests.get(next++ & (REQUESTS - 1));
        if (authorizer.authorize(request.context, request.actions).get(0) != AuthorizationResult.ALLOWED) {
            throw new IllegalStateException("the request was denied");
        }
    }
}
