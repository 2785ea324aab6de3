package quorate;

import static java.util.Objects.requireNonNull;

import com.fasterxml.jackson.databind.ObjectMapper;
import java.util.Map;
import java.util.function.Function;
import quorate.protocol.Json;

/**
 * A step of a transaction. Its conditions apply to the state before the transaction. If the client has its own
 * {@link Quorate#mapper mapper}, values are converted in {@link Client#transact}, so do not change them before that
 * call.
 */
public final class Step {
    private final String path;
    private final Options options;
    private final Function<ObjectMapper, Object> action;

    private Step(String path, Options options, Function<ObjectMapper, Object> action) {
        this.path = requireNonNull(path, "the path or the receipt is null");
        this.options = options;
        this.action = action;
    }

    /** Sets a topic, which is added if it is missing. It takes conditions, and {@code add} or {@code existing}. */
    public static Step set(String path, Object value, WriteOption... options) {
        var given = new Options(options, "condition", "add", "existing");
        var operand = new Operand(value);
        return new Step(path, given, mapper -> Map.of("set", given.setting(operand.value(mapper))));
    }

    /** Sends a message. The options are conditions and {@code headers}. */
    public static Step publish(String path, Object value, WriteOption... options) {
        var given = new Options(options, "condition", "headers");
        var operand = new Operand(value);
        return new Step(
                path,
                given,
                mapper -> Json.variant(
                        "publish", "value", operand.value(mapper).typed(), "headers", given.get("headers")));
    }

    /** Removes one topic if it exists, but not the topics below it. */
    public static Step remove(String path, Condition... conditions) {
        return new Step(path, new Options(conditions, "condition"), mapper -> "remove");
    }

    /** Finishes a job. The transaction fails with the code 736 if the receipt is no longer valid. */
    public static Step done(String receipt) {
        return new Step(receipt, new Options(new Object[0]), mapper -> "done");
    }

    /** Changes nothing, but makes the transaction depend on a condition. */
    public static Step check(String path, Condition condition) {
        return new Step(path, new Options(new Object[] {condition}, "condition"), mapper -> "check");
    }

    Object encoded(ObjectMapper mapper) {
        return Json.object("path", path, "constraint", options.constraint(mapper), "action", action.apply(mapper));
    }
}
