package quorate.protocol;

import java.util.ArrayDeque;
import java.util.Queue;
import org.jspecify.annotations.Nullable;

/**
 * Completes the program's futures outside the loop. One worker normally completes all of them, because a hand-over for
 * each is expensive. Another worker takes over if a callback blocks.
 */
final class Completions {
    private static final long STALL_MS = 5;

    private final Threads threads;
    private final Queue<Runnable> waiting = new ArrayDeque<>();
    private long taken;
    private long shift;
    private boolean hasWorker;
    private boolean isWatched;

    Completions(Threads threads) {
        this.threads = threads;
    }

    synchronized void add(Runnable completion) {
        waiting.add(completion);
        if (!hasWorker && Thread.holdsLock(threads)) {
            // One line answers many commands. A worker that began now would wake and sleep for each of them.
            hasWorker = true;
            threads.onLoop(this::hire);
        } else if (!hasWorker) {
            hire();
        } else if (!isWatched) {
            isWatched = true;
            // The loop's timers would not do, because they end before the last completions.
            threads.onWorker(this::watch);
        }
    }

    private synchronized void hire() {
        hasWorker = true;
        long own = ++shift;
        threads.onWorker(() -> {
            for (Runnable next = take(own); next != null; next = take(own)) {
                next.run();
                // An interrupt is meant for one callback.
                Thread.interrupted();
            }
        });
    }

    private synchronized @Nullable Runnable take(long own) {
        if (own != shift) {
            return null;
        }
        taken++;
        hasWorker = !waiting.isEmpty();
        return waiting.poll();
    }

    private synchronized void watch() {
        try {
            long hiredAt = -1;
            while (!waiting.isEmpty()) {
                long before = taken;
                wait(STALL_MS);
                if (taken == before && taken != hiredAt) {
                    hiredAt = taken;
                    hire();
                }
            }
        } catch (InterruptedException stopped) {
            hire();
        } finally {
            isWatched = false;
        }
    }
}
