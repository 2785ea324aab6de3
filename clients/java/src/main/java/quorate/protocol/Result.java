package quorate.protocol;

import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.function.Consumer;
import java.util.function.Function;
import org.jspecify.annotations.Nullable;

/**
 * A future for the program, whose callbacks never run on the loop. A thread that waits for it does not depend on the
 * callbacks of other futures. If the program cancels or completes it, the operation is cancelled.
 */
public final class Result<T extends @Nullable Object> extends CompletableFuture<T> {
    private final CompletableFuture<T> outcome = new CompletableFuture<>();
    private final CompletableFuture<?> operation;
    /** A thread that waits for the outcome publishes it, so no worker has to wake for it. */
    private volatile boolean isAwaited;

    private Result(CompletableFuture<?> operation) {
        this.operation = operation;
    }

    /** Returns the outcome of an operation. */
    public static <T extends @Nullable Object> CompletableFuture<T> of(
            Threads threads, CompletableFuture<T> operation) {
        return of(threads, operation, value -> value);
    }

    /** Returns the converted outcome of an operation. */
    public static <S extends @Nullable Object, T extends @Nullable Object> CompletableFuture<T> of(
            Threads threads, CompletableFuture<S> operation, Function<S, T> convert) {
        return of(threads, operation, convert, error -> error);
    }

    /** Returns the converted outcome of an operation, or its explained failure. */
    public static <S extends @Nullable Object, T extends @Nullable Object> CompletableFuture<T> of(
            Threads threads,
            CompletableFuture<S> operation,
            Function<S, T> convert,
            Function<Throwable, Throwable> explain) {
        var result = new Result<T>(operation);
        operation.thenApply(convert).whenComplete((value, error) -> {
            boolean isFirst = error == null
                    ? result.outcome.complete(value)
                    : result.outcome.completeExceptionally(explain.apply(Failures.cause(error)));
            if (isFirst && !result.isAwaited) {
                threads.completions.add(result::publish);
            }
        });
        return result;
    }

    /** Returns a resource, and closes it if the program has stopped waiting before it opens. */
    public static <T> CompletableFuture<T> opening(Threads threads, CompletableFuture<T> operation, Consumer<T> close) {
        CompletableFuture<T> result = of(threads, operation.copy());
        result.whenComplete((given, error) -> operation.thenAccept(opened -> {
            if (!opened.equals(given)) {
                threads.onWorker(() -> close.accept(opened));
            }
        }));
        return result;
    }

    @Override
    public T join() {
        isAwaited = true;
        try {
            return outcome.join();
        } finally {
            isAwaited = false;
            publish();
        }
    }

    @Override
    public T get() throws InterruptedException, ExecutionException {
        isAwaited = true;
        try {
            return outcome.get();
        } finally {
            isAwaited = false;
            publish();
        }
    }

    @Override
    public T get(long timeout, TimeUnit unit) throws InterruptedException, ExecutionException, TimeoutException {
        isAwaited = true;
        try {
            return outcome.get(timeout, unit);
        } finally {
            isAwaited = false;
            publish();
        }
    }

    @Override
    public boolean cancel(boolean mayInterrupt) {
        return abandoned(outcome.cancel(mayInterrupt));
    }

    @Override
    public boolean complete(T value) {
        return abandoned(outcome.complete(value));
    }

    @Override
    public boolean completeExceptionally(Throwable error) {
        return abandoned(outcome.completeExceptionally(error));
    }

    private boolean abandoned(boolean isFirst) {
        operation.cancel(false);
        publish();
        return isFirst;
    }

    private void publish() {
        if (outcome.isDone() && !isDone()) {
            outcome.handle(
                    (value, error) -> error == null ? super.complete(value) : super.completeExceptionally(error));
        }
    }
}
