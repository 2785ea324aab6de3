package quorate.protocol;

import static java.util.Objects.requireNonNull;

import java.util.ArrayDeque;
import java.util.Deque;
import java.util.concurrent.CompletableFuture;
import java.util.function.Consumer;
import org.jspecify.annotations.Nullable;

/** The queue of one feed. Any thread may use it, and the monitor of its dispatcher guards its state. */
public final class Inbox<T> {
    /** Gets the items one at a time, and then the end. It must not throw. */
    public interface Receiver<T> {
        void accept(T item);

        void end(@Nullable Throwable failure);
    }

    static final class Entry<T> {
        final long order;
        final long queuedAt = Threads.now();
        /** The bytes of current values, which do not count for flow control. */
        final long free;

        T item;
        /** The other bytes. */
        long bytes;
        /** The part of them that counts at present. */
        long counted;

        Entry(T item, long order, long bytes, long free) {
            this.item = item;
            this.order = order;
            this.free = free;
            this.bytes = counted = bytes;
        }
    }

    /** Completes at a close. After a failure, it fails when the receiver has taken the items that it wants. */
    public final CompletableFuture<Boolean> ended = new CompletableFuture<>();

    /** Whether the dispatcher has this inbox in its queue, or is running its receiver. */
    boolean isScheduled;

    long turn;
    long readyAt;
    /** For how many nanoseconds the receiver has kept other feeds waiting since it last caught up. */
    long heldUp;

    private final Dispatcher dispatcher;
    private final Deque<Entry<T>> entries = new ArrayDeque<>();
    private @Nullable Receiver<T> receiver;
    private @Nullable Throwable failure;
    private @Nullable CompletableFuture<Boolean> emptied;
    private long demand;
    private long freeBytes;
    private boolean hasEnded;

    public Inbox(Session session) {
        dispatcher = session.dispatcher;
    }

    /** Adds an item that does not count for flow control. Its source must wait for {@link #emptied}. */
    public void put(T item) {
        put(item, 0, 0);
    }

    /** Completes when all items have been taken or dropped. */
    public CompletableFuture<Boolean> emptied() {
        synchronized (dispatcher) {
            emptied = entries.isEmpty() ? CompletableFuture.completedFuture(true) : new CompletableFuture<>();
            return emptied;
        }
    }

    /** Sets the only receiver. */
    public void start(Receiver<T> only) {
        synchronized (dispatcher) {
            receiver = only;
            dispatcher.offer(this);
        }
    }

    /** Lets the receiver have more items. */
    public void request(long count) {
        synchronized (dispatcher) {
            demand += Math.min(count, Long.MAX_VALUE - demand);
            dispatcher.offer(this);
        }
    }

    /** Ends the inbox at once, and drops its items. */
    public void close(@Nullable Throwable error) {
        Throwable outcome;
        synchronized (dispatcher) {
            outcome = failure = ended.isDone() ? failure : error;
            hasEnded = true;
            clear();
            dispatcher.offer(this);
        }
        complete(outcome);
    }

    /** Ends the inbox after the items that it has. */
    public void fail(Throwable error) {
        synchronized (dispatcher) {
            if (hasEnded) {
                return;
            }
            if (receiver != null) {
                hasEnded = true;
                failure = error;
                dispatcher.offer(this);
                return;
            }
        }
        close(error);
    }

    void put(T item, long bytes, long free) {
        synchronized (dispatcher) {
            if (!hasEnded) {
                var entry = new Entry<>(item, dispatcher.nextOrder(), bytes, free);
                entries.add(entry);
                account(entry, 1);
                dispatcher.offer(this);
            }
        }
    }

    long freeBytes() {
        synchronized (dispatcher) {
            return freeBytes;
        }
    }

    /** Returns for how many milliseconds the oldest item has waited. */
    long age() {
        synchronized (dispatcher) {
            return entries.isEmpty() ? 0 : Threads.now() - entries.element().queuedAt;
        }
    }

    /** Lets a function change and remove entries. It must leave at least one. */
    void rewrite(Consumer<Deque<Entry<T>>> change) {
        synchronized (dispatcher) {
            entries.forEach(entry -> account(entry, -1));
            change.accept(entries);
            entries.forEach(entry -> account(entry, 1));
        }
    }

    boolean hasWork() {
        return receiver != null && (hasEnded || (demand > 0 && !entries.isEmpty()));
    }

    /** Returns the place of the next item in the order of all feeds. */
    long nextTurn() {
        return entries.isEmpty() ? dispatcher.nextOrder() : entries.element().order;
    }

    /** Returns the next call of the receiver. It requires {@link #hasWork}. */
    Runnable take() {
        Receiver<T> target = requireNonNull(receiver);
        if (demand > 0 && !entries.isEmpty()) {
            Entry<T> entry = entries.remove();
            demand--;
            account(entry, -1);
            tellIfEmpty();
            return () -> target.accept(entry.item);
        }
        Throwable outcome = failure;
        receiver = null;
        clear();
        return () -> {
            complete(outcome);
            target.end(outcome);
        };
    }

    private void clear() {
        entries.forEach(entry -> account(entry, -1));
        entries.clear();
        tellIfEmpty();
    }

    private void tellIfEmpty() {
        if (emptied != null && entries.isEmpty()) {
            emptied.complete(true);
        }
    }

    private void account(Entry<T> entry, int sign) {
        freeBytes += sign * entry.free;
        dispatcher.count(sign * entry.counted);
    }

    private void complete(@Nullable Throwable outcome) {
        if (outcome == null) {
            ended.complete(true);
        } else {
            ended.completeExceptionally(outcome);
        }
    }
}
