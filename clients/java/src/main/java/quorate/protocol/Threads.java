package quorate.protocol;

import static java.util.concurrent.CompletableFuture.failedFuture;

import java.lang.System.Logger.Level;
import java.util.HashSet;
import java.util.Queue;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.Executor;
import java.util.concurrent.Future;
import java.util.concurrent.RejectedExecutionException;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.function.Supplier;
import javax.net.ssl.SSLContext;
import org.jspecify.annotations.Nullable;

/** Runs the tasks of one client: on a loop that owns the state of its sessions, or on workers if they may block. */
public final class Threads {
    /** The logger of the library. */
    public static final System.Logger LOG = System.getLogger("quorate");

    private static final long STOP_MS = 2_000;

    /** Runs the calls of handlers. */
    public final Executor handlers = new HandlerPool(this);

    final ThreadPools pools;

    private final @Nullable ClassLoader loader = Thread.currentThread().getContextClassLoader();
    /** The workers that are running a task of this client. Its monitor also guards {@code unfinished}. */
    private final Set<Thread> running = new HashSet<>();

    private int unfinished;
    private volatile boolean isStopped;
    private final Queue<Runnable> tasks = new ConcurrentLinkedQueue<>();
    private final AtomicBoolean isScheduled = new AtomicBoolean();
    private final Queue<Runnable> ticking = new ConcurrentLinkedQueue<>();
    private final AtomicBoolean isTickScheduled = new AtomicBoolean();
    final Completions completions = new Completions(this);

    public Threads(@Nullable SSLContext tls) {
        pools = ThreadPools.acquire(tls);
    }

    /** Runs tasks in order. After the stop, the caller runs them, so that late calls fail instead of waiting. */
    public void onLoop(Runnable task) {
        tasks.add(task);
        if (!isScheduled.get() && isScheduled.compareAndSet(false, true)) {
            after(0, this::drain);
        }
        if (isStopped && !Thread.holdsLock(this)) {
            drain();
        }
    }

    /** Runs a task on the loop later, unless the client has stopped by then. */
    public Future<?> after(long milliseconds, Runnable task) {
        try {
            return pools.loop.schedule(
                    () -> {
                        if (!isStopped) {
                            exclusively(task);
                        }
                        if (isStopped) {
                            drain();
                        }
                    },
                    milliseconds,
                    TimeUnit.MILLISECONDS);
        } catch (RejectedExecutionException stopped) {
            return failedFuture(stopped);
        }
    }

    /**
     * Runs a task at the next tick. All sessions share one timer, because waking the loop costs more than their checks.
     */
    void onNextTick(Runnable task) {
        ticking.add(task);
        if (isTickScheduled.compareAndSet(false, true)) {
            after(Liveness.TICK_MS, () -> {
                isTickScheduled.set(false);
                for (int left = ticking.size(); left > 0; left--) {
                    exclusively(ticking.remove());
                }
            });
        }
    }

    /** Runs a task that may block. */
    public void onWorker(Runnable task) {
        synchronized (running) {
            unfinished++;
        }
        pools.execute(() -> {
            Thread worker = Thread.currentThread();
            worker.setContextClassLoader(loader);
            synchronized (running) {
                running.add(worker);
            }
            try {
                task.run();
            } finally {
                synchronized (running) {
                    running.remove(worker);
                    unfinished--;
                    running.notifyAll();
                }
            }
        });
    }

    /** Computes a result with code that may block. */
    public <T> CompletableFuture<T> blocking(Supplier<T> work) {
        return CompletableFuture.supplyAsync(work, this::onWorker);
    }

    /** Ends the timers, and gives up the threads. */
    public void stop() {
        pools.release();
        synchronized (running) {
            isStopped = true;
            running.notifyAll();
        }
    }

    /** Waits for the end of the tasks. Callbacks that are still running after two seconds are interrupted. */
    public void awaitEnd() throws InterruptedException {
        synchronized (running) {
            Thread caller = Thread.currentThread();
            int own = running.contains(caller) ? 1 : 0;
            for (int round = 0; round < 2; round++) {
                long deadline = now() + STOP_MS;
                while ((!isStopped || unfinished > own) && now() < deadline) {
                    running.wait(Math.max(1, deadline - now()));
                }
                running.stream().filter(worker -> !worker.equals(caller)).forEach(Thread::interrupt);
            }
        }
        pools.awaitEnd(now() + STOP_MS);
    }

    /** Returns a monotonic time in milliseconds. */
    public static long now() {
        return System.nanoTime() / 1_000_000;
    }

    /** Later tasks wait for the next turn, so that a busy caller cannot starve the timers. */
    private synchronized void drain() {
        isScheduled.set(false);
        Runnable task;
        for (int left = tasks.size(); (left > 0 || isStopped) && (task = tasks.poll()) != null; left--) {
            exclusively(task);
        }
    }

    private synchronized void exclusively(Runnable task) {
        try {
            task.run();
        } catch (RuntimeException | Error error) {
            LOG.log(Level.ERROR, "a task of the Quorate client has failed", error);
        }
    }
}
