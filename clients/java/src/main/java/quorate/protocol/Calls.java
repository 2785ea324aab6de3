package quorate.protocol;

import com.fasterxml.jackson.databind.JsonNode;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.BiConsumer;
import java.util.function.Consumer;

/** Passes the node's calls, which are requests and notices of missing topics, to their handlers. */
public final class Calls {
    public static final String REQUESTS = "requests";
    public static final String MISSING_TOPICS = "missing_topics";
    /** Requests that are addressed to the session. The cluster does not know these handlers. */
    public static final String SESSION_REQUESTS = "session_requests";

    /** The purpose and the path of a handler. */
    public record Key(String purpose, String path) {}

    /** Each handler gets a call and a function that sends the answer. It runs on the loop, so it must not block. */
    public final Map<Key, BiConsumer<JsonNode, Consumer<Object>>> handlers = new ConcurrentHashMap<>();

    Calls() {}

    void dispatch(Threads threads, Link link, long number, JsonNode asked) {
        // The number of a call is valid on its connection only.
        Consumer<Object> answer = content -> {
            Line line = Json.line(Json.object("call", number, "answer", content));
            if (threads.handlerPool.hasWaitingCalls()) {
                // Their answers can share a write with this one.
                threads.onLoop(() -> link.send(line));
            } else {
                threads.onLoopHere(() -> link.send(line));
            }
        };
        String kind = Json.kind(asked);
        JsonNode call = asked.path(kind);
        var handler = handlers.get(
                call.has("handler")
                        ? new Key(
                                kind.equals("request") ? REQUESTS : kind,
                                call.path("handler").asText())
                        : nearest(call.path("path").asText()));
        if (handler != null) {
            handler.accept(call, answer);
        } else {
            answer.accept(call.has("handler") ? Map.of("rejected", "this client has no such handler") : "no_stream");
        }
    }

    private Key nearest(String path) {
        var key = new Key(SESSION_REQUESTS, path);
        return path.isEmpty() || handlers.containsKey(key)
                ? key
                : nearest(path.substring(0, Math.max(0, path.lastIndexOf('/'))));
    }
}
