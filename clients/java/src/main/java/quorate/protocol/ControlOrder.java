package quorate.protocol;

import static java.util.Objects.requireNonNull;
import static java.util.concurrent.CompletableFuture.completedFuture;

import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicReference;
import java.util.function.Function;
import java.util.function.Supplier;

/** Keeps changes of sessions in the order of their calls, although their searches for sessions end in any order. */
public final class ControlOrder {
    /** A larger command may be refused as too expensive and be sent again, so later calls wait for its answer. */
    private static final int PIPELINED_SESSIONS_MAX = 16;

    private final Channel channel;
    private final AtomicReference<CompletableFuture<Boolean>> last = new AtomicReference<>(completedFuture(true));
    private final Map<String, CompletableFuture<Boolean>> lastByFilter = new ConcurrentHashMap<>();

    ControlOrder(Channel channel) {
        this.channel = channel;
    }

    /** Completes when all calls so far have been sent or have failed. */
    public CompletableFuture<?> sent() {
        return requireNonNull(last.get());
    }

    /** Finds sessions, and changes them once all earlier calls have sent their commands. */
    public CompletableFuture<Integer> run(
            String filter,
            Supplier<CompletableFuture<List<String>>> find,
            Function<List<String>, CompletableFuture<Integer>> change) {
        var sent = new CompletableFuture<Boolean>();
        var turn = last.getAndSet(sent);
        // This search must not miss a new session that an earlier search finds.
        var search = lastByFilter.put(filter, sent) == null ? completedFuture(true) : turn;
        sent.thenRun(() -> lastByFilter.remove(filter, sent));
        var chosen = channel.limited(new CompletableFuture<List<String>>());
        var found = search.thenCompose(ready -> chosen.isDone() ? chosen : find.get());
        // A long line of calls would overflow the stack if each one began the next directly.
        var begun = turn.isDone() ? turn : turn.thenApplyAsync(ready -> ready, channel.threads::onWorker);
        begun.thenCompose(ready -> found)
                .handle((ids, error) -> error == null ? chosen.complete(ids) : chosen.completeExceptionally(error));
        var changed = chosen.thenCompose(ids -> {
            var changing = change.apply(ids);
            if (ids.size() <= PIPELINED_SESSIONS_MAX) {
                sent.complete(true);
            }
            return changing;
        });
        changed.whenComplete((count, error) -> begun.thenRun(() -> sent.complete(true)));
        return changed.copy();
    }
}
