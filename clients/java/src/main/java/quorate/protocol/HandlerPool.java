package quorate.protocol;

import java.util.ArrayDeque;
import java.util.Queue;
import java.util.concurrent.Executor;
import org.jspecify.annotations.Nullable;

/**
 * Runs calls concurrently without waking a worker for each. While calls wait, one further worker is always on its way,
 * so a call that blocks delays no other. Quick calls are finished by the time that it arrives.
 */
final class HandlerPool implements Executor {
    private final Threads threads;
    private final Queue<Runnable> waiting = new ArrayDeque<>();
    private boolean isWorkerComing;

    HandlerPool(Threads threads) {
        this.threads = threads;
    }

    /** The loop calls this. It calls a worker after the lines that it is reading, which may hold further calls. */
    @Override
    public synchronized void execute(Runnable call) {
        waiting.add(call);
        if (!isWorkerComing) {
            isWorkerComing = true;
            threads.onLoop(() -> threads.onWorker(this::work));
        }
    }

    synchronized boolean hasWaitingCalls() {
        return !waiting.isEmpty();
    }

    private void work() {
        for (Runnable call = take(true); call != null; call = take(false)) {
            call.run();
            // An interrupt is meant for one call.
            Thread.interrupted();
        }
    }

    private @Nullable Runnable take(boolean hasArrived) {
        Runnable call;
        boolean needsWorker;
        synchronized (this) {
            call = waiting.poll();
            isWorkerComing &= !hasArrived;
            needsWorker = !isWorkerComing && !waiting.isEmpty();
            isWorkerComing |= needsWorker;
        }
        if (needsWorker) {
            threads.onWorker(this::work);
        }
        return call;
    }
}
