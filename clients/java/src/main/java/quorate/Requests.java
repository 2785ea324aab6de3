package quorate;

import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.Objects.requireNonNull;
import static java.util.concurrent.CompletableFuture.completedFuture;
import static java.util.concurrent.CompletableFuture.failedFuture;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.lang.System.Logger.Level;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionStage;
import java.util.function.Consumer;
import java.util.stream.Collectors;
import org.jspecify.annotations.Nullable;
import quorate.protocol.Calls;
import quorate.protocol.Channel;
import quorate.protocol.Failures;
import quorate.protocol.Json;
import quorate.protocol.Read;
import quorate.protocol.Result;
import quorate.protocol.Settings;
import quorate.protocol.Threads;

/** Requests between clients. A request is delivered at most once. */
public final class Requests {
    /** A request, with the ID of the sender's session and the properties that the handler has asked for. */
    public record Request(String path, Value value, String sender, Map<String, String> properties) {}

    /** Answers requests. It runs concurrently, and may block. */
    @FunctionalInterface
    public interface Handler {
        /**
         * Returns the response, which is converted like any value, or a {@link CompletionStage} of the response.
         *
         * @throws Exception to reject the request. Only the message of a {@link Rejection} reaches the sender.
         */
        @Nullable
        Object handle(Request request) throws Exception;
    }

    /** Rejects a request. The sender gets error 605 with the reason. */
    @SuppressWarnings("serial")
    public static final class Rejection extends RuntimeException {
        /** Makes a rejection with a reason for the sender. */
        public Rejection(String reason) {
            super(reason);
        }
    }

    private static final int REASON_CHARS_MAX = 4_096;

    private final Channel channel;
    private final ObjectMapper mapper;

    Requests(Channel channel) {
        this.channel = channel;
        mapper = Settings.of(channel).mapper();
    }

    /** Sends a request to the handler of a path, and returns the response. */
    public CompletableFuture<Value> send(String path, Object value, RequestOption... options) {
        var given = new Options(options, "session", "spread", "timeout");
        var query = Json.variant(
                "request",
                "path",
                requireNonNull(path, "the path is null"),
                "value",
                Value.of(mapper, value).typed(),
                "session",
                given.get("session"),
                "spread",
                given.get("spread"));
        return Result.of(
                channel.threads,
                channel.reply(new Read(Read.Kind.REQUEST, query, given.timeout(channel))),
                reply -> Value.received(mapper, Read.content(reply)));
    }

    /** Sends a request to each connected session that matches a filter, and returns the responses by session ID. */
    public CompletableFuture<Map<String, CompletableFuture<Value>>> sendToAll(
            String filter, String path, Object value) {
        requireNonNull(filter, "the filter is null: pass \"all\" for every session");
        Value typed = Value.of(mapper, value);
        return Result.of(
                channel.threads,
                channel.query(Json.variant("recipients", "path", path, "filter", filter)),
                found -> Json.list(found.path("sessions"), JsonNode::asText).stream()
                        .collect(Collectors.toMap(id -> id, id -> send(path, typed, RequestOption.session(id)))));
    }

    /** Handles the requests to a path and the paths below it, with these properties of the senders' sessions. */
    public CompletableFuture<Registration> handle(String path, Handler handler, String... properties) {
        requireNonNull(handler, "the handler is null");
        return CallHandler.register(
                channel, Calls.REQUESTS, path, List.of(properties), (call, answer) -> serve(handler, call, answer));
    }

    /** Handles the requests at and below a path that are addressed to this client's session. */
    public CompletableFuture<Registration> handleAddressed(String path, Handler handler) {
        requireNonNull(handler, "the handler is null");
        return CallHandler.register(
                channel, Calls.SESSION_REQUESTS, path, List.of(), (call, answer) -> serve(handler, call, answer));
    }

    private void serve(Handler handler, JsonNode call, Consumer<Object> answer) {
        var request = new Request(
                call.path("path").asText(),
                Value.received(mapper, call.path("value")),
                call.path("sender").asText(),
                Json.texts(call.path("properties")));
        CompletionStage<?> response;
        try {
            Object result = handler.handle(request);
            response = result instanceof CompletionStage<?> later ? later : completedFuture(result);
        } catch (Exception | Error error) {
            response = failedFuture(error);
        }
        response.thenAccept(value -> answer.accept(Map.of(
                        "value", (value == null ? Value.none(TopicType.JSON) : Value.of(mapper, value)).typed())))
                .whenComplete((sent, error) -> {
                    if (error != null) {
                        answer.accept(Map.of("rejected", reason(request, Failures.cause(error))));
                    }
                });
    }

    private static String reason(Request request, Throwable error) {
        if (error instanceof Rejection) {
            String text = String.valueOf(error.getMessage());
            // The encoding replaces halves of surrogate pairs, which cannot be sent.
            return new String(
                    text.substring(0, Math.min(text.length(), REASON_CHARS_MAX)).getBytes(UTF_8), UTF_8);
        }
        Threads.LOG.log(Level.ERROR, "the handler of a request to " + request.path() + " has failed", error);
        return "the handler has failed";
    }
}
