package quorate;

import static java.util.Objects.requireNonNull;
import static java.util.concurrent.CompletableFuture.completedFuture;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import org.jspecify.annotations.Nullable;
import quorate.protocol.Answer;
import quorate.protocol.Channel;
import quorate.protocol.Failures;
import quorate.protocol.Json;
import quorate.protocol.Result;
import quorate.protocol.Settings;
import quorate.protocol.Threads;

/** Encodes the commands that change topics. */
record TopicWriter(Channel channel) {
    private static final int OTHER_SPECIFICATION = 302;

    CompletableFuture<Boolean> add(String path, TopicType type, Map<String, String> properties) {
        var command = Json.variant(
                "add_topic",
                "path",
                checked(path),
                "specification",
                Map.of("type", type.wire(), "properties", properties));
        return Result.of(channel.threads, channel.write(command, channel.timeout), answer -> answer.reply("topic")
                .path("created")
                .asBoolean());
    }

    CompletableFuture<Optional<Version>> set(String path, Object value, WriteOption[] given) {
        var options = new Options(given, "condition", "add", "existing", "idempotencyKey", "timeout");
        return update("set", path, options.setting(Value.of(mapper(), value)), options);
    }

    CompletableFuture<Optional<Version>> patch(String path, Object operations, WriteOption[] given) {
        var options = new Options(given, "condition", "idempotencyKey", "timeout");
        Value patch = operations instanceof String text ? Value.json(text) : Value.of(mapper(), operations);
        if (!patch.asJson().startsWith("[") || operations instanceof Set) {
            throw new IllegalArgumentException("a patch is a list of operations: pass List.of(operation)");
        }
        return update("patch", path, Json.object("patch", patch.bare()), options);
    }

    CompletableFuture<Version> publish(String path, Object value, WriteOption[] given) {
        var options = new Options(given, "headers", "idempotencyKey", "timeout");
        Object typed = Value.of(mapper(), value).typed();
        return versionOf(options.write(
                channel,
                Json.variant("publish", "path", checked(path), "value", typed, "headers", options.get("headers"))));
    }

    CompletableFuture<Version> transact(List<Step> steps, WriteOption[] given) {
        var command = Json.variant(
                "transact",
                "steps",
                steps.stream().map(step -> step.encoded(mapper())).toList());
        return versionOf(new Options(given, "idempotencyKey", "timeout").write(channel, command));
    }

    CompletableFuture<?> setWill(String path, Object value, Duration delay) {
        if (delay.isNegative()) {
            throw new IllegalArgumentException("the delay is " + delay + ", but must not be negative");
        }
        return will(Map.of(
                "path", checked(path), "value", Value.of(mapper(), value).typed(), "delay_ms", delay.toMillis()));
    }

    CompletableFuture<?> clearWill() {
        return will(null);
    }

    CompletableFuture<Long> remove(String selector, @Nullable String from, long before) {
        return channel.write(Json.variant("remove_topics", "selector", selector, "from", from), channel.timeout)
                .thenCompose(answer -> {
                    JsonNode removed = answer.reply("removed");
                    long count = before + removed.path("count").asLong();
                    return removed.hasNonNull("next")
                            ? Failures.partlyApplied(
                                    remove(selector, removed.path("next").asText(), count))
                            : completedFuture(count);
                });
    }

    private ObjectMapper mapper() {
        return Settings.of(channel).mapper();
    }

    private static String checked(String path) {
        return requireNonNull(path, "the path is null");
    }

    private CompletableFuture<Optional<Version>> update(
            String verb, String path, Map<String, Object> fields, Options options) {
        fields.putAll(Json.object("path", checked(path), "constraint", options.constraint(mapper())));
        return Result.of(
                channel.threads,
                options.write(channel, Map.of(verb + "_topic", fields)),
                answer -> answer.hasChanged() ? Optional.of(Version.of(answer.index())) : Optional.empty(),
                error -> explained(error, "cannot " + verb + " " + path));
    }

    private CompletableFuture<?> will(@Nullable Object will) {
        return Result.of(
                channel.threads,
                channel.register(
                        Json.variant("set_will", "will", will),
                        error -> Threads.LOG.log(Level.WARNING, "the new session could not set the will", error)),
                answer -> true);
    }

    private static Throwable explained(Throwable failure, String call) {
        if (!(failure instanceof QuorateException error)) {
            return failure;
        }
        String advice = error.code() == OTHER_SPECIFICATION
                ? "; WriteOption.add(properties) needs the topic's own type and properties, so leave it out"
                : "";
        return QuorateException.of(
                error.code(), call + ": " + error.getMessage() + advice, error.isOutcomeUnknown(), 0, error.getCause());
    }

    private CompletableFuture<Version> versionOf(CompletableFuture<Answer> answer) {
        return Result.of(channel.threads, answer, given -> Version.of(given.index()));
    }
}
