package quorate;

import static java.util.concurrent.CompletableFuture.completedFuture;

import com.fasterxml.jackson.databind.JsonNode;
import java.time.Instant;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import org.jspecify.annotations.Nullable;
import quorate.TimeSeries.Entry;
import quorate.TimeSeries.Page;
import quorate.protocol.Channel;
import quorate.protocol.Json;
import quorate.protocol.Settings;

/** Reads ranges of a time series, which a node returns in parts from the newest to the oldest. */
record SeriesReader(Channel channel, String path, Options options) {
    private static final int DEFAULT_LIMIT = 100;

    /** An exclusive bound. The protocol's ranges include their ends. */
    record Bound(String unit, long number) {
        Object beside(int step) {
            return Map.of(unit, Math.max(Math.min(number, Long.MAX_VALUE - 1) + step, 0));
        }

        Object preceding(long count) {
            return Map.of("from", beside(-1), "to", Map.of("previous", count));
        }
    }

    CompletableFuture<Page> page() {
        int limit = options.limit(DEFAULT_LIMIT);
        // The extra event shows whether there are more.
        long count = limit + 1L;
        var before = (Bound) options.get("before");
        var after = (Bound) options.get("after");
        if (before != null && before.number() <= 0) {
            return completedFuture(new Page(List.of(), false));
        }
        if (after == null) {
            return (before == null ? last(count) : entries(before.preceding(count), new ArrayList<>()))
                    .thenApply(found -> new Page(
                            found.subList(Math.max(0, found.size() - limit), found.size()), found.size() > limit));
        }
        return (before == null ? completedFuture(count) : countBetween(after, before))
                .thenCompose(most -> entries(
                        Map.of("from", after.beside(1), "to", Map.of("next", Math.min(most, count))),
                        new ArrayList<>()))
                .thenApply(found -> new Page(found.subList(0, Math.min(limit, found.size())), found.size() > limit));
    }

    CompletableFuture<List<Entry>> last(long count) {
        return entries(Json.variant("from", "last", count), new ArrayList<>());
    }

    private CompletableFuture<List<Entry>> entries(Object range, List<Entry> found) {
        return query(range, null).thenCompose(part -> {
            found.addAll(
                    0,
                    Json.list(
                            part.path("events"),
                            event -> entry(part.path("type").asText(), event)));
            long missing = part.path("selected").asLong() - part.path("events").size();
            if (missing <= 0) {
                return completedFuture(found);
            }
            long oldest = options.get("edits") == null
                    ? found.get(0).id()
                    : found.get(0).sequence();
            return entries(new Bound("sequence", oldest).preceding(missing), found);
        });
    }

    private CompletableFuture<Long> countBetween(Bound after, Bound before) {
        if (!after.unit().equals(before.unit())) {
            throw new IllegalArgumentException("after and before must both be IDs, or both be times");
        }
        if (before.number() - 1 <= after.number()) {
            // A node would swap the ends.
            return completedFuture(0L);
        }
        return query(Map.of("from", after.beside(1), "to", before.beside(-1)), 1)
                .thenApply(part -> part.path("selected").asLong());
    }

    private CompletableFuture<JsonNode> query(Object range, @Nullable Integer limit) {
        Object query = options.get("edits") == null
                ? Map.of("values", range)
                : Json.variant("edits", "range", range, "all", true);
        return options.read(channel, Json.variant("time_series", "path", path, "query", query, "limit", limit));
    }

    private Entry entry(String type, JsonNode event) {
        long sequence = event.path("sequence").asLong();
        return new Entry(
                event.path("original").asLong(sequence),
                sequence,
                Instant.ofEpochMilli(event.path("timestamp_ms").asLong()),
                event.path("author").asText(),
                Value.received(Settings.of(channel).mapper(), type, event.path("value")));
    }
}
