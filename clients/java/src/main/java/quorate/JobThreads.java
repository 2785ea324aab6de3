package quorate;

import java.util.ArrayDeque;
import java.util.List;
import java.util.Queue;
import org.jspecify.annotations.Nullable;
import quorate.protocol.Threads;

/**
 * Runs the jobs of a worker. A thread calls for the next thread before it begins a job, so no job waits for another
 * one, but one thread gets through a batch of quick jobs without a hand-over for each.
 */
final class JobThreads {
    private final Threads threads;
    /** Runs whenever a job has begun or ended and none is waiting, so that the results of a batch share a command. */
    private final Runnable onNoneWaiting;

    private final Queue<Runnable> waiting = new ArrayDeque<>();
    private boolean isCalled;

    JobThreads(Threads threads, Runnable onNoneWaiting) {
        this.threads = threads;
        this.onNoneWaiting = onNoneWaiting;
    }

    synchronized void addAll(List<Runnable> jobs) {
        waiting.addAll(jobs);
        callThread();
    }

    synchronized boolean hasWaiting() {
        return !waiting.isEmpty();
    }

    private void callThread() {
        if (!isCalled && !waiting.isEmpty()) {
            isCalled = true;
            threads.onWorker(this::run);
        }
    }

    private void run() {
        synchronized (this) {
            isCalled = false;
        }
        for (Runnable job = take(); job != null; job = take()) {
            job.run();
            // An interrupt is meant for one job.
            Thread.interrupted();
        }
    }

    private @Nullable Runnable take() {
        Runnable job;
        synchronized (this) {
            job = waiting.poll();
            if (!waiting.isEmpty()) {
                callThread();
                return job;
            }
        }
        onNoneWaiting.run();
        return job;
    }
}
