package quorate.protocol;

import java.util.ArrayList;
import java.util.Collections;
import java.util.Comparator;
import java.util.List;
import java.util.Objects;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.RejectedExecutionException;
import java.util.concurrent.ScheduledThreadPoolExecutor;
import java.util.concurrent.atomic.AtomicInteger;
import javax.net.ssl.SSLContext;
import org.jspecify.annotations.Nullable;

/**
 * A loop, workers and an HTTP client, which end with their last client. Once each core has such a set, further clients
 * share them: a JVM with thousands of threads is too slow to get its sessions through a failover.
 */
final class ThreadPools {
    private static final List<ThreadPools> OPEN = new ArrayList<>();

    final ScheduledThreadPoolExecutor loop =
            new ScheduledThreadPoolExecutor(1, task -> thread(task, "protocol", false));
    final Dialer dialer;

    private final Set<Thread> started = ConcurrentHashMap.newKeySet();
    private final ExecutorService workers = Executors.newCachedThreadPool(task -> thread(task, "worker", true));
    private final @Nullable SSLContext tls;
    /** The monitor of {@code OPEN} guards its changes. */
    private final AtomicInteger clients = new AtomicInteger();

    private ThreadPools(@Nullable SSLContext tls) {
        this.tls = tls;
        loop.setRemoveOnCancelPolicy(true);
        loop.setExecuteExistingDelayedTasksAfterShutdownPolicy(false);
        dialer = new Dialer(this::execute, tls);
        started.addAll(dialer.selectors);
    }

    static ThreadPools acquire(@Nullable SSLContext tls) {
        synchronized (OPEN) {
            var fitting =
                    OPEN.stream().filter(open -> Objects.equals(open.tls, tls)).toList();
            ThreadPools pools = fitting.size() < Runtime.getRuntime().availableProcessors()
                    ? new ThreadPools(tls)
                    : Collections.min(fitting, Comparator.comparingInt(open -> open.clients.get()));
            if (pools.clients.getAndIncrement() == 0) {
                OPEN.add(pools);
            }
            return pools;
        }
    }

    void release() {
        synchronized (OPEN) {
            if (clients.decrementAndGet() > 0) {
                return;
            }
            OPEN.remove(this);
        }
        // The caller may be the HTTP client's own thread.
        loop.execute(dialer::stop);
        loop.shutdown();
        workers.shutdown();
    }

    boolean isShared() {
        return clients.get() > 1;
    }

    void execute(Runnable task) {
        try {
            workers.execute(task);
        } catch (RejectedExecutionException stopped) {
            thread(task, "worker", true).start();
        }
    }

    /** Waits for the end of the threads, unless a client still uses them. */
    void awaitEnd(long deadline) throws InterruptedException {
        if (!loop.isShutdown() || started.contains(Thread.currentThread())) {
            return;
        }
        // A thread can start another one just before it ends.
        while (!started.isEmpty() && Threads.now() < deadline) {
            for (Thread thread : started) {
                thread.join(Math.max(1, deadline - Threads.now()));
            }
            forgetEnded();
        }
    }

    private void forgetEnded() {
        started.removeIf(thread -> thread.getState() == Thread.State.TERMINATED && !thread.isAlive());
    }

    private Thread thread(Runnable task, String role, boolean isDaemon) {
        // The thread must not pass inheritable variables, such as a security context, on to other clients.
        var thread = new Thread(null, task, "quorate-" + role, 0, false);
        thread.setDaemon(isDaemon);
        started.add(thread);
        forgetEnded();
        return thread;
    }
}
