package quorate.protocol;

import java.util.Map;

/**
 * An event for the program. All subscriptions that receive it share it.
 *
 * @param text the JSON text of a value, a reason, or the number of skipped values
 * @param isSkippable whether a newer value may replace this one while it waits for a slow listener
 */
public record Delivery(
        Kind kind, KnownTopic topic, String text, Position position, Map<String, String> headers, boolean isSkippable) {
    private static final int OVERHEAD_BYTES = 100;

    /** The kinds of events. */
    public enum Kind {
        SUBSCRIBED,
        INITIAL_VALUE,
        VALUE,
        MESSAGE,
        UNSUBSCRIBED,
        CURRENT,
        RESET,
        LAGGED
    }

    Delivery(Kind kind, KnownTopic topic, String text) {
        this(kind, topic, text, Position.NONE, Map.of(), false);
    }

    Delivery(Kind kind, String text) {
        this(kind, KnownTopic.NONE, text);
    }

    Delivery asInitial() {
        return kind == Kind.INITIAL_VALUE
                ? this
                : new Delivery(Kind.INITIAL_VALUE, topic, text, position, headers, false);
    }

    /** Returns an estimate of the memory that the event keeps. */
    long bytes() {
        long bytes = OVERHEAD_BYTES + (long) text.length() + (kind == Kind.SUBSCRIBED ? topic.path.length() : 0);
        if (!headers.isEmpty()) {
            for (var header : headers.entrySet()) {
                bytes += header.getKey().length() + header.getValue().length();
            }
        }
        return bytes;
    }
}
