package quorate;

import org.jspecify.annotations.Nullable;

/** Receives the converted values of a subscription. */
@FunctionalInterface
public interface TopicListener<T> {
    /**
     * Receives a current value, a change or a message.
     *
     * @param previous the value that this listener has last received for the topic, not counting messages, or null
     * @param value the new value. It is null if the topic was cleared or removed, or is no longer visible.
     */
    void onValue(String path, @Nullable T previous, @Nullable T value);
}
