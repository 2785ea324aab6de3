package quorate;

import static java.util.Objects.requireNonNull;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.time.Duration;
import java.util.Arrays;
import java.util.HashMap;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;
import quorate.protocol.Answer;
import quorate.protocol.Channel;
import quorate.protocol.Json;
import quorate.protocol.Read;

/** The options of one call. An option that the call would ignore is an error. */
final class Options {
    private static final Duration TIMEOUT_MAX = Duration.ofDays(36_500);
    private static final String NULL_OPTION = "an option or a condition is null: leave it out if it is not meant";

    record Named(String name, Object value) implements WriteOption, ReadOption, RequestOption {
        Named {
            requireNonNull(value, () -> "the option " + name + " is null");
        }
    }

    private final Map<String, Object> values = new HashMap<>();

    Options(Object[] given, String... accepted) {
        for (Object option : requireNonNull(given, NULL_OPTION)) {
            requireNonNull(option, NULL_OPTION);
            Named named = option instanceof Named same ? same : new Named("condition", option);
            if (!Arrays.asList(accepted).contains(named.name())) {
                throw new IllegalArgumentException("this call does not take the option " + named.name() + ", but only "
                        + String.join(", ", accepted));
            }
            values.merge(named.name(), named.value(), (first, second) -> {
                if (first instanceof Condition condition) {
                    return condition.and((Condition) second);
                }
                throw new IllegalArgumentException("the option " + named.name() + " is given twice");
            });
        }
        if (values.containsKey("add") && values.containsKey("existing")) {
            throw new IllegalArgumentException("the options add and existing contradict each other");
        }
    }

    static Options ofRead(ReadOption[] given, String... further) {
        return new Options(
                given,
                Stream.concat(Stream.of("level", "atLeast", "timeout"), Stream.of(further))
                        .toArray(String[]::new));
    }

    static Duration checkedTimeout(Duration limit) {
        if (limit.compareTo(Duration.ofMillis(1)) < 0) {
            throw new IllegalArgumentException("the timeout is " + limit + ", but must be at least 1 ms");
        }
        return limit.compareTo(TIMEOUT_MAX) > 0 ? TIMEOUT_MAX : limit;
    }

    static int checkedCount(int count) {
        if (count < 1) {
            throw new IllegalArgumentException("the count is " + count + ", but must be at least 1");
        }
        return count;
    }

    @Nullable
    Object get(String name) {
        return values.get(name);
    }

    int limit(int otherwise) {
        return (Integer) values.getOrDefault("limit", otherwise);
    }

    Duration timeout(Channel channel) {
        return (Duration) values.getOrDefault("timeout", channel.timeout);
    }

    @Nullable
    Object constraint(ObjectMapper mapper) {
        return get("condition") instanceof Condition condition ? condition.nodes(mapper) : null;
    }

    /** Returns the fields that a command and a step have for setting a value. */
    Map<String, Object> setting(Value value) {
        Map<String, Object> fields = Json.object("value", value.typed());
        if (get("add") instanceof Map<?, ?> properties) {
            fields.put("specification", Map.of("type", value.type().wire(), "properties", properties));
        } else if (get("existing") == null) {
            fields.put("add", Map.of());
        }
        return fields;
    }

    CompletableFuture<Answer> write(Channel channel, Object command) {
        Object key = get("idempotencyKey");
        return channel.write(
                key == null ? command : Json.variant("once", "key", key, "command", command), timeout(channel));
    }

    CompletableFuture<JsonNode> read(Channel channel, Object query) {
        return channel.read(
                new Read(Read.Kind.QUERY, query, timeout(channel), (String) get("level"), (String) get("atLeast")));
    }
}
