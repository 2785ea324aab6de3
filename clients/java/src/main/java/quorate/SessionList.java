package quorate;

import static java.util.Objects.requireNonNull;
import static java.util.concurrent.CompletableFuture.completedFuture;

import com.fasterxml.jackson.databind.JsonNode;
import java.util.ArrayList;
import java.util.HexFormat;
import java.util.List;
import java.util.NavigableMap;
import java.util.TreeMap;
import java.util.concurrent.CompletableFuture;
import org.jspecify.annotations.Nullable;
import quorate.protocol.Channel;
import quorate.protocol.Json;
import quorate.protocol.Position;
import quorate.protocol.Read;

/**
 * A list of sessions. {@code readAt} has the log entry of each page, by the highest session ID that the page covers.
 */
record SessionList(List<SessionInfo> sessions, NavigableMap<String, Long> readAt) {
    private static final String LAST_SESSION = "ffffffffffffffff";

    static CompletableFuture<SessionList> read(Channel channel, String filter) {
        return new SessionList(new ArrayList<>(), new TreeMap<>())
                .extend(channel, requireNonNull(filter, "the filter is null"), null);
    }

    /** Returns the session with this ID, or none. The search begins at its place in the list, so it takes one page. */
    static CompletableFuture<List<SessionInfo>> find(Channel channel, String id) {
        if (!id.matches("\\p{XDigit}{16}")) {
            throw new IllegalArgumentException("'" + id + "' is not a session ID, which has 16 hexadecimal digits");
        }
        long number = HexFormat.fromHexDigitsToLong(id);
        String after = number == 0 || number == 1 ? null : HexFormat.of().toHexDigits(number - 1);
        return channel.read(page(channel, "$SessionId is '" + HexFormat.of().toHexDigits(number) + "'", after))
                .thenApply(page -> Json.list(page.path("sessions"), listed -> SessionInfo.of(listed.path("info"))));
    }

    private static Read page(Channel channel, String filter, @Nullable String after) {
        var query = Json.variant("sessions", "after", after, "filter", filter);
        return new Read(Read.Kind.QUERY, query, channel.timeout, "linearizable", null);
    }

    private CompletableFuture<SessionList> extend(Channel channel, String filter, @Nullable String after) {
        return channel.reply(page(channel, filter, after)).thenCompose(reply -> {
            JsonNode page = Read.content(reply);
            page.path("sessions").forEach(listed -> sessions.add(SessionInfo.of(listed.path("info"))));
            readAt.put(
                    page.path("next").asText(LAST_SESSION),
                    Position.of(reply.path("index")).entry());
            return page.hasNonNull("next")
                    ? extend(channel, filter, page.path("next").asText())
                    : completedFuture(this);
        });
    }
}
