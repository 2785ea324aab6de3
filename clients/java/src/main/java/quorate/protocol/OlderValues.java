package quorate.protocol;

import static java.util.concurrent.CompletableFuture.completedFuture;

import com.fasterxml.jackson.databind.JsonNode;
import java.util.Collection;
import java.util.HashMap;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import org.jspecify.annotations.Nullable;
import quorate.protocol.Delivery.Kind;

/**
 * Reads the values that were set before the start of a replay. The node does not send them for a later selection,
 * because the session has their topics already.
 */
final class OlderValues {
    private final Session session;
    private final Map<String, KnownTopic> lacking = new HashMap<>();

    OlderValues(Session session, Collection<KnownTopic> topics) {
        this.session = session;
        topics.stream()
                .filter(topic -> topic.newest == null && topic.retainsValues)
                .forEach(topic -> lacking.put(topic.path, topic));
    }

    boolean areNeeded() {
        return !lacking.isEmpty();
    }

    /** Stores the values in their topics. The first page has no {@code from}. */
    CompletableFuture<Boolean> load(Selector selector, @Nullable Object from) {
        var query = Json.variant("fetch", "selector", selector.text, "values", 0, "from", from);
        var read = new Read(Read.Kind.QUERY, query, session.settings.timeout());
        var reply = new CompletableFuture<JsonNode>();
        session.readsOf(read.kind()).add(read.line(), read.timeout(), reply);
        return reply.thenApply(Read::content).thenCompose(page -> {
            JsonNode rows = page.path("rows");
            rows.forEach(this::store);
            if (!page.path("more").asBoolean() || rows.isEmpty() || lacking.isEmpty()) {
                return completedFuture(true);
            }
            String last = rows.path(rows.size() - 1).path("path").asText();
            return load(selector, Map.of("path", last, "inclusive", false));
        });
    }

    private void store(JsonNode row) {
        KnownTopic topic = lacking.remove(row.path("path").asText());
        if (topic == null || topic.hasEnded || topic.newest != null || !row.hasNonNull("version")) {
            return;
        }
        Position version = Position.of(row.path("version"));
        // A newer value arrives as an event, ahead of the selection that follows this read.
        if (!version.isAfter(session.events.deliveries.newest)) {
            var headers = Json.texts(row.path("headers"));
            topic.newest =
                    new Delivery(Kind.INITIAL_VALUE, topic, row.path("value"), version.endOfCommand(), headers, false);
        }
    }
}
