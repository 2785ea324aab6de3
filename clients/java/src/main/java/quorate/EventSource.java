package quorate;

import static java.util.Objects.requireNonNull;

import com.fasterxml.jackson.databind.ObjectMapper;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.function.Consumer;
import java.util.function.Function;
import org.jspecify.annotations.Nullable;
import quorate.protocol.Channel;
import quorate.protocol.Delivery;
import quorate.protocol.Json;
import quorate.protocol.KnownTopic;
import quorate.protocol.Selector;
import quorate.protocol.Session;
import quorate.protocol.Settings;
import quorate.protocol.Subscription;

/** Opens feeds of a session's events. */
final class EventSource {
    private final Session session;
    private final ObjectMapper mapper;

    EventSource(Channel channel) {
        session = channel.session;
        mapper = Settings.of(channel).mapper();
    }

    /** A listener is set before the first event, so that it has its place in the order of all feeds. */
    CompletableFuture<Feed<Event>> subscribe(String selector, @Nullable Consumer<? super Event> listener) {
        return select(selector, false, this::single, feed -> {
            if (listener != null) {
                feed.listen(listener);
            }
        });
    }

    CompletableFuture<Feed<List<Event>>> subscribeBatches(String selector) {
        return select(selector, true, this::batch, feed -> {});
    }

    Feed<Event> events() {
        return watch(false, false, this::single);
    }

    Feed<List<Event>> batches() {
        return watch(true, false, this::batch);
    }

    Feed<Event> fallback() {
        return watch(false, true, this::single);
    }

    Event single(List<Delivery> events) {
        return event(events.get(0));
    }

    private <T> CompletableFuture<Feed<T>> select(
            String text, boolean isBatched, Function<List<Delivery>, @Nullable T> convert, Consumer<Feed<T>> prepare) {
        Selector.refuseWildcards(requireNonNull(text, "the selector is null"));
        Subscription subscription;
        try {
            Json.write(text);
            subscription = new Subscription(session, new Selector(text), isBatched);
        } catch (QuorateException invalid) {
            return CompletableFuture.failedFuture(invalid);
        }
        var feed = new Feed<T>(session, subscription.inbox, convert);
        var opening = feed.after(subscription.opened);
        prepare.accept(feed);
        session.subscriptions.select(subscription);
        return opening;
    }

    private <T> Feed<T> watch(boolean isBatched, boolean isFallback, Function<List<Delivery>, @Nullable T> convert) {
        var watcher = new Subscription(session, null, isBatched);
        session.subscriptions.watch(watcher, isFallback);
        return new Feed<>(session, watcher.inbox, convert);
    }

    private List<Event> batch(List<Delivery> events) {
        return events.stream().map(this::event).toList();
    }

    private Event event(Delivery event) {
        KnownTopic topic = event.topic();
        return switch (event.kind()) {
            case INITIAL_VALUE, VALUE, MESSAGE ->
                new Event.Update(
                        topic.path,
                        Value.received(mapper, topic.type, event.content()),
                        Version.of(event.position()),
                        event.headers(),
                        event.kind() == Delivery.Kind.INITIAL_VALUE,
                        event.kind() == Delivery.Kind.MESSAGE,
                        requireNonNull(event.position().text()));
            case SUBSCRIBED -> new Event.Subscribed(topic.path, TopicType.of(topic.type), topic.properties);
            case UNSUBSCRIBED -> new Event.Unsubscribed(topic.path, event.text());
            case CURRENT -> new Event.Current();
            case RESET -> new Event.Reset(event.text());
            case LAGGED -> new Event.Lagged(Long.parseLong(event.text()));
        };
    }
}
