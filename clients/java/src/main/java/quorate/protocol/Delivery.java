package quorate.protocol;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.BinaryNode;
import com.fasterxml.jackson.databind.node.TextNode;
import java.util.Map;

/**
 * An event for the program. All subscriptions that receive it share it.
 *
 * @param content a value as {@link LineParser} returns it, or the text of a reason or of the number of skipped values
 * @param isSkippable whether a newer value may replace this one while it waits for a slow listener
 */
public record Delivery(
        Kind kind,
        KnownTopic topic,
        JsonNode content,
        Position position,
        Map<String, String> headers,
        boolean isSkippable) {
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
        this(kind, topic, TextNode.valueOf(text), Position.NONE, Map.of(), false);
    }

    Delivery(Kind kind, String text) {
        this(kind, KnownTopic.NONE, text);
    }

    /** Returns the text of an event that has no raw value. */
    public String text() {
        return content.asText();
    }

    Delivery asInitial() {
        return kind == Kind.INITIAL_VALUE
                ? this
                : new Delivery(Kind.INITIAL_VALUE, topic, content, position, headers, false);
    }

    /** Returns an estimate of the memory that the event keeps. */
    long bytes() {
        long size = content instanceof BinaryNode raw ? raw.binaryValue().length : text().length();
        long bytes = OVERHEAD_BYTES + size + (kind == Kind.SUBSCRIBED ? topic.path.length() : 0);
        if (!headers.isEmpty()) {
            for (var header : headers.entrySet()) {
                bytes += header.getKey().length() + header.getValue().length();
            }
        }
        return bytes;
    }
}
