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
import java.util.concurrent.FutureTask;
import java.util.concurrent.RejectedExecutionException;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.function.Supplier;
import javax.net.ssl.SSLContext;
import org.jspecify.annotations.Nullable;

/**
 * Runs the tasks of one client: on a loop that owns the state of its sessions, or on workers if they may block. One
 * thread at a time runs the loop, and no other thread waits for it.
 */
public final class Threads {
    /** The logger of the library. */
    public static final System.Logger LOG = System.getLogger("quorate");

    private static final long STOP_MS = 2_000;
    /** A line, its consequences and the write that they cause take a turn each. */
    private static final int TURNS_MAX = 4;

    /** Runs the calls of handlers. */
    public final Executor handlers;

    final HandlerPool handlerPool = new HandlerPool(this);
    final ThreadPools pools;

    private final @Nullable ClassLoader loader = Thread.currentThread().getContextClassLoader();
    /** The workers that are running a task of this client. Its monitor also guards {@code unfinished}. */
    private final Set<Thread> running = new HashSet<>();

    private int unfinished;
    private volatile boolean isStopped;
    private final Queue<Runnable> tasks = new ConcurrentLinkedQueue<>();
    /** Whether a thread is running the loop, or is about to. */
    private final AtomicBoolean isClaimed = new AtomicBoolean();

    private final Queue<Runnable> ticking = new ConcurrentLinkedQueue<>();
    private final AtomicBoolean isTickScheduled = new AtomicBoolean();
    final Completions completions = new Completions(this);

    public Threads(@Nullable SSLContext tls) {
        handlers = handlerPool;
        pools = ThreadPools.acquire(tls);
    }

    /** Runs tasks in order. After the stop, the caller runs them, so that late calls fail instead of waiting. */
    public void onLoop(Runnable task) {
        if (addAndClaim(task)) {
            wake();
        }
    }

    /**
     * Like {@link #onLoop}, but the caller runs an idle loop itself, which saves waking a thread. It must hold none of
     * the library's monitors. Clients that share threads do not do this: while one of them occupied the thread that
     * reads the sockets, the timers of the others would see silence. Neither does a virtual thread: if it met a busy
     * lock, the whole client would wait for a free carrier, and on Java 21 it would pin its own.
     */
    void onLoopHere(Runnable task) {
        if (pools.isShared() || isVirtual(Thread.currentThread())) {
            onLoop(task);
        } else if (addAndClaim(task)) {
            drain();
        }
    }

    /** Runs a task on the loop later, unless the client has stopped by then. */
    public Future<?> after(long milliseconds, Runnable task) {
        var timer = new Timer(() -> {
            if (!isStopped) {
                exclusively(task);
            }
        });
        Runnable fire = () -> {
            if (addAndClaim(timer)) {
                drain();
            }
        };
        try {
            timer.alarm = pools.loop.schedule(fire, milliseconds, TimeUnit.MILLISECONDS);
            return timer;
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

    /** Java 17 lacks {@code Thread.isVirtual}. */
    private static boolean isVirtual(Thread thread) {
        return thread.getClass().getName().equals("java.lang.VirtualThread");
    }

    /** Returns whether the caller must see to it that the loop runs. */
    private boolean addAndClaim(Runnable task) {
        tasks.add(task);
        if (!isStopped) {
            return claim();
        }
        if (!Thread.holdsLock(this)) {
            runTurn();
        }
        return false;
    }

    private boolean claim() {
        return !isClaimed.get() && isClaimed.compareAndSet(false, true);
    }

    private void wake() {
        try {
            pools.loop.execute(this::drain);
        } catch (RejectedExecutionException stopped) {
            runTurn();
        }
    }

    /** Gives the thread back after a few turns, so that a busy caller cannot starve the timers or the sockets. */
    private void drain() {
        try {
            for (int turn = 0; turn < TURNS_MAX && !tasks.isEmpty(); turn++) {
                runTurn();
            }
        } finally {
            // The report of a failed task can fail too, in the program's logger or at the end of the caller's stack.
            isClaimed.set(false);
            if (!tasks.isEmpty() && claim()) {
                wake();
            }
        }
    }

    private synchronized void runTurn() {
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

    /** A timer can still be cancelled after its alarm, while it waits behind other tasks. */
    private static final class Timer extends FutureTask<Boolean> {
        volatile @Nullable Future<?> alarm;

        Timer(Runnable task) {
            super(task, true);
        }

        @Override
        protected void done() {
            Future<?> pending = alarm;
            if (pending != null) {
                pending.cancel(false);
            }
        }
    }
}
