package quorate;

import static java.util.Objects.requireNonNull;

import java.util.HashMap;
import java.util.HashSet;
import java.util.Map;
import java.util.Set;
import java.util.function.Consumer;
import java.util.function.Function;
import org.jspecify.annotations.Nullable;

/** Turns the events of a subscription into the calls of a {@link TopicListener}. */
final class TypedValues<T> implements Consumer<Event> {
    private final Function<Value, T> convert;
    private final TopicListener<? super T> listener;
    private final Map<String, T> values = new HashMap<>();
    /** The paths that had a value before a reset, and have had none since. */
    private final Set<String> unconfirmed = new HashSet<>();

    TypedValues(Function<Value, T> convert, TopicListener<? super T> listener) {
        this.convert = convert;
        this.listener = requireNonNull(listener, "the listener is null");
    }

    @Override
    public void accept(Event event) {
        if (event instanceof Event.Update update) {
            update(update);
        } else if (event instanceof Event.Unsubscribed ended) {
            remove(ended.path());
        } else if (event instanceof Event.Reset) {
            unconfirmed.addAll(values.keySet());
        } else if (event instanceof Event.Current) {
            unconfirmed.forEach(path -> Feed.guarded(this::remove, path));
            unconfirmed.clear();
        }
    }

    /** The feed has failed, so its values are no longer current. */
    void removeAll() {
        Set.copyOf(values.keySet()).forEach(path -> Feed.guarded(this::remove, path));
    }

    private void update(Event.Update update) {
        String path = update.path();
        T value = converted(update);
        T previous = values.get(path);
        if (!update.isTransient()) {
            unconfirmed.remove(path);
            values.compute(path, (same, former) -> value);
        }
        listener.onValue(path, previous, value);
    }

    private @Nullable T converted(Event.Update update) {
        try {
            return update.value().isNull() ? null : convert.apply(update.value());
        } catch (IllegalStateException misfit) {
            throw new IllegalStateException("skipped a value of " + update.path() + ": " + misfit.getMessage(), misfit);
        }
    }

    private void remove(String path) {
        T previous = values.remove(path);
        if (previous != null) {
            listener.onValue(path, previous, null);
        }
    }
}
