package quorate;

import com.fasterxml.jackson.databind.JsonNode;
import java.time.Instant;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import quorate.protocol.Channel;
import quorate.protocol.Json;
import quorate.protocol.Result;
import quorate.protocol.Settings;

/** The calls for a topic with the property {@code TIME_SERIES=true}. */
public final class TimeSeries {
    /**
     * An event, or an edit of an event.
     *
     * @param id the sequence number of the event, which its edits share
     */
    public record Entry(long id, long sequence, Instant time, String author, Value value) {}

    /** The result of an append or an edit. A read with {@code atLeast(version)} includes it. */
    public record Appended(long sequence, Instant time, Version version) {}

    /** Entries, oldest first. {@code hasMore} is true if the limit has cut the range short. */
    public record Page(List<Entry> entries, boolean hasMore) {}

    /** A snapshot replaces all earlier changes. Any other change has one entry, which replaces an entry with its ID. */
    public record Change(boolean isSnapshot, List<Entry> entries) {}

    private final Channel channel;
    private final String path;

    TimeSeries(Channel channel, String path) {
        this.channel = channel;
        this.path = path;
    }

    /** Appends an event. The options are {@code time}, {@code idempotencyKey} and {@code timeout}. */
    public CompletableFuture<Appended> append(Object value, WriteOption... options) {
        var given = new Options(options, "time", "idempotencyKey", "timeout");
        return write(
                given,
                Json.variant(
                        "append_event",
                        "path",
                        path,
                        "value",
                        Value.of(Settings.of(channel).mapper(), value).typed(),
                        "timestamp_ms",
                        given.get("time")));
    }

    /** Replaces the value of an event. The options are {@code idempotencyKey} and {@code timeout}. */
    public CompletableFuture<Appended> edit(long id, Object value, WriteOption... options) {
        return write(
                new Options(options, "idempotencyKey", "timeout"),
                Json.variant(
                        "edit_event",
                        "path",
                        path,
                        "original",
                        id,
                        "value",
                        Value.of(Settings.of(channel).mapper(), value).typed()));
    }

    /**
     * Reads the latest 100 events, each with its latest edit.
     *
     * @param options the options of every read, {@code limit}, {@code before}, {@code after} and {@code edits}
     */
    public CompletableFuture<Page> read(ReadOption... options) {
        return Result.of(
                channel.threads,
                new SeriesReader(channel, path, Options.ofRead(options, "limit", "before", "after", "edits")).page());
    }

    /** Delivers a snapshot of the last events, and then each later event and edit once. */
    public CompletableFuture<Feed<Change>> follow(int last) {
        Options.checkedCount(last);
        return SeriesFollower.open(channel, path, last);
    }

    private CompletableFuture<Appended> write(Options options, Object command) {
        return Result.of(channel.threads, options.write(channel, command), answer -> {
            JsonNode event = answer.reply("event");
            return new Appended(
                    event.path("sequence").asLong(),
                    Instant.ofEpochMilli(event.path("timestamp_ms").asLong()),
                    Version.of(answer.index()));
        });
    }
}
