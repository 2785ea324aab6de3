package quorate;

import static java.util.concurrent.CompletableFuture.failedFuture;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.util.RawValue;
import java.lang.System.Logger.Level;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Semaphore;
import java.util.function.BiConsumer;
import java.util.function.Consumer;
import quorate.protocol.Calls;
import quorate.protocol.Channel;
import quorate.protocol.Failures;
import quorate.protocol.Json;
import quorate.protocol.Result;
import quorate.protocol.Threads;

/** A registered handler of requests or missing topics, whose calls run on workers. */
final class CallHandler implements Registration {
    /** A node passes 256 requests on at a time. The margin is for calls that have answered or timed out. */
    private static final int RUNNING_MAX = 512;

    private final Channel channel;
    private final Calls.Key key;
    private final Object command;
    private final Semaphore running = new Semaphore(RUNNING_MAX);
    private final CompletableFuture<Boolean> ended = new CompletableFuture<>();

    private CallHandler(Channel channel, Calls.Key key, List<String> properties) {
        this.channel = channel;
        this.key = key;
        command = new RawValue(Json.write(Json.variant(
                "register_handler", "purpose", key.purpose(), "path", key.path(), "properties", properties)));
    }

    static CompletableFuture<Registration> register(
            Channel channel,
            String purpose,
            String path,
            List<String> properties,
            BiConsumer<JsonNode, Consumer<Object>> serve) {
        var handler = new CallHandler(channel, new Calls.Key(purpose, Topic.canonical(path)), properties);
        if (channel.session.calls.handlers.putIfAbsent(
                        handler.key, (call, answer) -> handler.run(() -> serve.accept(call, answer), answer))
                != null) {
            return failedFuture(Failures.of(
                    Failures.HANDLER_EXISTS, "this client already has a handler at " + path + ": close it first"));
        }
        CompletableFuture<?> known =
                handler.isInCluster() ? channel.register(handler.command, handler::refused) : channel.query("ping");
        CompletableFuture<Registration> opened = known.whenComplete((answer, error) -> {
                    if (error != null) {
                        handler.close();
                    }
                })
                .thenApply(answer -> handler);
        return Result.opening(channel.threads, opened, Registration::close);
    }

    @Override
    public CompletableFuture<?> closed() {
        return Result.of(channel.threads, CompletableFuture.anyOf(ended, channel.session.ended));
    }

    @Override
    public void close() {
        if (ended.complete(true)) {
            remove();
        }
    }

    private boolean isInCluster() {
        return !key.purpose().equals(Calls.SESSION_REQUESTS);
    }

    private void refused(Throwable error) {
        Threads.LOG.log(Level.WARNING, "the new session could not register the handler at " + key.path(), error);
        if (ended.completeExceptionally(error)) {
            remove();
        }
    }

    private void remove() {
        if (isInCluster()) {
            channel.unregister(command);
            channel.insist(Json.variant("unregister_handler", "purpose", key.purpose(), "path", key.path()));
        }
        channel.session.calls.handlers.remove(key);
    }

    private void run(Runnable call, Consumer<Object> answer) {
        if (!running.tryAcquire()) {
            answer.accept(Map.of("rejected", "the handler is busy"));
            return;
        }
        CompletableFuture.runAsync(call, channel.threads.handlers).whenComplete((done, error) -> running.release());
    }
}
