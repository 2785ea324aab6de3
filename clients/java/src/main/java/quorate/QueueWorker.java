package quorate;

import java.lang.System.Logger.Level;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Semaphore;
import quorate.protocol.Channel;
import quorate.protocol.Failures;
import quorate.protocol.Result;
import quorate.protocol.Threads;

/** Takes a job for each free place, and extends its lease while the handler runs. */
final class QueueWorker implements Registration {
    /** A worker outlasts a change of roles, a full buffer of calls, and the end of a session that is renewed. */
    private static final Set<Integer> PASSING = Set.of(
            Failures.STALE_ROLES,
            Failures.TOO_MANY,
            Failures.NO_SUCH_SESSION,
            Failures.WRONG_SECRET,
            Failures.EXPIRED,
            Failures.CREDENTIALS_EXPIRED);

    private final Channel channel;
    private final WorkQueue queue;
    private final int concurrency;
    private final WorkQueue.Handler handler;
    private final Semaphore free;
    private final CompletableFuture<Boolean> ended = new CompletableFuture<>();
    private volatile boolean isStopped;
    private volatile CompletableFuture<Boolean> waiting = new CompletableFuture<>();

    QueueWorker(Channel channel, WorkQueue queue, int concurrency, WorkQueue.Handler handler) {
        this.channel = channel;
        this.queue = queue;
        this.concurrency = concurrency;
        this.handler = handler;
        free = new Semaphore(concurrency);
    }

    /** Fails if the queue is missing or the session lacks its roles. */
    Registration start() {
        queue.isReady();
        channel.threads.onWorker(this::serve);
        return this;
    }

    @Override
    public CompletableFuture<?> closed() {
        return Result.of(channel.threads, ended);
    }

    @Override
    public void close() {
        isStopped = true;
        waiting.complete(false);
    }

    private void serve() {
        try {
            while (awaitFreePlace()) {
                supply();
            }
            free.acquire(concurrency);
        } catch (RuntimeException | InterruptedException error) {
            if (!channel.session.isClosing() && ended.completeExceptionally(error)) {
                Threads.LOG.log(Level.WARNING, "the worker of a queue has ended", error);
            }
        }
        ended.complete(true);
    }

    /** Returns false if the worker has been stopped. */
    private boolean awaitFreePlace() throws InterruptedException {
        free.acquire();
        free.release();
        return !isStopped;
    }

    private void supply() throws InterruptedException {
        try {
            waiting = queue.awaitJobs(free.availablePermits(), Long.MAX_VALUE);
            if (!isStopped && Failures.await(waiting)) {
                for (Job job : queue.lease(free.availablePermits())) {
                    free.acquire();
                    channel.threads.onWorker(() -> run(job));
                }
            }
        } catch (QuorateException error) {
            boolean passes = channel.isPassing(error) || error.isOutcomeUnknown() || PASSING.contains(error.code());
            if (!passes || channel.session.ended.isDone()) {
                throw error;
            }
            Failures.await(channel.pause());
        }
    }

    /** If a report is lost, the lease expires and the job runs again. */
    private void run(Job job) {
        var finished = new CompletableFuture<Boolean>();
        keep(job, finished);
        CompletableFuture<Boolean> report;
        try {
            handler.handle(job);
            report = job.isSettled ? finished : job.done();
        } catch (Exception | Error error) {
            Threads.LOG.log(Level.WARNING, "attempt " + job.attempt() + " of the job " + job.id() + " failed", error);
            report = job.retry(error.toString());
        }
        finished.complete(true);
        report.whenComplete((isValid, error) -> free.release());
    }

    private void keep(Job job, CompletableFuture<Boolean> finished) {
        if (finished.isDone() || job.isSettled || channel.session.ended.isDone()) {
            return;
        }
        var timer = channel.threads.after(
                job.lease().toMillis() / 3,
                () -> channel.threads.onWorker(
                        () -> job.extend().whenComplete((isValid, error) -> keep(job, finished))));
        finished.thenRun(() -> timer.cancel(false));
    }
}
