package quorate;

import com.fasterxml.jackson.databind.JsonNode;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicReference;
import org.jspecify.annotations.Nullable;
import quorate.protocol.Channel;
import quorate.protocol.Json;
import quorate.protocol.Result;
import quorate.protocol.Settings;

/** A leased job of a work queue. The result of each report is false if the receipt is no longer valid. */
public final class Job {
    private static final int ERROR_LETTERS_MAX = 256;
    private static final long DELAY_MS_MAX = Duration.ofDays(30).toMillis();

    private final Channel channel;
    private final String queue;
    private final JsonNode fields;
    /** The first result. A worker repeats it unless it has been answered. */
    final AtomicReference<@Nullable Object> ownReport = new AtomicReference<>();

    volatile boolean isSettled;

    Job(Channel channel, String queue, JsonNode fields) {
        this.channel = channel;
        this.queue = queue;
        this.fields = fields;
    }

    /** Returns an identifier that is the same in all attempts, and unique across queues and clusters. */
    public String id() {
        return fields.path("id").asText();
    }

    /** Returns the receipt for {@link Step#done}. */
    public String receipt() {
        return fields.path("receipt").asText();
    }

    /** Returns the path to which the value was published. */
    public String path() {
        return fields.path("path").asText();
    }

    /** Returns the published value. */
    public Value value() {
        return Value.received(Settings.of(channel).mapper(), fields.path("type").asText(), fields.path("value"));
    }

    /** Returns whether the job reports the removal of its topic. */
    public boolean isRemoval() {
        return fields.path("removed").asBoolean();
    }

    /** Returns the headers of the value. */
    public Map<String, String> headers() {
        return Json.texts(fields.path("headers"));
    }

    /** Returns the publisher, which is empty for an anonymous client and for the cluster. */
    public String principal() {
        return fields.path("principal").asText();
    }

    /** Returns the position of the value in the log. */
    public String position() {
        return fields.path("position").asText();
    }

    /** Returns the time of the publication. */
    public Instant time() {
        return Instant.ofEpochMilli(fields.path("timestamp_ms").asLong());
    }

    /** Returns the number of this attempt, counted from 1. */
    public int attempt() {
        return fields.path("attempt").asInt();
    }

    /** Returns the length of the lease. */
    public Duration lease() {
        return Duration.ofMillis(fields.path("lease_ms").asLong());
    }

    /** Returns the reason why an earlier attempt has failed. */
    public Optional<String> error() {
        return Optional.ofNullable(fields.path("error").textValue());
    }

    /** Reports that the job is finished. */
    public CompletableFuture<Boolean> done() {
        return settle("done", null, null);
    }

    /** Reports a failed attempt. */
    public CompletableFuture<Boolean> retry(String error) {
        return settle("retry", error, null);
    }

    /** Reports a failed attempt, with a delay in place of the backoff. */
    public CompletableFuture<Boolean> retry(String error, Duration delay) {
        return settle("retry", error, delay.toMillis());
    }

    /** Moves the job to the dead list. */
    public CompletableFuture<Boolean> reject(String error) {
        return settle("reject", error, null);
    }

    /** Begins the lease anew. */
    public CompletableFuture<Boolean> extend() {
        return settle("extend", null, null);
    }

    /** Returns the job without using an attempt. */
    public CompletableFuture<Boolean> release() {
        return settle("release", null, null);
    }

    private CompletableFuture<Boolean> settle(String result, @Nullable String error, @Nullable Long delayMs) {
        Object report = report(result, error, delayMs);
        var answered =
                channel.write(Json.variant("take_jobs", "queue", queue, "settle", List.of(report)), channel.timeout);
        // An invalid report would make the node refuse the worker's whole command.
        if (!result.equals("extend") && (delayMs == null || (delayMs >= 0 && delayMs <= DELAY_MS_MAX))) {
            ownReport.compareAndSet(null, report);
            answered.thenRun(() -> isSettled = true);
        }
        return Result.of(
                channel.threads,
                answered,
                answer -> answer.reply("jobs").path("stale").asInt() == 0);
    }

    Object report(String result, @Nullable String error, @Nullable Long delayMs) {
        String reason = error == null
                ? null
                : error.substring(0, Math.min(error.length(), ERROR_LETTERS_MAX))
                        .replaceAll("\\p{Cs}", "?");
        return Json.object("receipt", receipt(), "result", result, "error", reason, "delay_ms", delayMs);
    }
}
