// Prints the definitions of Kafka's broker configs, for definitions.txt. tests/cluster/run writes
// the class path:
//
//     java -cp "$(cat target/cluster/classpath)" Definitions.java > definitions.txt
//
// A line has the name, the type and the default, separated by tabs. For an integer, two ranges
// follow: that of its ConfigDef, and that which KafkaConfig accepts while all other configs have
// their defaults. For another type, the description of its validator follows.

import java.util.List;
import java.util.Objects;
import java.util.Properties;
import java.util.TreeMap;
import java.util.function.LongPredicate;
import kafka.server.KafkaConfig;
import org.apache.kafka.common.config.ConfigDef;

public final class Definitions {
    public static void main(String[] args) {
        for (var key : new TreeMap<>(KafkaConfig.configDef().configKeys()).values()) {
            String value = key.hasDefault() ? ConfigDef.convertToString(key.defaultValue, key.type) : null;
            String rest = switch (key.type) {
                case SHORT -> ranges(key, Short.MAX_VALUE);
                case INT -> ranges(key, Integer.MAX_VALUE);
                case LONG -> ranges(key, Long.MAX_VALUE);
                default -> Objects.toString(key.validator, "").replaceFirst("@\\p{XDigit}+$", "");
            };
            System.out.println(String.join("\t", key.name, key.type.name(), Objects.toString(value, ""), rest).strip());
        }
    }

    private static String ranges(ConfigDef.ConfigKey key, long max) {
        LongPredicate isDefined = it -> key.validator == null
            || succeeds(() -> key.validator.ensureValid(key.name, ConfigDef.parseType(key.name, "" + it, key.type)));
        LongPredicate isAccepted = it -> isDefined.test(it) && succeeds(() -> load(key.name, it));
        long valid = key.defaultValue instanceof Number number ? number.longValue() : 1;
        return String.join("\t", List.of(isDefined, isAccepted).stream()
            .map(test -> last(valid, -max - 1, test) + "\t" + last(valid, max, test)).toList());
    }

    /** The value nearest to the limit that passes, by bisection. */
    private static long last(long valid, long limit, LongPredicate test) {
        if (test.test(limit)) {
            return limit;
        }
        while (true) {
            long middle = (valid & limit) + ((valid ^ limit) >> 1);
            if (middle == valid || middle == limit) {
                return valid;
            } else if (test.test(middle)) {
                valid = middle;
            } else {
                limit = middle;
            }
        }
    }

    private static void load(String name, long value) {
        var properties = new Properties();
        properties.put("process.roles", "broker");
        properties.put("node.id", "1");
        properties.put("listeners", "PLAINTEXT://127.0.0.1:9092");
        properties.put("controller.listener.names", "CONTROLLER");
        properties.put("controller.quorum.bootstrap.servers", "127.0.0.1:9093");
        properties.put(name, "" + value);
        KafkaConfig.fromProps(properties, false);
    }

    private static boolean succeeds(Runnable action) {
        try {
            action.run();
            return true;
        } catch (RuntimeException refused) {
            return false;
        }
    }
}
