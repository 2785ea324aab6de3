package quorate;

import static java.util.Objects.requireNonNull;
import static java.util.concurrent.CompletableFuture.completedFuture;

import com.fasterxml.jackson.databind.JsonNode;
import java.time.Instant;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import org.jspecify.annotations.Nullable;
import quorate.protocol.Channel;
import quorate.protocol.Json;
import quorate.protocol.Settings;

/** Reads topics and histories page by page. */
record TopicReader(Channel channel) {
    CompletableFuture<List<Topic>> fetch(String selector, ReadOption[] given) {
        requireNonNull(selector, "the selector is null");
        return fetchFrom(selector, Options.ofRead(given, "limit"), null, new ArrayList<>());
    }

    CompletableFuture<History> history(String path, ReadOption[] given) {
        requireNonNull(path, "the path is null");
        Options options = Options.ofRead(given, "limit", "from", "newestFirst");
        return historyFrom(path, options, options.get("from"), new ArrayList<>(), false);
    }

    private CompletableFuture<List<Topic>> fetchFrom(
            String selector, Options options, @Nullable Object from, List<Topic> found) {
        int limit = options.limit(Integer.MAX_VALUE);
        var query = Json.variant(
                "fetch",
                "selector",
                selector,
                "values",
                0,
                "properties",
                true,
                "from",
                from,
                "limit",
                Map.of("first", limit - found.size()));
        return options.read(channel, query).thenCompose(page -> {
            for (JsonNode row : page.path("rows")) {
                var value = Value.received(
                        Settings.of(channel).mapper(), row.path("type").asText(), row.path("value"));
                found.add(new Topic(
                        row.path("path").asText(),
                        value,
                        Optional.ofNullable(row.get("version")).map(Version::of),
                        Json.texts(row.path("headers")),
                        Json.texts(row.path("properties"))));
            }
            if (!page.path("more").asBoolean() || page.path("rows").isEmpty() || found.size() >= limit) {
                return completedFuture(found);
            }
            return fetchFrom(
                    selector,
                    options,
                    Map.of("path", found.get(found.size() - 1).path(), "inclusive", false),
                    found);
        });
    }

    private CompletableFuture<History> historyFrom(
            String path, Options options, @Nullable Object from, List<History.Revision> found, boolean wasPurged) {
        int limit = options.limit(Integer.MAX_VALUE);
        var query = Json.variant(
                "history",
                "path",
                path,
                "from",
                from,
                "newest_first",
                options.get("newestFirst"),
                "limit",
                limit - found.size());
        return options.read(channel, query).thenCompose(page -> {
            for (JsonNode row : page.path("values")) {
                var value = Value.received(
                        Settings.of(channel).mapper(), page.path("type").asText(), row.path("value"));
                found.add(new History.Revision(
                        Version.of(row.path("index")),
                        Instant.ofEpochMilli(row.path("wall_time_ms").asLong()),
                        value,
                        Json.texts(row.path("headers"))));
            }
            boolean isPurged = wasPurged || page.has("purged_before");
            if (page.hasNonNull("next") && found.size() < limit) {
                return historyFrom(
                        path, options, Map.of("command", page.path("next").asText()), found, isPurged);
            }
            boolean reachesOldest =
                    options.get("newestFirst") == null ? options.get("from") == null : found.size() < limit;
            return completedFuture(new History(found, !(isPurged && reachesOldest)));
        });
    }
}
