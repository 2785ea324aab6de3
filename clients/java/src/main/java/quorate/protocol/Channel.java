package quorate.protocol;

import static java.util.concurrent.CompletableFuture.failedFuture;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.MissingNode;
import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Future;
import java.util.concurrent.Semaphore;
import java.util.concurrent.atomic.AtomicLong;
import java.util.function.BiConsumer;
import java.util.function.Consumer;
import java.util.function.LongFunction;
import java.util.function.Supplier;
import quorate.QuorateException;

/**
 * Carries the calls of any thread into a session. The futures complete on the loop, so their callbacks must not block.
 */
public final class Channel {
    /** How long a node holds a poll back. */
    private static final long POLL_MS = 4_000;
    /** Further polls are short, and take turns in the remaining slots. */
    private static final int LONG_POLLS_MAX = 16;

    private static final long SHORT_POLL_MS = 100;

    private static final long RETRY_MS = 100;
    private static final int CALL_OVERHEAD_BYTES = 384;

    /**
     * Only the program's calls are refused at the buffer's limit. A login continues during a close, because changes may
     * wait for it.
     */
    private enum Origin {
        PROGRAM,
        /** A call of the program that never comes from within the library's monitors. */
        REQUEST,
        LIBRARY,
        LOGIN
    }

    public final Session session;
    public final Threads threads;
    public final Duration timeout;
    public final ControlOrder controls;

    private final Semaphore longPolls = new Semaphore(LONG_POLLS_MAX);
    private final AtomicLong pendingBytes = new AtomicLong();

    public Channel(Session session) {
        this.session = session;
        threads = session.threads();
        timeout = session.settings.timeout();
        controls = new ControlOrder(this);
    }

    /** Sends a command, which is applied at most once, after the commands of earlier calls. */
    public CompletableFuture<Answer> write(Object command, Duration limit) {
        long deadline = Threads.now() + limit.toMillis();
        return enter(
                () -> Json.line(command),
                Origin.PROGRAM,
                (text, answer) -> session.outbox.add(new Outbox.Command(text, deadline, false, answer)));
    }

    /** Sends a command before those that wait for room in the window, and without a time limit. */
    public CompletableFuture<Answer> writeFirst(Object command) {
        return enter(() -> Json.line(command), Origin.LIBRARY, (text, answer) -> {
            session.outbox.addFirst(new Outbox.Command(text, Long.MAX_VALUE, false, answer));
            session.outbox.flush();
        });
    }

    /** Sends a command whose effect ends with the session. It outlasts outages and changes of roles. */
    public CompletableFuture<Answer> insist(Object command) {
        return enter(() -> Json.line(command), Origin.LIBRARY, this::insist);
    }

    private void insist(Line text, CompletableFuture<Answer> outcome) {
        var answer = new CompletableFuture<Answer>();
        answer.whenComplete((accepted, error) -> {
            if (error == null) {
                outcome.complete(accepted);
            } else if (Failures.code(error) == Failures.STALE_ROLES && !outcome.isDone()) {
                insist(text, outcome);
            } else {
                outcome.completeExceptionally(error);
            }
        });
        session.outbox.add(new Outbox.Command(text, Long.MAX_VALUE, true, answer));
    }

    /** Sends a command that each new session repeats. {@code refused} learns of a repeat that fails. */
    public CompletableFuture<Answer> register(Object command, Consumer<Throwable> refused) {
        return limited(enter(() -> Json.line(command), Origin.LIBRARY, (text, answer) -> {
            answer.thenRun(() -> session.registrations.add(text.text(), refused));
            insist(text, answer);
        }));
    }

    /** Keeps new sessions from repeating a command. */
    public void unregister(Object command) {
        threads.onLoop(() -> session.registrations.remove(Json.write(command)));
    }

    /** Returns the whole reply to a read, which includes its index. */
    public CompletableFuture<JsonNode> reply(Read read) {
        Origin origin =
                switch (read.kind()) {
                    case QUERY -> Origin.PROGRAM;
                    case REQUEST -> Origin.REQUEST;
                    case POLL -> Origin.LIBRARY;
                    case LOGIN -> Origin.LOGIN;
                };
        return enter(read::line, origin, (text, reply) -> session.readsOf(read.kind())
                .add(text, read.timeout(), reply));
    }

    /** Returns the content of the answer to a read. */
    public CompletableFuture<JsonNode> read(Read read) {
        return reply(read).thenApply(Read::content);
    }

    /** Reads with the default options. */
    public CompletableFuture<JsonNode> query(Object query) {
        return read(new Read(Read.Kind.QUERY, query, timeout));
    }

    /** Makes a read that the node answers when it has news. After a passing failure, the answer is missing. */
    public CompletableFuture<JsonNode> poll(LongFunction<Object> queryWithWaitMs) {
        boolean isLong = longPolls.tryAcquire();
        Object query = queryWithWaitMs.apply(isLong ? POLL_MS : SHORT_POLL_MS);
        return read(new Read(Read.Kind.POLL, query, Duration.ofMillis(3 * POLL_MS)))
                .whenComplete((answer, error) -> longPolls.release(isLong ? 1 : 0))
                .exceptionallyCompose(error ->
                        isPassing(error) ? pause().thenApply(done -> MissingNode.getInstance()) : failedFuture(error));
    }

    /** Returns whether a read that has failed in this way should be repeated. */
    public boolean isPassing(Throwable error) {
        return Failures.isTransient(Failures.code(error)) && !session.ended.isDone();
    }

    /** Waits a moment before a retry. */
    public CompletableFuture<?> pause() {
        return pause(RETRY_MS);
    }

    /** Waits this long, or until the session has ended. */
    public CompletableFuture<?> pause(long milliseconds) {
        var paused = new CompletableFuture<Boolean>();
        threads.after(milliseconds, () -> paused.complete(true));
        return CompletableFuture.anyOf(paused, session.ended);
    }

    /** Makes an operation fail after the client's timeout. */
    public <T> CompletableFuture<T> limited(CompletableFuture<T> operation) {
        Future<?> timer = threads.after(
                timeout.toMillis(),
                () -> operation.completeExceptionally(
                        Failures.of(Failures.DEADLINE, "no complete answer within " + timeout.toMillis() + " ms")));
        operation.whenComplete((value, error) -> timer.cancel(false));
        return operation;
    }

    /** The caller's thread encodes the message, so later changes of its arguments have no effect. */
    private <T> CompletableFuture<T> enter(
            Supplier<Line> encode, Origin origin, BiConsumer<Line, CompletableFuture<T>> submit) {
        Line text;
        try {
            text = encode.get();
        } catch (QuorateException tooLarge) {
            return failedFuture(tooLarge);
        }
        long limit = session.settings.bufferBytes();
        if ((origin == Origin.PROGRAM || origin == Origin.REQUEST) && pendingBytes.get() > limit) {
            return failedFuture(Failures.of(
                    Failures.TOO_MANY,
                    "over " + limit + " bytes of calls are unanswered: wait for earlier calls, or raise bufferBytes"));
        }
        long bytes = text.length() + CALL_OVERHEAD_BYTES;
        var outcome = new CompletableFuture<T>();
        boolean isAlone = pendingBytes.getAndAdd(bytes) == 0;
        outcome.whenComplete((value, error) -> pendingBytes.addAndGet(-bytes));
        Runnable task = () -> {
            if (session.end == null || (origin == Origin.LOGIN && !session.ended.isDone())) {
                submit.accept(text, outcome);
            } else {
                outcome.completeExceptionally(Failures.after(session.end, false));
            }
        };
        if (isAlone && origin == Origin.REQUEST) {
            threads.onLoopHere(task);
        } else {
            threads.onLoop(task);
        }
        return outcome;
    }
}
