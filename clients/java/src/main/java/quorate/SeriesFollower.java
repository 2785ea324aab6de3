package quorate;

import java.time.Instant;
import java.util.List;
import java.util.Map;
import java.util.NavigableMap;
import java.util.TreeMap;
import java.util.concurrent.CompletableFuture;
import org.jspecify.annotations.Nullable;
import quorate.TimeSeries.Change;
import quorate.TimeSeries.Entry;
import quorate.protocol.Channel;
import quorate.protocol.Failures;
import quorate.protocol.Json;
import quorate.protocol.Selector;
import quorate.protocol.Subscription;

/** Joins a read of a time series to a subscription that began before it, and drops what both contain. */
final class SeriesFollower {
    private static final long UNKNOWN = -1;

    private final Channel channel;
    private final String path;
    private final int last;
    /** For the ID of each entry of the snapshot, the sequence number that was shown. */
    private final NavigableMap<Long, Long> shown = new TreeMap<>();

    private long expected = UNKNOWN;
    private boolean isLoading = true;
    private volatile @Nullable Change first;

    private SeriesFollower(Channel channel, String path, int last) {
        this.channel = channel;
        this.path = path;
        this.last = last;
    }

    static CompletableFuture<Feed<Change>> open(Channel channel, String path, int last) {
        Json.write(path);
        var follower = new SeriesFollower(channel, path, last);
        var source = new EventSource(channel);
        var subscription = new Subscription(channel.session, new Selector(">" + path), false);
        channel.session.subscriptions.select(subscription);
        var feed = new Feed<Change>(
                channel.session, subscription.inbox, events -> follower.changeBy(source.single(events)));
        return feed.after(subscription
                .opened
                .thenCompose(current -> follower.snapshot())
                .thenAccept(snapshot -> follower.first = snapshot));
    }

    private @Nullable Change changeBy(Event event) {
        isLoading |= event instanceof Event.Reset;
        if (event instanceof Event.Current) {
            Change known = first;
            first = null;
            isLoading = false;
            return known == null ? snapshotAfterOutages() : known;
        }
        if (isLoading) {
            return null;
        }
        // Where no series exists, a plain message has a temporary topic and can have any headers.
        if (event instanceof Event.Unsubscribed) {
            return expected == 0 ? null : empty();
        }
        if (!(event instanceof Event.Update update)
                || (expected == 0 && update.isTransient())
                || !update.headers().containsKey("$sequence")) {
            return null;
        }
        Entry live = entry(update);
        if (update.isInitial() || (expected != UNKNOWN && expected != live.sequence())) {
            return snapshotAfterOutages();
        }
        expected = live.sequence() + 1;
        long newest = live.id() == live.sequence() && !shown.isEmpty()
                ? shown.lastKey()
                : shown.getOrDefault(live.id(), UNKNOWN);
        return live.sequence() > newest ? new Change(false, List.of(live)) : null;
    }

    private Change empty() {
        shown.clear();
        expected = 0;
        return new Change(true, List.of());
    }

    /** The read is linearizable, so that it includes the events that have arrived, even after a failover. */
    private CompletableFuture<Change> snapshot() {
        return new SeriesReader(channel, path, Options.ofRead(new ReadOption[] {ReadOption.linearizable()}))
                .last(last)
                .thenApply(entries -> {
                    shown.clear();
                    entries.forEach(entry -> shown.put(entry.id(), entry.sequence()));
                    expected = UNKNOWN;
                    return new Change(true, entries);
                })
                .exceptionallyCompose(error -> Failures.cause(error) instanceof QuorateException.NoSuchTopic
                                || Failures.cause(error) instanceof QuorateException.PermissionDenied
                        ? CompletableFuture.completedFuture(empty())
                        : CompletableFuture.failedFuture(error));
    }

    private Change snapshotAfterOutages() {
        while (true) {
            try {
                return Failures.await(snapshot());
            } catch (QuorateException error) {
                if (!channel.isPassing(error)) {
                    throw error;
                }
                channel.pause().join();
            }
        }
    }

    private static Entry entry(Event.Update update) {
        Map<String, String> headers = update.headers();
        String sequence = headers.getOrDefault("$sequence", "0");
        // A writer can choose any unsigned timestamp, which must not end the readers.
        long time = Long.parseUnsignedLong(headers.getOrDefault("$timestamp", "0"));
        return new Entry(
                Long.parseLong(headers.getOrDefault("$original", sequence)),
                Long.parseLong(sequence),
                Instant.ofEpochMilli(time < 0 ? Long.MAX_VALUE : time),
                headers.getOrDefault("$author", ""),
                update.value());
    }
}
