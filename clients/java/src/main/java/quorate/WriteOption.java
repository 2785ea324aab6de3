package quorate;

import java.time.Duration;
import java.time.Instant;
import java.util.Map;

/** An option of a change. A call throws {@link IllegalArgumentException} for an option that it does not take. */
public sealed interface WriteOption permits Condition, Options.Named {
    /** Adds a missing topic with the value's type and no properties, which is the default. */
    static WriteOption add() {
        return new Options.Named("add", true);
    }

    /** Adds a missing topic with the value's type and these properties. An existing topic must match. */
    static WriteOption add(Map<String, String> properties) {
        return new Options.Named("add", Map.copyOf(properties));
    }

    /** Fails with {@link QuorateException.NoSuchTopic} instead of adding a missing topic. */
    static WriteOption existing() {
        return new Options.Named("existing", true);
    }

    /** Makes a repeat of the change, even from another session, return the first answer without a second effect. */
    static WriteOption idempotencyKey(String key) {
        return new Options.Named("idempotencyKey", key);
    }

    /** Gives a message headers. */
    static WriteOption headers(Map<String, String> headers) {
        return new Options.Named("headers", Map.copyOf(headers));
    }

    /** Sets the time of an appended event, which the cluster sets otherwise. */
    static WriteOption time(Instant time) {
        return new Options.Named("time", time.toEpochMilli());
    }

    /** Replaces the client's timeout. */
    static WriteOption timeout(Duration limit) {
        return new Options.Named("timeout", Options.checkedTimeout(limit));
    }
}
