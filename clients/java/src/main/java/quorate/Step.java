package quorate;

import quorate.protocol.Json;

/** A step of a transaction. Its conditions apply to the state before the transaction. */
public final class Step {
    final Object encoded;

    private Step(String path, Options options, Object action) {
        encoded = Json.object("path", path, "constraint", options.constraint(), "action", action);
    }

    /** Sets a topic, which is added if it is missing. It takes conditions, and {@code add} or {@code withoutAdding}. */
    public static Step set(String path, Object value, WriteOption... options) {
        var given = new Options(options, "condition", "add", "withoutAdding");
        Value typed = Value.of(value);
        Object specification = given.specification(typed);
        if (given.get("withoutAdding") != null) {
            if (specification != null) {
                throw new IllegalArgumentException("the options add and withoutAdding contradict each other");
            }
        } else if (specification == null) {
            specification = Json.object("type", typed.type().wire());
        }
        return new Step(path, given, Json.variant("set", "specification", specification, "value", typed.typed()));
    }

    /** Sends a message. The options are conditions and {@code headers}. */
    public static Step publish(String path, Object value, WriteOption... options) {
        var given = new Options(options, "condition", "headers");
        return new Step(
                path,
                given,
                Json.variant("publish", "value", Value.of(value).typed(), "headers", given.get("headers")));
    }

    /** Removes one topic if it exists, but not the topics below it. */
    public static Step remove(String path, Condition... conditions) {
        return new Step(path, new Options(conditions, "condition"), "remove");
    }

    /** Finishes a job. The transaction fails with the code 736 if the receipt is no longer valid. */
    public static Step done(String receipt) {
        return new Step(receipt, new Options(new Object[0]), "done");
    }

    /** Changes nothing, but makes the transaction depend on a condition. */
    public static Step check(String path, Condition condition) {
        return new Step(path, new Options(new Object[] {condition}, "condition"), "check");
    }
}
