package quorate.protocol;

import java.lang.System.Logger.Level;
import java.util.Comparator;
import java.util.PriorityQueue;
import java.util.Queue;
import java.util.concurrent.TimeUnit;
import org.jspecify.annotations.Nullable;

/**
 * Runs the listeners of a client's feeds. One worker runs all of them, in the order of their items. If a listener keeps
 * other feeds waiting, that worker stays with it until it has caught up, and a new worker takes over the others.
 */
final class Dispatcher {
    private static final long PATIENCE_NS = TimeUnit.MILLISECONDS.toNanos(200);
    /** Many listeners can block together. Once a feed has waited this long, each of them gets only a moment. */
    private static final long OVERDUE_NS = 2 * PATIENCE_NS;

    private static final long MOMENT_NS = TimeUnit.MILLISECONDS.toNanos(10);
    private static final long WATCH_NS = PATIENCE_NS / 4;
    private static final int SLOW_FEEDS_MAX = 64;

    private final Threads threads;
    private final Runnable onRoom;
    private final Queue<Inbox<?>> ready = new PriorityQueue<>(Comparator.comparingLong(inbox -> inbox.turn));
    private @Nullable Inbox<?> running;
    private long runningSince;
    private long order;
    private long shift;
    private long queuedBytes;
    /** The limit below which {@code onRoom} is due, or 0. */
    private long awaitedBytes;

    private int slowFeeds;
    private boolean hasWorker;
    private boolean isWatched;
    private boolean hasWarned;

    /** {@code onRoom} runs on the loop when there is room again. */
    Dispatcher(Threads threads, Runnable onRoom) {
        this.threads = threads;
        this.onRoom = onRoom;
    }

    synchronized long queuedBytes() {
        return queuedBytes;
    }

    synchronized boolean hasRoom(long limit) {
        awaitedBytes = queuedBytes < limit ? 0 : limit;
        return awaitedBytes == 0;
    }

    synchronized long nextOrder() {
        return ++order;
    }

    synchronized void count(long bytes) {
        queuedBytes += bytes;
        if (queuedBytes < awaitedBytes) {
            awaitedBytes = 0;
            threads.after(0, onRoom);
        }
    }

    /** Schedules an inbox if it has work. */
    synchronized void offer(Inbox<?> inbox) {
        if (inbox.isScheduled || !inbox.hasWork()) {
            return;
        }
        inbox.isScheduled = true;
        inbox.turn = inbox.nextTurn();
        inbox.readyAt = System.nanoTime();
        ready.add(inbox);
        if (!hasWorker && Thread.holdsLock(threads)) {
            // One message has many events. A worker that began now would wake and sleep for each of them.
            hasWorker = true;
            threads.onLoop(this::hire);
        } else if (!hasWorker) {
            hire();
        } else if (!isWatched && (running != null || ready.size() > 1)) {
            isWatched = true;
            // The loop's timers would not do, because they end before the last events of a failed session.
            threads.onWorker(this::watch);
        }
    }

    private synchronized void hire() {
        hasWorker = true;
        running = null;
        long own = ++shift;
        threads.onWorker(() -> work(own));
    }

    private void work(long own) {
        Inbox<?> inbox = null;
        while (true) {
            Runnable call;
            synchronized (this) {
                inbox = own == shift || inbox == null ? nextInOrder() : stayWith(inbox);
                if (inbox == null) {
                    return;
                }
                call = inbox.take();
            }
            call.run();
            // An interrupt is meant for one call.
            Thread.interrupted();
        }
    }

    private @Nullable Inbox<?> nextInOrder() {
        long now = System.nanoTime();
        Inbox<?> last = running;
        running = null;
        if (last != null) {
            last.heldUp = last.hasWork() ? heldUp(last, now) : 0;
            last.isScheduled = false;
            offer(last);
        }
        running = ready.poll();
        runningSince = now;
        hasWorker = running != null;
        return running;
    }

    private @Nullable Inbox<?> stayWith(Inbox<?> slow) {
        if (slow.hasWork()) {
            return slow;
        }
        slow.isScheduled = false;
        slow.heldUp = 0;
        slowFeeds--;
        return null;
    }

    private long heldUp(Inbox<?> inbox, long now) {
        return inbox.heldUp + (ready.isEmpty() ? 0 : now - Math.max(runningSince, ready.element().readyAt));
    }

    private synchronized void watch() {
        try {
            while (!ready.isEmpty()) {
                long now = System.nanoTime();
                boolean isOverdue = now - ready.element().readyAt > OVERDUE_NS;
                if (running != null && heldUp(running, now) > (isOverdue ? MOMENT_NS : PATIENCE_NS)) {
                    takeOver();
                }
                TimeUnit.NANOSECONDS.timedWait(this, isOverdue ? MOMENT_NS / 2 : WATCH_NS);
            }
        } catch (InterruptedException stopped) {
            Thread.currentThread().interrupt();
        } finally {
            isWatched = false;
        }
    }

    private void takeOver() {
        if (slowFeeds < SLOW_FEEDS_MAX) {
            slowFeeds++;
            hire();
        } else if (!hasWarned) {
            hasWarned = true;
            Threads.LOG.log(
                    Level.WARNING,
                    "over {0} listeners are slow or blocked, so the other feeds wait: pass slow work to an executor",
                    SLOW_FEEDS_MAX);
        }
    }
}
