package quorate;

import java.lang.System.Logger.Level;
import java.util.HashSet;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Future;
import quorate.protocol.Channel;
import quorate.protocol.Threads;

/** The workers of a client, which finish their jobs before it closes. The protocol's loop owns the state. */
final class QueueWorkers {
    static final long FINISH_MS = 30_000;

    private final Channel channel;
    private final Set<QueueWorker> workers = new HashSet<>();
    private final Set<Thread> handling = ConcurrentHashMap.newKeySet();
    private final CompletableFuture<Boolean> finished = new CompletableFuture<>();
    private boolean isClosing;

    QueueWorkers(Channel channel) {
        this.channel = channel;
    }

    void start(QueueWorker worker) {
        channel.threads.onLoop(() -> {
            if (isClosing) {
                worker.close();
                return;
            }
            workers.add(worker);
            worker.ended.whenComplete((done, error) -> {
                workers.remove(worker);
                checkFinished();
            });
            worker.start();
        });
    }

    void call(WorkQueue.Handler handler, Job job) throws Exception {
        handling.add(Thread.currentThread());
        try {
            handler.handle(job);
        } finally {
            handling.remove(Thread.currentThread());
        }
    }

    /** Returns whether this thread runs a handler, and so cannot wait for the end of the handlers. */
    boolean runsCaller() {
        return handling.contains(Thread.currentThread());
    }

    /** Stops the workers. The result completes when they have ended, their time is over, or the session has ended. */
    CompletableFuture<?> finish() {
        channel.threads.onLoop(() -> {
            if (!isClosing) {
                isClosing = true;
                Future<?> limit = channel.threads.after(FINISH_MS, this::giveUp);
                finished.thenRun(() -> limit.cancel(false));
                channel.session.ended.whenComplete((closed, error) -> finished.complete(true));
                Set.copyOf(workers).forEach(QueueWorker::close);
                checkFinished();
            }
        });
        return finished;
    }

    private void checkFinished() {
        if (isClosing && workers.isEmpty()) {
            finished.complete(true);
        }
    }

    private void giveUp() {
        Threads.LOG.log(
                Level.WARNING,
                "closing with jobs that are unfinished after " + FINISH_MS / 1_000 + " s, and will run again");
        finished.complete(true);
    }
}
