package quorate.protocol;

import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import org.jspecify.annotations.Nullable;
import quorate.protocol.Delivery.Kind;

/** The events that one feed takes from its session. The loop owns its state. */
public final class Subscription {
    /** Each item is a batch, or a single event. */
    public final Inbox<List<Delivery>> inbox;
    /** Completes when the current values are in the inbox. */
    public final CompletableFuture<Boolean> opened = new CompletableFuture<>();

    /** Without a selector, it takes the events of topics that the session has for other reasons. */
    final @Nullable Selector selector;

    String scope = "";
    /** It has the current values, and receives the later events. */
    boolean isActive;

    /** A renewal has selected it, and the new session has not been granted that yet. */
    boolean isRestoring;

    boolean isClosed;
    boolean isTooLarge;
    boolean owesCurrent;
    /** The inbox has got events that a compaction may drop. */
    boolean hasSkippable;
    /** The initial values that have arrived while it is not active. */
    long loadedBytes;

    private final boolean isBatched;
    private final List<Delivery> batch = new ArrayList<>();
    private long batchBytes;
    private long batchFree;

    public Subscription(Session session, @Nullable Selector selector, boolean isBatched) {
        inbox = new Inbox<>(session);
        this.selector = selector;
        this.isBatched = isBatched;
    }

    /** Queues an event, and returns whether it has begun a batch. */
    boolean put(Delivery event, boolean isCurrentValue) {
        hasSkippable |= event.isSkippable() || event.kind() == Kind.LAGGED;
        long free = isCurrentValue ? event.bytes() : 0;
        if (!isBatched) {
            inbox.put(List.of(event), event.bytes() - free, free);
            return false;
        }
        batchBytes += event.bytes() - free;
        batchFree += free;
        batch.add(event);
        return batch.size() == 1;
    }

    void endBatch() {
        if (!batch.isEmpty()) {
            inbox.put(List.copyOf(batch), batchBytes, batchFree);
            dropBatch();
        }
    }

    void dropBatch() {
        batch.clear();
        batchBytes = batchFree = 0;
    }

    /** Returns the bytes that it keeps beyond those that count for flow control. */
    long uncountedBytes() {
        return loadedBytes + batchBytes + batchFree + inbox.freeBytes();
    }
}
