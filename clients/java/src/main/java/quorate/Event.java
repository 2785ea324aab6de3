package quorate;

import java.util.Map;
import org.jspecify.annotations.Nullable;

/** An event of a subscription. Later versions may add kinds. */
public interface Event {
    /**
     * A topic matches the selector from now on.
     *
     * @param properties the topic's properties that differ from their defaults. {@code equals} ignores them.
     */
    record Subscribed(String path, TopicType type, Map<String, String> properties) implements Event {
        /** Makes the event of a topic without properties. */
        public Subscribed(String path, TopicType type) {
            this(path, type, Map.of());
        }

        @Override
        public boolean equals(@Nullable Object other) {
            return other instanceof Subscribed event && path.equals(event.path) && type == event.type;
        }

        @Override
        public int hashCode() {
            return path.hashCode();
        }
    }

    /**
     * A value of a topic.
     *
     * @param isInitial whether the topic had the value before it was subscribed
     * @param isTransient whether this is a message, which does not replace the topic's value
     * @param position the event's place in the log, after which {@link Quorate#startFrom(String)} can continue. Initial
     *     values are not in the order of their positions.
     */
    record Update(
            String path,
            Value value,
            Version version,
            Map<String, String> headers,
            boolean isInitial,
            boolean isTransient,
            String position)
            implements Event {
        /** Makes an update that is the first event of its command. */
        public Update(
                String path,
                Value value,
                Version version,
                Map<String, String> headers,
                boolean isInitial,
                boolean isTransient) {
            this(path, value, version, headers, isInitial, isTransient, version.toString());
        }
    }

    /** A topic is no longer delivered, for a reason such as {@code removed} or {@code authorization}. */
    record Unsubscribed(String path, String reason) implements Event {}

    /** The current values are complete. */
    record Current() implements Event {}

    /** Events were missed. Forget all topics, because their current values follow. */
    record Reset(String reason) implements Event {}

    /** The subscriber was slow, so values were skipped in favour of newer ones. */
    record Lagged(long skipped) implements Event {}
}
