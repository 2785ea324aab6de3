package quorate;

import static java.util.Objects.requireNonNull;

import java.lang.System.Logger.Level;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Flow;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.function.Consumer;
import java.util.function.Function;
import org.jspecify.annotations.Nullable;
import quorate.protocol.Inbox;
import quorate.protocol.Result;
import quorate.protocol.Session;
import quorate.protocol.Threads;

/**
 * Items for one listener or one {@link Flow.Subscriber}, which receives them one at a time and in order.
 *
 * <p>The listeners of a client's feeds take turns, in the order of the session's events. One that is slow or blocks
 * leaves that order, and runs beside the others until it has caught up. Close a feed that you do not read: if too many
 * of its events may not be skipped, the client's other feeds wait for it.
 */
public final class Feed<T> implements Flow.Publisher<T>, Registration {
    private final Session session;
    private final Inbox<?> inbox;
    private final Consumer<Inbox.Receiver<T>> start;
    private final AtomicBoolean isTaken = new AtomicBoolean();
    /** Until then, a failure reaches the program through the future of the feed. */
    private volatile CompletableFuture<?> opened = CompletableFuture.completedFuture(true);

    /** {@code convert} runs in the listener's turn. It returns null to skip an item, and throws to end the feed. */
    <S> Feed(Session session, Inbox<S> inbox, Function<S, @Nullable T> convert) {
        this.session = session;
        this.inbox = inbox;
        start = receiver -> inbox.start(new Converter<>(inbox, convert, receiver));
    }

    static <T> void guarded(Consumer<? super T> listener, T item) {
        try {
            listener.accept(item);
        } catch (Throwable error) {
            Threads.LOG.log(Level.ERROR, "a listener has thrown an exception", error);
        }
    }

    /** Returns this feed once it is open. It is closed if that fails, or the program stops waiting. */
    CompletableFuture<Feed<T>> after(CompletableFuture<?> opening) {
        opened = opening;
        CompletableFuture<Feed<T>> result = Result.of(session.threads(), opening.copy(), done -> this);
        result.whenComplete((given, error) -> {
            if (!equals(given)) {
                close();
            }
        });
        return result;
    }

    /** Returns the ID of the client's session. */
    public String sessionId() {
        return session.id();
    }

    /**
     * Passes all items to a listener. Its exceptions are logged, and do not end the feed.
     *
     * @throws IllegalStateException if the feed has a listener or a subscriber
     */
    public Feed<T> listen(Consumer<? super T> listener) {
        requireNonNull(listener, "the listener is null");
        if (isTaken.getAndSet(true)) {
            throw taken();
        }
        inbox.request(Long.MAX_VALUE);
        start.accept(new Inbox.Receiver<>() {
            @Override
            public void accept(T item) {
                guarded(listener, item);
            }

            @Override
            public void end(@Nullable Throwable failure) {
                if (failure != null && listener instanceof TypedValues<?> typed) {
                    typed.removeAll();
                }
                // The end of the session is reported once, and not for each of its feeds.
                if (failure != null && !opened.isCompletedExceptionally() && !session.isClosing()) {
                    Threads.LOG.log(Level.WARNING, "a feed of session " + sessionId() + " has ended", failure);
                }
            }
        });
        return this;
    }

    /** Passes the items to a subscriber as it requests them. Cancelling its subscription closes the feed. */
    @Override
    public void subscribe(Flow.Subscriber<? super T> subscriber) {
        requireNonNull(subscriber);
        if (isTaken.getAndSet(true)) {
            subscriber.onSubscribe(new Refused());
            subscriber.onError(taken());
            return;
        }
        var demand = new Demand(subscriber);
        demand.signal(() -> subscriber.onSubscribe(demand));
        start.accept(demand);
    }

    @Override
    public CompletableFuture<?> closed() {
        return Result.of(session.threads(), inbox.ended.copy());
    }

    @Override
    public void close() {
        inbox.close(null);
    }

    private static IllegalStateException taken() {
        return new IllegalStateException("the feed already has a listener or a subscriber: open another feed");
    }

    private record Converter<S, T>(Inbox<S> inbox, Function<S, @Nullable T> convert, Inbox.Receiver<T> receiver)
            implements Inbox.Receiver<S> {
        @Override
        public void accept(S item) {
            try {
                T converted = convert.apply(item);
                if (converted == null) {
                    inbox.request(1);
                } else if (!inbox.ended.isDone()) {
                    receiver.accept(converted);
                }
            } catch (RuntimeException | Error error) {
                inbox.close(error);
            }
        }

        @Override
        public void end(@Nullable Throwable failure) {
            receiver.end(failure);
        }
    }

    private final class Demand implements Flow.Subscription, Inbox.Receiver<T> {
        private final Flow.Subscriber<? super T> subscriber;
        private volatile boolean isCancelled;

        Demand(Flow.Subscriber<? super T> subscriber) {
            this.subscriber = subscriber;
        }

        @Override
        public void request(long count) {
            if (count <= 0) {
                inbox.close(new IllegalArgumentException("a subscriber must request at least one item (rule 3.9)"));
            } else {
                inbox.request(count);
            }
        }

        @Override
        public void cancel() {
            isCancelled = true;
            close();
        }

        @Override
        public void accept(T item) {
            signal(() -> subscriber.onNext(item));
        }

        @Override
        public void end(@Nullable Throwable failure) {
            if (!isCancelled) {
                signal(failure == null ? subscriber::onComplete : () -> subscriber.onError(failure));
            }
        }

        /** An exception of the subscriber counts as a cancellation (rule 2.13). */
        void signal(Runnable call) {
            try {
                call.run();
            } catch (Throwable error) {
                Threads.LOG.log(Level.ERROR, "a subscriber has thrown an exception", error);
                cancel();
            }
        }
    }

    private static final class Refused implements Flow.Subscription {
        @Override
        public void request(long count) {}

        @Override
        public void cancel() {}
    }
}
